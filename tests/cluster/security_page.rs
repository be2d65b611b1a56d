//! The threat model names a test for each of its statements.

use std::{fs, path::Path};

const PAGE: &str = include_str!("../../docs/reference/threat-model.md");

#[test]
fn every_statement_about_security_names_tests_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let rows = PAGE
        .lines()
        .filter(|line| line.starts_with("| ") && !line.ends_with("| test |"));
    let mut count = 0;
    for row in rows {
        let references = row.rsplit('|').nth(1).expect("a cell").split('[').skip(1);
        let labels: Vec<&str> = references
            .filter_map(|rest| rest.split(']').next())
            .collect();
        assert!(!labels.is_empty(), "no test: {row}");
        for label in labels {
            let target = PAGE
                .lines()
                .find_map(|line| line.strip_prefix(&format!("[{label}]: ")));
            let (file, test) = target
                .and_then(|target| target.split_once(' '))
                .expect(label);
            let source = fs::read_to_string(root.join(file)).expect(file);
            assert!(
                source.contains(&format!("fn {}(", test.trim_matches('"'))),
                "{file} has no test {test}"
            );
            count += 1;
        }
    }
    assert!(count > 0);
}
