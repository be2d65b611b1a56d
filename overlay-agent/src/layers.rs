//! Keeps the imports between modules running one way.

use std::{fs, path::Path};

/// A module, by its path below the crate's root, and the modules in it, from the top. These may import those of later rows only, so modules
/// of one row do not know each other. Nor may they import what their parent defines.
const LAYERS: &[(&[&str], &[&[&str]])] = &[
    (
        &[],
        &[
            &["process", "standalone"],
            &["api", "docker", "metrics"],
            &["explain"],
            &["doctor"],
            &["migration", "status"],
            &["agent"],
            &["member"],
            &["upkeep"],
            &["owner"],
            &["shared"],
            &["host_network", "problems"],
            &["clock", "log", "supervisor", "testing"],
        ],
    ),
    (
        &["docker"],
        &[
            &["connection", "driver"],
            &[
                "addresses",
                "containers",
                "dns_rules",
                "host",
                "refused",
                "swarm",
            ],
            &["endpoints", "networks"],
            &[
                "changes",
                "host_binding",
                "labels",
                "service_steps",
                "socket",
                "translation",
                "waiting",
            ],
        ],
    ),
    (
        &["docker", "containers"],
        &[
            &["comparison", "starting"],
            &["interfaces", "labels", "policies", "task_states"],
            &["detours"],
            &[
                "images", "labelled", "moves", "networks", "routers", "signals", "traefik",
            ],
        ],
    ),
];

/// Files and folders of `src` that are not in a layer.
const OUTSIDE: [&str; 3] = ["bin", "layers", "lib"];

/// A path from the crate's root.
type Route<'a> = Vec<&'a str>;

/// What the file of `module` names in this crate.
fn imports<'a>(source: &'a str, module: &[&'a str]) -> Vec<Route<'a>> {
    let (mut routes, mut module, mut at) = (Vec::new(), module.to_vec(), 0);
    for line in source.split_inclusive('\n') {
        if line == "mod tests {\n" {
            module.push("tests");
        }
        let code = line.split("//").next().unwrap_or_default();
        for (start, _) in code
            .match_indices("crate::")
            .chain(code.match_indices("super::"))
        {
            // `pub(in crate::…)` imports nothing.
            if !code[..start].ends_with("::") && !code[..start].ends_with("(in ") {
                expand(&source[at + start..], module.clone(), &mut routes);
            }
        }
        at += line.len();
    }
    routes
}

/// Adds the routes of a tree such as `a::{b, c::d}` that begins at `route`. Returns the text behind the tree.
fn expand<'a>(tree: &'a str, mut route: Route<'a>, routes: &mut Vec<Route<'a>>) -> &'a str {
    let tree = tree.trim_start();
    if let Some(mut rest) = tree.strip_prefix('{') {
        loop {
            if let Some(behind) = rest.trim_start().strip_prefix('}') {
                return behind;
            }
            rest = expand(rest, route.clone(), routes);
            rest = rest.trim_start_matches(|sign| !matches!(sign, ',' | '}'));
            rest = rest.trim_start_matches(',');
        }
    }
    let end = tree.find(|sign: char| !sign.is_alphanumeric() && !"_*".contains(sign));
    let (name, rest) = tree.split_at(end.unwrap_or(tree.len()));
    match name {
        "crate" => route.clear(),
        "super" => drop(route.pop()),
        "self" | "" => {}
        name => route.push(name),
    }
    if let Some(rest) = rest.strip_prefix("::") {
        return expand(rest, route, routes);
    }
    routes.push(route);
    rest
}

fn is_allowed(module: &[&str], import: &[&str]) -> bool {
    LAYERS.iter().all(|(parent, rows)| {
        let row = |name| rows.iter().position(|row| row.contains(name));
        let Some([own, ..]) = module.strip_prefix(*parent) else {
            return true;
        };
        assert!(
            row(own).is_some(),
            "add `{own}` to LAYERS and to ARCHITECTURE.md"
        );
        match import.strip_prefix(*parent) {
            Some([other, ..]) => other == own || row(other) > row(own),
            Some([]) | None => true,
        }
    })
}

fn check(path: &Path, parent: &[&str], faults: &mut Vec<String>) {
    for entry in fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        let (name, mut module) = (path.file_stem().unwrap().to_str().unwrap(), parent.to_vec());
        module.extend((name != "mod").then_some(name));
        if parent.is_empty() && OUTSIDE.contains(&name) {
            continue;
        }
        if path.is_dir() {
            check(&path, &module, faults);
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        for import in imports(&source, &module) {
            if !is_allowed(&module, &import) {
                faults.push(format!(
                    "{} imports `{}`",
                    path.display(),
                    import.join("::")
                ));
            }
        }
    }
}

#[test]
fn modules_import_only_lower_layers() {
    let mut faults = Vec::new();

    check(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &[],
        &mut faults,
    );

    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_form_of_import_is_seen() {
    let source = "use crate::{\n    api::{x as _, y},\n    docker,\n};\nuse super::z;\n\
                  // crate::comment\npub(in crate::owner) fn f() { super::super::swarm::g(); }\n\
                  mod tests {\n    use super::super::z;\n    use crate::testing::blue;\n}";

    let routes = imports(source, &["a", "b"]);

    let routes: Vec<String> = routes.iter().map(|it| it.join("::")).collect();
    assert_eq!(
        routes,
        [
            "api::x",
            "api::y",
            "docker",
            "a::z",
            "swarm::g",
            "a::z",
            "testing::blue"
        ]
    );
}

#[test]
fn neither_the_driver_nor_a_neighbour_nor_the_parent_may_be_imported() {
    let is_allowed = |import: &[&str]| is_allowed(&["docker", "swarm", "joining"], import);

    assert!(is_allowed(&["docker", "networks", "Links"]) && is_allowed(&["agent", "Agent"]));
    assert!(!is_allowed(&["docker", "driver", "DockerDriver"]));
    assert!(!is_allowed(&["docker", "containers"]));
    assert!(!is_allowed(&["docker", "run"]));
    assert!(!is_allowed(&["api"]));
}
