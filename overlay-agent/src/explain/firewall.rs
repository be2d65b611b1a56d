//! The step through the host's firewall.

use super::steps::Steps;
use crate::doctor::Verdict;

/// Returns whether the packet may pass. `verdict` is `None` if the rules cannot be listed.
pub(super) fn walk(verdict: Option<Verdict>, steps: &mut Steps) -> bool {
    match verdict {
        Some(Verdict::Dropped(rule)) => return steps.stop("firewall", format!("dropped by {rule}")),
        Some(Verdict::Unknown(rule)) => steps.note(
            "firewall",
            format!("cannot tell what {rule} does to the packet; `nft monitor trace` can (docs/troubleshooting.md)"),
        ),
        Some(Verdict::Passes) => steps.pass("firewall", "no rule that nft lists drops it; iptables-legacy is not checked"),
        None => steps.note("firewall", "not checked, because `nft list ruleset` fails"),
    }
    true
}
