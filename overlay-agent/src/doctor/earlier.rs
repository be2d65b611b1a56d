//! The findings of other nodes, which may still run 0.7.0. That release names no kind, and writes a problem's age into the detail.

use overlay_api::types::{Check, CheckKind};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct Received {
    kind: Option<CheckKind>,
    #[serde(flatten)]
    check: Check,
}

impl From<Received> for Check {
    fn from(Received { kind, mut check }: Received) -> Self {
        if let Some(kind) = kind {
            return check.of_kind(kind);
        }
        let remedy = check.remedy.as_deref().unwrap_or_default();
        if check.detail.starts_with("not tested") {
            check.kind = CheckKind::UntestedPath;
        } else if remedy.starts_with("open port") {
            check.kind = CheckKind::ClosedPort;
        }
        if let Some((detail, age_s)) = split_age(&check.detail) {
            (check.detail, check.age_s) = (detail.to_owned(), Some(age_s));
        }
        check
    }
}

fn split_age(text: &str) -> Option<(&str, u64)> {
    let (detail, age) = text.strip_suffix(')')?.rsplit_once(" (for ")?;
    let (number, unit) = age.split_once(' ')?;
    let seconds = match unit {
        "s" => 1,
        "min" => 60,
        "h" => 3_600,
        "days" => 86_400,
        _ => return None,
    };
    Some((detail, number.parse::<u64>().ok()?.checked_mul(seconds)?))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::doctor::warn;

    fn received(sent: Value) -> Check {
        serde_json::from_value::<Received>(sent).unwrap().into()
    }

    #[test]
    fn the_wording_only_counts_if_a_node_names_no_kind() {
        for (detail, remedy, kind) in [
            ("not tested: the paths", "check", CheckKind::UntestedPath),
            ("dropped", "open port 4788/udp", CheckKind::ClosedPort),
            ("nearly full (for now)", "wait", CheckKind::Other),
        ] {
            let mut sent =
                json!({"name": "n", "verdict": "warn", "detail": detail, "remedy": remedy});
            let check = warn("n", detail, remedy);
            assert_eq!(received(sent.clone()), check.clone().of_kind(kind));

            assert!(!received(json!(check)).stops_setup());
            sent["kind"] = json!("of-a-later-release");
            assert_eq!(received(sent), check);
        }
    }

    #[test]
    fn a_kind_and_an_age_arrive() {
        let check = Check {
            age_s: Some(300),
            ..warn("n", "lost", "wait")
        };
        let earlier =
            json!({"name": "n", "verdict": "warn", "detail": "lost (for 5 min)", "remedy": "wait"});
        assert_eq!(received(earlier), check);

        let check = check.of_kind(CheckKind::ClosedPort);
        assert_eq!(received(json!(check)), check);
    }
}
