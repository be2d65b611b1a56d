//! Names of nodes, networks and endpoints.

use std::collections::BTreeMap;

use overlay_model::is_name;

use super::problem::{Problem, ValueErrors};

/// Rejects a node, network or endpoint name that is not safe in a URL, a file name or a line of /etc/hosts.
///
/// # Errors
/// The rules for names.
pub fn check_name(name: &str) -> Result<(), Problem> {
    if is_name(name) {
        Ok(())
    } else {
        Err(Problem::Name {
            name: name.to_owned(),
        })
    }
}

/// Refuses invalid names and duplicates; `list` is the key of their list.
pub(super) fn check_all<'a>(
    list: &str,
    names: impl Iterator<Item = &'a str>,
    errors: &mut ValueErrors,
) {
    let mut seen = BTreeMap::new();
    for (index, name) in names.enumerate() {
        let key = || format!("{list}[{index}].name");
        errors.keep(check_name(name).map_err(|problem| problem.at_key(key())));
        if seen.insert(name, index).is_some() {
            let name = name.to_owned();
            errors.add(Problem::NameTwice { name }.at_key(key()));
        }
    }
}
