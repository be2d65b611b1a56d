//! Tells when a node must apply a changed rule, from what the agents say of themselves.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{api::Api, interrupt};

use super::{
    cast::{MANAGER, Rules},
    stage::Stage,
};
use crate::{AGREED, NAMES};

/// How long a node may take to apply rules that it has received.
pub(super) const APPLYING: Duration = Duration::from_secs(3);

impl Stage {
    /// Waits until the manager's agent has seen these rules of `Changing`, and the host's agent has caught up with it. No fault
    /// may be in the way, so it is an error if that does not happen.
    pub(super) fn await_contact(&self, host: usize, rules: Rules) -> Result<()> {
        let mut index = 0;
        retry(|| {
            let spec = &self.api(MANAGER).get("/services/changing")?["spec"];
            let has = |(key, value): (&str, _)| spec["labels"][key].as_str() == value;
            ensure!(rules.labels().into_iter().all(has), "it has {spec}");
            index = self.index(MANAGER)?;
            Ok(())
        })
        .context("the manager's agent does not take the changed rules")?;
        retry(|| {
            let own = self.index(host)?;
            ensure!(own >= index, "its index is {own} instead of {index}");
            Ok(())
        })
        .with_context(|| format!("host {} does not learn the changed rules", NAMES[host]))
    }

    fn api(&self, host: usize) -> Api {
        Api::new(&self.scene.0[host].below_run("overlay/agent.sock"))
    }

    fn index(&self, host: usize) -> Result<u64> {
        let status = self.api(host).get("/status")?;
        let index = status["cluster"]["index"].as_u64();
        index.context("it is not part of a cluster")
    }
}

fn retry(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    if interrupt::wait_until(AGREED, || attempt().is_ok())? {
        return Ok(());
    }
    attempt()
}
