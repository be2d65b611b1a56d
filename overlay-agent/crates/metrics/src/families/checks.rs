//! The verdicts of `overlay doctor`.

use std::collections::BTreeSet;

use overlay_api::types::CheckVerdict;

use crate::family::Family;

const VERDICTS: [(CheckVerdict, &str); 3] = [
    (CheckVerdict::Ok, "ok"),
    (CheckVerdict::Warn, "warn"),
    (CheckVerdict::Fail, "fail"),
];

/// Every verdict of a check has a value, so that one falls to zero when a failure ends.
pub(super) fn family(checks: &[(String, CheckVerdict)]) -> Family {
    let mut family = Family::new(
        "overlay_doctor_checks",
        "Results of the local checks of `overlay doctor` in their last run",
    );
    for name in checks.iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
        for (verdict, word) in VERDICTS {
            let count = checks
                .iter()
                .filter(|it| it.0 == *name && it.1 == verdict)
                .count();
            family.add(
                [("check", name.clone()), ("verdict", word.to_owned())],
                count as u64,
            );
        }
    }
    family
}
