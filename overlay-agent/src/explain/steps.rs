//! Collects the steps of an explanation.

use overlay_api::types::{Step, StepVerdict};

#[derive(Debug, Default)]
pub(super) struct Steps(Vec<Step>);

impl Steps {
    pub(super) fn pass(&mut self, step: &str, detail: impl Into<String>) {
        self.push(step, StepVerdict::Ok, detail);
    }

    /// The packet passes, with a caveat.
    pub(super) fn note(&mut self, step: &str, detail: impl Into<String>) {
        self.push(step, StepVerdict::Note, detail);
    }

    /// The packet is dropped here. Returns `false` ("does not arrive") for the caller to return.
    pub(super) fn stop(&mut self, step: &str, detail: impl Into<String>) -> bool {
        self.push(step, StepVerdict::Stop, detail);
        false
    }

    pub(super) fn into_vec(self) -> Vec<Step> {
        self.0
    }

    fn push(&mut self, step: &str, verdict: StepVerdict, detail: impl Into<String>) {
        self.0.push(Step {
            step: step.to_owned(),
            verdict,
            detail: detail.into(),
        });
    }
}
