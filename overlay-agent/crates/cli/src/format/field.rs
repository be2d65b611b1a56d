//! Field lookup in templates, ignoring case and underscores.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use gotmpl::{TemplateError, Value};

/// The name of [`field`] inside templates; users cannot type it.
pub(super) const NAME: &str = ".";

/// The key under which an object has Docker's fields, where they differ from ours. Templates see them; JSON output
/// omits them.
pub(crate) const DOCKER_FIELDS: &str = "";

type Fields = BTreeMap<Arc<str>, Value>;

/// Looks up a path of field names in an object.
pub(super) fn field(arguments: &[Value]) -> gotmpl::Result<Value> {
    let mut arguments = arguments.iter();
    let object = arguments.next().cloned().unwrap_or(Value::Nil);
    arguments.try_fold(object, |object, name| below(&object, &name.to_string()))
}

fn below(object: &Value, name: &str) -> gotmpl::Result<Value> {
    let nothing = Fields::new();
    let fields = fields_of(Some(object)).unwrap_or(&nothing);
    let dockers = fields_of(fields.get(DOCKER_FIELDS)).unwrap_or(&nothing);
    let found = fields.get(name).or_else(|| find(dockers, name));
    let found = found.or_else(|| find(fields, name));
    found
        .cloned()
        .ok_or_else(|| no_field(name, fields.keys().chain(dockers.keys())))
}

fn fields_of(object: Option<&Value>) -> Option<&Fields> {
    match object {
        Some(Value::Map(fields)) => Some(fields),
        _ => None,
    }
}

fn find<'a>(fields: &'a Fields, name: &str) -> Option<&'a Value> {
    let mut fields = fields.iter();
    let found = fields.find(|(key, _)| folded(key) == folded(name));
    found.map(|(_, value)| value)
}

/// `HostInterface`, `host_interface` and `hostinterface` are one field.
fn folded(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

fn no_field<'a>(name: &str, known: impl Iterator<Item = &'a Arc<str>>) -> TemplateError {
    let known = known.filter(|key| &***key != DOCKER_FIELDS);
    let known: BTreeSet<String> = known.map(|key| format!(".{}", camel(key))).collect();
    let known = if known.is_empty() {
        "none (the value is not an object)".to_owned()
    } else {
        known.into_iter().collect::<Vec<String>>().join(" ")
    };
    TemplateError::Exec(format!(
        "unknown field `.{name}`; available fields: {known}"
    ))
}

fn camel(key: &str) -> String {
    key.split('_').map(capitalized).collect()
}

pub(super) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    let first = letters.next().map(|c| c.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
