//! Output of `overlay flows`.

use std::collections::BTreeMap;

use overlay_api::types::{FlowInfo, PartyKind};

use super::{Row, time};
use crate::suggestion::Suggestion;

impl Row for FlowInfo {
    const HEADERS: &'static [&'static str] = &[
        "NETWORK",
        "SOURCE",
        "DESTINATION",
        "PORT",
        "VERDICT",
        "CONNECTIONS",
        "LAST SEEN",
    ];

    fn cells(&self, _in_full: bool) -> Vec<String> {
        vec![
            self.network.clone(),
            self.source.name.clone(),
            self.destination.name.clone(),
            self.port.to_string(),
            self.verdict.to_string(),
            self.connections.to_string(),
            time::seconds(self.last_seen),
        ]
    }

    fn handle(&self, _in_full: bool) -> String {
        self.source.name.clone()
    }
}

/// The labels of each service and container by its full name, as YAML.
pub(crate) fn suggestions(all: &[Suggestion]) -> String {
    let of_party = |it: &Suggestion| format!("{}:\n{}", it.party.name, labels(it, 2));
    all.iter().map(of_party).collect()
}

/// The same as parts of stack files, to be pasted. Services and containers outside stacks come first.
pub(crate) fn stack_files(all: &[Suggestion]) -> String {
    let (mut others, mut stacks) = (Vec::new(), BTreeMap::<&str, String>::new());
    for suggestion in all {
        let party = &suggestion.party;
        let stack = party
            .stack
            .as_deref()
            .filter(|_| party.kind == PartyKind::Service);
        let in_stack =
            stack.and_then(|it| Some((it, party.name.strip_prefix(it)?.strip_prefix('_')?)));
        match in_stack {
            Some((stack, name)) => {
                let service = format!(
                    "  {name}:\n    deploy:\n      labels:\n{}",
                    labels(suggestion, 8)
                );
                stacks.entry(stack).or_default().push_str(&service);
            }
            None => others.push(format!(
                "# {}\nlabels:\n{}",
                party.name,
                labels(suggestion, 2)
            )),
        }
    }
    let files = stacks
        .iter()
        .map(|(stack, services)| format!("# stack {stack}\nservices:\n{services}"));
    others.extend(files);
    others.join("\n")
}

fn labels(suggestion: &Suggestion, indent: usize) -> String {
    let lines = suggestion.labels.iter();
    let lines: Vec<String> = lines
        .map(|(label, list)| format!("{:indent$}{label}: \"{list}\"\n", ""))
        .collect();
    lines.concat()
}

#[cfg(test)]
mod tests {
    use overlay_api::types::FlowParty;

    use super::*;

    #[test]
    fn the_labels_of_a_stack_have_the_layout_of_its_file() {
        let suggestion = |name: &str, kind| Suggestion {
            party: FlowParty {
                name: name.to_owned(),
                kind,
                stack: name.split_once('_').map(|(stack, _)| stack.to_owned()),
            },
            labels: [("overlay.allow-to", "db:80".to_owned())].into(),
        };
        let all = [
            suggestion("shop_api", PartyKind::Service),
            suggestion("backup", PartyKind::Container),
        ];

        assert_eq!(
            stack_files(&all),
            "\
# backup
labels:
  overlay.allow-to: \"db:80\"

# stack shop
services:
  api:
    deploy:
      labels:
        overlay.allow-to: \"db:80\"
"
        );
    }
}
