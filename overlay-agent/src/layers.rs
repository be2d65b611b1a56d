//! Keeps imports between the top-level modules running one way.

use std::{fs, path::Path};

/// From the top. A module may import those of later rows only, so modules of one row do not know each other.
const LAYERS: &[&[&str]] = &[
    &["process", "standalone"],
    &["api", "docker", "metrics"],
    &["explain"],
    &["doctor"],
    &["status"],
    &["agent"],
    &["member"],
    &["upkeep"],
    &["owner"],
    &["shared"],
    &["host_network", "problems"],
    &["clock", "supervisor", "testing"],
];

/// Files and folders of `src` that are not in a layer.
const OUTSIDE: [&str; 3] = ["bin", "layers", "lib"];

fn layer(module: &str) -> usize {
    let layer = LAYERS.iter().position(|layer| layer.contains(&module));
    layer.unwrap_or_else(|| panic!("add `{module}` to LAYERS and to ARCHITECTURE.md"))
}

/// The top-level modules that a file names. `depth` is the number of `super`s that lead from it to the crate's root.
fn imports(source: &str, depth: usize) -> Vec<String> {
    let code = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code: String = code.flat_map(|line| [line, "\n"]).collect();
    // In a file's own tests, one more `super` is needed.
    let (code, tests) = code.split_once("\nmod tests {").unwrap_or((&code, ""));
    let roots = [
        (code, "crate::".to_owned()),
        (code, "super::".repeat(depth)),
        (tests, "crate::".to_owned()),
        (tests, "super::".repeat(depth + 1)),
    ];
    let paths = roots
        .iter()
        .flat_map(|(text, root)| text.split(root.as_str()).skip(1));
    paths.flat_map(first_segments).collect()
}

/// `a` and `c` of `{a::b, c::{d, e}};`, or `a` of `a::b;`.
fn first_segments(tree: &str) -> Vec<String> {
    let name = |text: &str| -> String {
        let letters = text.trim_start().chars();
        letters
            .take_while(|letter| letter.is_alphanumeric() || "_*".contains(*letter))
            .collect()
    };
    if !tree.starts_with('{') {
        return vec![name(tree)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (at, sign) in tree.char_indices() {
        depth += i32::from(sign == '{') - i32::from(sign == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(sign, '{' | ',') {
            names.push(name(&tree[at + 1..]));
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn check(module: &str, path: &Path, depth: usize, faults: &mut Vec<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            check(
                module,
                &path,
                depth + usize::from(!path.ends_with("mod.rs")),
                faults,
            );
        }
        return;
    }
    for import in imports(&fs::read_to_string(path).unwrap(), depth) {
        if import != module && layer(&import) <= layer(module) {
            faults.push(format!("{} imports `{import}`", path.display()));
        }
    }
}

#[test]
fn modules_import_only_lower_layers() {
    let mut faults = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        if !OUTSIDE.contains(&module) {
            layer(module);
            check(module, &path, 1, &mut faults);
        }
    }

    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_form_of_import_is_seen() {
    let source = "use crate::{\n    api::{x, y},\n    docker,\n};\nuse super::z;\n\
                  // crate::comment\nfn f() { super::super::swarm::g(); }\n\
                  mod tests {\n    use super::super::z;\n    use crate::testing::blue;\n}";

    assert_eq!(imports(source, 2), ["api", "docker", "swarm", "testing"]);
}
