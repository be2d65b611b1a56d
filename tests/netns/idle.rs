//! A host whose agent has not run yet.

use overlay_tests::{
    Binaries, Host, Session, StaticConfig, Underlay, Wiring,
    cluster::{self, Guest},
};

/// Host `a` of two, without any state of ours.
pub(crate) struct Idle {
    pub(crate) host: Host,
    _underlay: Underlay,
    pub(crate) session: Session,
}

impl Idle {
    pub(crate) fn new() -> Self {
        Self::with(|config| config)
    }

    /// A host with a changed configuration.
    pub(crate) fn with(change: impl FnOnce(StaticConfig) -> StaticConfig) -> Self {
        let (session, underlay) =
            Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
        let config = change(cluster::config(underlay.machines()));
        let binaries = Binaries::find().expect("binaries");
        let machine = &underlay.machines()[0];
        let host = Host::prepare(&session, "host", machine, &config, &binaries).expect("a host");
        Self {
            host,
            _underlay: underlay,
            session,
        }
    }

    /// Creates a container, once the agent runs.
    pub(crate) fn guest(&self, name: &str) -> Guest {
        Guest::new(&self.session, &self.host, name).expect("a container")
    }
}
