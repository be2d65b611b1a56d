//! Collects the steps of an explanation.

use overlay_api::types::{Explanation, Step, StepVerdict};

#[derive(Debug, Default)]
pub(super) struct Steps {
    taken: Vec<Step>,
    /// The step that stops the packet unless another one does.
    last: Option<(&'static str, String)>,
}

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

    /// The packet is refused where its way ends, so all other steps come first.
    pub(super) fn stop_at_end(&mut self, step: &'static str, detail: impl Into<String>) {
        self.last = Some((step, detail.into()));
    }

    /// Puts the steps into an explanation, which has the verdict of all but the last.
    pub(super) fn finish(mut self, mut explanation: Explanation) -> Explanation {
        if let Some((step, detail)) = self.last.take().filter(|_| explanation.arrives) {
            explanation.arrives = self.stop(step, detail);
        }
        Explanation {
            steps: self.taken,
            ..explanation
        }
    }

    fn push(&mut self, step: &str, verdict: StepVerdict, detail: impl Into<String>) {
        self.taken.push(Step {
            step: step.to_owned(),
            verdict,
            detail: detail.into(),
        });
    }
}
