//! Managers' requests for this node's findings. `doctor` takes longer than a question may, so a manager asks until they are
//! there.

use std::collections::BTreeMap;

use overlay_api::types::Check;
use overlay_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A manager, and the number that it has chosen for its request.
type Request = (NodeId, u64);

#[derive(Debug, Default)]
pub(crate) struct Diagnoses {
    latest: Mutex<BTreeMap<NodeId, Diagnosis>>,
    wanted: Notify,
}

#[derive(Debug)]
struct Diagnosis {
    number: u64,
    findings: Option<Vec<Check>>,
}

impl Diagnoses {
    /// `None` until [`Self::finish`].
    pub(super) fn poll(&self, (manager, number): Request) -> Option<Vec<Check>> {
        let mut latest = self.latest.lock();
        if let Some(known) = latest.get(&manager).filter(|it| it.number == number) {
            return known.findings.clone();
        }
        latest.insert(
            manager,
            Diagnosis {
                number,
                findings: None,
            },
        );
        self.wanted.notify_one();
        None
    }

    /// Waits for requests.
    pub(crate) async fn next(&self) -> Vec<Request> {
        self.wanted.notified().await;
        let latest = self.latest.lock();
        let open = latest.iter().filter(|(_, it)| it.findings.is_none());
        open.map(|(manager, it)| (*manager, it.number)).collect()
    }

    pub(crate) fn finish(&self, requests: &[Request], findings: &[Check]) {
        for (manager, diagnosis) in self.latest.lock().iter_mut() {
            if requests.contains(&(*manager, diagnosis.number)) {
                diagnosis.findings = Some(findings.to_vec());
            }
        }
    }
}
