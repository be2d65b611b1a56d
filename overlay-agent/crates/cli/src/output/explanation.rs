//! Output of `overlay explain`.

use overlay_api::types::{Explanation, StepVerdict};

/// The question, a line for each step, and the answer.
pub(crate) fn explanation(explanation: &Explanation) -> String {
    let Explanation {
        source,
        destination,
        network,
        arrives,
        steps,
    } = explanation;
    let width = steps.iter().map(|step| step.step.chars().count()).max();
    let width = width.unwrap_or_default();
    // A port that is not published belongs to no network.
    let network = if network.is_empty() {
        String::new()
    } else {
        format!(" on {network}")
    };
    let mut lines = vec![format!("{source} → {destination}{network}")];
    for step in steps {
        let (mark, name, detail) = (mark(step.verdict), &step.step, &step.detail);
        lines.push(format!("{mark} {name:<width$}  {detail}"));
    }
    let answer = if *arrives {
        "the packet would be delivered, as far as this node can tell\n"
    } else {
        "the packet would not be delivered\n"
    };
    lines.push(answer.to_owned());
    lines.join("\n")
}

fn mark(verdict: StepVerdict) -> &'static str {
    match verdict {
        StepVerdict::Ok => "✓",
        StepVerdict::Note => "!",
        StepVerdict::Stop => "✗",
    }
}
