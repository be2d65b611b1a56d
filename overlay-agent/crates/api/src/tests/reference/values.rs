//! Makes JSON values from schemas, and checks values against schemas.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::{Definitions, choices, is_required, properties, referred};

/// No enum may have more variants.
const MAX_CHOICES: usize = 8;

/// Values with every key, and without the defaults that serde leaves out. Together they have every variant.
pub(super) fn full(schema: &Value, definitions: &Definitions) -> Vec<Value> {
    let of_choice = |choice| sample(schema, definitions, Some(choice));
    (0..MAX_CHOICES).map(of_choice).collect()
}

/// The value with only the required keys, and with `null` and empty lists where they are allowed.
pub(super) fn least(schema: &Value, definitions: &Definitions) -> Value {
    sample(schema, definitions, None)
}

fn sample(schema: &Value, definitions: &Definitions, choice: Option<usize>) -> Value {
    let inner = |schema: &Value| sample(schema, definitions, choice);
    if let Some(name) = referred(schema) {
        return inner(&definitions[name]);
    }
    if let Some(mut choices) = choices(schema) {
        assert!(choices.len() <= MAX_CHOICES, "{schema}");
        let Some(choice) = choice else {
            return inner(choices.last().unwrap());
        };
        choices.retain(|one| one["type"] != "null");
        return inner(&choices[choice % choices.len()]);
    }
    if let Some(given) = schema.get("const").or(schema["examples"].get(0)) {
        return given.clone();
    }
    let is_full = choice.is_some();
    match schema["type"].as_str().unwrap() {
        "null" => Value::Null,
        "boolean" => json!(is_full),
        "integer" => json!(1),
        "string" if schema["format"] == "ip" => json!("192.0.2.1"),
        // The schema of a socket address is that of any string.
        "string" => json!("192.0.2.1:2377"),
        "array" if is_full => json!([inner(&schema["items"])]),
        "array" => json!([]),
        _ if is_full && schema["additionalProperties"].is_object() => {
            json!({"key": inner(&schema["additionalProperties"])})
        }
        _ => properties(schema)
            .filter(|(key, _)| is_full || is_required(schema, key))
            .map(|(key, property)| (key, inner(property)))
            .collect(),
    }
}

/// Stricter than JSON Schema: an object must have no keys that the schema lacks.
pub(super) fn matches(value: &Value, schema: &Value, definitions: &Definitions) -> bool {
    let inner = |value: &Value, schema: &Value| matches(value, schema, definitions);
    if let Some(name) = referred(schema) {
        return inner(value, &definitions[name]);
    }
    if let Some(choices) = choices(schema) {
        return choices.iter().any(|one| inner(value, one));
    }
    if let Some(word) = schema.get("const") {
        return value == word;
    }
    match (schema["type"].as_str(), value) {
        (Some("null"), Value::Null) | (Some("boolean"), Value::Bool(_)) => true,
        (Some("integer"), _) => value.is_u64(),
        (Some("string"), Value::String(text)) => {
            schema["format"] != "ip" || text.parse::<IpAddr>().is_ok()
        }
        (Some("array"), Value::Array(items)) => {
            items.iter().all(|item| inner(item, &schema["items"]))
        }
        (Some("object"), Value::Object(object)) => {
            let of_key = |key: &str| {
                let named = schema["properties"].get(key);
                named.unwrap_or(&schema["additionalProperties"])
            };
            properties(schema).all(|(key, _)| object.contains_key(key) || !is_required(schema, key))
                && object.iter().all(|(key, value)| inner(value, of_key(key)))
        }
        _ => false,
    }
}
