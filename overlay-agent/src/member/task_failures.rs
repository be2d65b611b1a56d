//! Why the health checks of other nodes' tasks fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use overlay_model::{Claim, NodeId};
use tokio::time::timeout;

use super::questions::{Question, Questions};

/// How long a listing waits for other nodes.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The most reasons that a node reports, and the most bytes of each.
const MAX_REASONS: usize = 100;
const MAX_LENGTH: usize = 160;

/// Reasons by the identifier of an endpoint.
type Failures = BTreeMap<String, String>;

/// What this node reports of its own failures.
pub(super) fn shortened(failures: Failures) -> Failures {
    let shorten = |(endpoint, mut reason): (String, String)| {
        reason.truncate(reason.floor_char_boundary(MAX_LENGTH));
        (endpoint, reason)
    };
    failures
        .into_iter()
        .take(MAX_REASONS)
        .map(shorten)
        .collect()
}

/// Asks the nodes of these claims. Omits nodes that do not respond in time.
pub(crate) async fn ask(questions: &Questions, claims: &[(NodeId, Claim)]) -> Failures {
    let nodes: BTreeSet<NodeId> = claims.iter().map(|(node, _)| *node).collect();
    let asked = nodes.into_iter().map(|node| async move {
        let reported = timeout(TIMEOUT, questions.ask(node, Question::TaskFailures)).await;
        Some((node, reported.ok()??))
    });
    of_claims(
        &join_all(asked).await.into_iter().flatten().collect(),
        claims,
    )
}

/// A node is only trusted for the endpoints that it claims.
fn of_claims(reported: &BTreeMap<NodeId, Failures>, claims: &[(NodeId, Claim)]) -> Failures {
    let failures = claims.iter().filter_map(|(node, claim)| {
        let failure = reported.get(node)?.get(&claim.endpoint)?;
        Some((claim.endpoint.clone(), failure.clone()))
    });
    failures.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_short_and_explains_only_the_tasks_of_its_node() {
        let [one, other] = [1, 2].map(NodeId::from_random);
        let claim = |endpoint: &str| Claim {
            origin: overlay_model::policy::Origin::Plain,
            vni: crate::testing::blue(),
            address: [10, 1, 0, 2].into(),
            name: endpoint.to_owned(),
            endpoint: endpoint.to_owned(),
            mac: None,
            aliases: Vec::new(),
            task: None,
            index: 0,
        };
        let report = shortened(
            (0..200)
                .map(|it| (format!("c{it}"), "é".repeat(500)))
                .collect(),
        );
        assert_eq!(report.len(), MAX_REASONS);

        let known = of_claims(
            &[(other, report)].into(),
            &[(one, claim("c0")), (other, claim("c1"))],
        );

        assert_eq!(known, [("c1".to_owned(), "é".repeat(80))].into());
    }
}
