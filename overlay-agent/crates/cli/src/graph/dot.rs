//! Renders a picture in Graphviz's DOT language.

use super::picture::{Endpoint, Figure, Party, Picture};
use crate::output::memory;

/// Nodes are clusters, services point to their tasks, double arrows connect endpoints that exchange traffic, and bold
/// arrows are connections.
pub(super) fn dot(picture: &Picture) -> String {
    let mut text = format!(
        "digraph {} {{\n  label={};\n  rankdir=LR;\n  node [shape=box, fontname=\"sans-serif\"];\n",
        quoted(&picture.title),
        quoted(&picture.caption())
    );
    let mut add = |line: String| text.extend(["  ", &line, "\n"]);
    for (index, service) in picture.services.iter().enumerate() {
        let label = quoted(&service.label());
        add(format!("service{index} [label={label}, shape=hexagon];"));
    }
    for (index, host) in picture.hosts.iter().enumerate() {
        add(format!("subgraph cluster{index} {{"));
        add(format!("  label={};", quoted(&host.caption())));
        for endpoint in &host.endpoints {
            add(format!(
                "  endpoint{} [label={}];",
                endpoint.number,
                label(endpoint)
            ));
        }
        if host.endpoints.is_empty() {
            // A cluster without nodes is not drawn.
            add(format!("  empty{index} [label=\"\", style=invis];"));
        }
        add("}".to_owned());
    }
    let endpoints = picture.hosts.iter().flat_map(|host| &host.endpoints);
    for endpoint in endpoints {
        if let Some(service) = endpoint.service {
            add(format!(
                "service{service} -> endpoint{} [style=dashed];",
                endpoint.number
            ));
        }
    }
    for link in &picture.links {
        let [one, other] = link.ends;
        let label = quoted(&memory(link.bytes));
        add(format!(
            "endpoint{one} -> endpoint{other} [dir=both, label={label}];"
        ));
    }
    for connection in &picture.connections {
        let [source, destination] = connection.ends.each_ref().map(node);
        let (label, colour) = (
            quoted(&connection.label),
            if connection.is_forbidden {
                "red"
            } else {
                "black"
            },
        );
        add(format!(
            "{source} -> {destination} [style=bold, color={colour}, label={label}];"
        ));
    }
    text + "}\n"
}

/// Graphviz adds a node that it does not know, with its name as the label. The space tells it from all others.
fn node(party: &Party) -> String {
    match party.figure {
        Figure::Service(index) => format!("service{index}"),
        Figure::Endpoint(number) => format!("endpoint{number}"),
        Figure::None => quoted(&format!("{} ", party.name)),
    }
}

fn label(endpoint: &Endpoint) -> String {
    quoted(&format!("{}\n{}", endpoint.name, endpoint.address()))
}

/// A string in quotation marks. A backslash would begin an escape of its own, like `\N`.
fn quoted(text: &str) -> String {
    let escaped = text
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn text_stays_text() {
        assert_eq!(quoted("a\"]; x -> y\\"), r#""a\"]; x -> y\\""#);
        assert_eq!(quoted(r"\N"), r#""\\N""#);
        assert_eq!(quoted("web\n10.0.0.1"), r#""web\n10.0.0.1""#);
    }
}
