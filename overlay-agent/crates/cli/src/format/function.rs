//! Template functions, and the conversion of values to text.

use gotmpl::{TemplateError as EngineError, Value};
use serde_json::Value as Json;

use super::{
    field::{DOCKER_FIELDS, capitalized},
    template::TemplateError,
};

type Function = fn(&[Value]) -> gotmpl::Result<Value>;

/// The name of [`text`] inside templates; users cannot type it.
pub(super) const TEXT: &str = "|";

/// What Docker adds to Go's functions.
pub(super) const DOCKER_FUNCTIONS: [(&str, Function); 8] = [
    ("json", json),
    ("join", join),
    ("lower", lower),
    ("pad", pad),
    ("split", split),
    ("title", title),
    ("truncate", truncate),
    ("upper", upper),
];

const GO_FUNCTIONS: [&str; 19] = [
    "and", "call", "eq", "ge", "gt", "html", "index", "js", "le", "len", "lt", "ne", "not", "or",
    "print", "printf", "println", "slice", "urlquery",
];

/// Rejects an unknown function.
pub(super) fn check(name: &str) -> Result<(), TemplateError> {
    let dockers = DOCKER_FUNCTIONS.iter().map(|(name, _)| *name);
    let known: Vec<&str> = dockers.chain(GO_FUNCTIONS).collect();
    if known.contains(&name) {
        return Ok(());
    }
    Err(TemplateError::NoFunction {
        name: name.to_owned(),
        known: known.join(", "),
    })
}

/// What an action prints.
pub(super) fn text(arguments: &[Value]) -> Value {
    arguments.iter().map(plain).collect::<String>().into()
}

fn json(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value] => Ok(to_json(value).to_string().into()),
        _ => Err(usage("{{json .Labels}}")),
    }
}

fn join(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [Value::List(values), separator] => {
            let texts: Vec<String> = values.iter().map(plain).collect();
            Ok(texts.join(&plain(separator)).into())
        }
        _ => Err(usage("{{join .Subnets \", \"}}")),
    }
}

fn split(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [Value::String(text), Value::String(separator)] => {
            let parts = text.split(&**separator).map(Value::from);
            Ok(parts.collect::<Vec<Value>>().into())
        }
        _ => Err(usage("{{split .Name \"-\"}}")),
    }
}

fn lower(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value] => Ok(plain(value).to_lowercase().into()),
        _ => Err(usage("{{lower .Name}}")),
    }
}

fn upper(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value] => Ok(plain(value).to_uppercase().into()),
        _ => Err(usage("{{upper .Name}}")),
    }
}

fn title(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value] => {
            let text = plain(value);
            let words: Vec<String> = text.split(' ').map(capitalized).collect();
            Ok(words.join(" ").into())
        }
        _ => Err(usage("{{title .Name}}")),
    }
}

/// Adds spaces before and after a non-empty text.
fn pad(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value, before, behind]
            if let (Some(before), Some(behind)) = (length(before), length(behind)) =>
        {
            let text = plain(value);
            if text.is_empty() {
                return Ok(text.into());
            }
            let (before, behind) = (" ".repeat(before), " ".repeat(behind));
            Ok(format!("{before}{text}{behind}").into())
        }
        _ => Err(usage("{{pad .Name 1 2}}")),
    }
}

fn truncate(arguments: &[Value]) -> gotmpl::Result<Value> {
    match arguments {
        [value, most] if let Some(most) = length(most) => {
            Ok(plain(value).chars().take(most).collect::<String>().into())
        }
        _ => Err(usage("{{truncate .Name 8}}")),
    }
}

/// A character count, at most 65 535.
fn length(value: &Value) -> Option<usize> {
    u16::try_from(value.as_int()?).ok().map(usize::from)
}

fn usage(example: &str) -> EngineError {
    EngineError::Exec(format!("invalid function arguments; usage: {example}"))
}

/// Text without quotes, nothing for what is absent, lists of plain values as Go prints them, the rest as JSON.
fn plain(value: &Value) -> String {
    match value {
        Value::Nil => String::new(),
        Value::String(text) => text.to_string(),
        Value::List(values)
            if !values
                .iter()
                .any(|one| matches!(one, Value::List(_) | Value::Map(_))) =>
        {
            let texts: Vec<String> = values.iter().map(plain).collect();
            format!("[{}]", texts.join(" "))
        }
        Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::Float(_)
        | Value::List(_)
        | Value::Map(_)
        | Value::Function(_) => to_json(value).to_string(),
    }
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil | Value::Function(_) => Json::Null,
        Value::Bool(is_true) => Json::from(*is_true),
        Value::Int(number) => Json::from(*number),
        Value::Uint(number) => Json::from(*number),
        Value::Float(number) => Json::from(*number),
        Value::String(text) => Json::from(&**text),
        Value::List(values) => values.iter().map(to_json).collect(),
        Value::Map(fields) => {
            let fields = fields.iter().filter(|(key, _)| &***key != DOCKER_FIELDS);
            fields
                .map(|(key, value)| (key.to_string(), to_json(value)))
                .collect()
        }
    }
}
