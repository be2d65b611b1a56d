//! Traefik takes a container's port from a label, or else from `NetworkSettings.Ports`, which is empty on the agent's gateway.

use std::collections::BTreeMap;

use overlay_docker::engine::Container;

use crate::problems::Problem;

/// The warning for a container that Traefik skips.
pub(super) fn missing_port(container: &Container) -> Option<Problem> {
    (!container.has_listed_ports && lacks_port_label(&container.labels)).then(|| {
        Problem::new(
            "Traefik cannot find its port, and logs \"port is missing\"",
            "add the label traefik.http.services.NAME.loadbalancer.server.port=PORT",
        )
    })
}

/// Whether these labels are meant for Traefik and name no port. Traefik ignores the case of their keys.
fn lacks_port_label(labels: &BTreeMap<String, String>) -> bool {
    let for_traefik: BTreeMap<String, &str> = labels
        .iter()
        .map(|(key, value)| (key.to_ascii_lowercase(), value.as_str()))
        .filter(|(key, _)| key.starts_with("traefik."))
        .collect();
    // What Go reads as false.
    let is_disabled = matches!(
        for_traefik.get("traefik.enable"),
        Some(&("false" | "False" | "FALSE" | "f" | "F" | "0"))
    );
    let names_server = |key: &String| {
        key.ends_with(".loadbalancer.server.port") || key.ends_with(".loadbalancer.server.url")
    };
    !for_traefik.is_empty() && !is_disabled && !for_traefik.keys().any(names_server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_containers_that_are_meant_for_traefik_need_the_label() {
        for (labels, is_lacking) in [
            ("traefik.enable=true", true),
            ("traefik.http.routers.app.rule=Host(`app`)", true),
            ("maintainer=traefik.io", false),
            ("traefik.enable=false", false),
            (
                "traefik.enable=true traefik.http.services.app.loadBalancer.server.port=80",
                false,
            ),
            (
                "traefik.tcp.services.db.loadbalancer.server.port=5432",
                false,
            ),
        ] {
            let pairs = labels.split(' ').filter_map(|label| label.split_once('='));
            let parsed = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));

            assert_eq!(lacks_port_label(&parsed.collect()), is_lacking, "{labels}");
        }
    }
}
