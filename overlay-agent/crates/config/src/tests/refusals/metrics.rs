//! Invalid places for metrics.

use super::refused;
use crate::tests::with;

fn listen(place: &str) -> String {
    with(
        "node: a",
        &format!("node: a\nmetrics: {{listen: \"{place}\"}}"),
    )
}

#[test]
fn a_place_without_an_address() {
    for text in ["localhost:9469", "9469", "224.0.0.1:9469"] {
        refused(
            &listen(text),
            &format!(
                "agent.yaml: metrics.listen: `{text}` is not a valid address: expected an IP address with an \
                 optional port, such as 127.0.0.1:9469"
            ),
        );
    }
}

#[test]
fn a_place_without_a_port() {
    refused(
        &listen("127.0.0.1:0"),
        "agent.yaml: metrics.listen: 0 is out of range: expected 1 to 65535",
    );
}
