//! docs/reference/api.md: made from the JSON schemas of the types, which are checked against what serde does.

mod markdown;
mod values;

use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use crate::{Call, error::ErrorBody, fake, list, types::Event};

/// Schemas by the name of their type.
type Definitions = Map<String, Value>;

struct Route {
    subject: &'static str,
    method: String,
    path: &'static str,
    purpose: String,
    input: Input,
    reply: Value,
    is_stream: bool,
}

enum Input {
    None,
    Query(Value),
    Body { schema: Value, limit: usize },
}

/// Reads a JSON value into a type and writes it again.
type RoundTrip = fn(Value) -> serde_json::Result<Value>;

pub(crate) struct Reference {
    routes: Vec<Route>,
    /// Schemas of what serde reads: a key is required unless it has a default.
    read: SchemaGenerator,
    /// Schemas of what serde writes: a key is required unless it can be left out.
    written: SchemaGenerator,
    requests: Vec<(Value, RoundTrip)>,
    replies: Vec<(Value, RoundTrip)>,
}

impl Reference {
    pub(crate) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12;
        let mut reference = Self {
            routes: Vec::new(),
            read: settings().for_deserialize().into_generator(),
            written: settings().for_serialize().into_generator(),
            requests: Vec::new(),
            replies: Vec::new(),
        };
        list::describe(&mut reference);
        let event = reference.reply::<Event>();
        reference.routes.push(Route {
            subject: "Troubleshooting",
            method: "GET".to_owned(),
            path: "/monitor",
            purpose: "Sends a sample of the packets that are dropped from now on.".to_owned(),
            input: Input::None,
            reply: event,
            is_stream: true,
        });
        reference.reply::<ErrorBody>();
        reference
    }

    pub(crate) fn call<C: Call<Reply: JsonSchema> + JsonSchema>(&mut self, subject: &'static str) {
        let own = C::json_schema(&mut self.read).to_value();
        let purpose = markdown::description(&own);
        assert!(!purpose.is_empty(), "{} has no comment", C::schema_name());
        let input = if properties(&own).next().is_none() {
            Input::None
        } else {
            let schema = self.read.subschema_for::<C>().to_value();
            self.requests.push((schema.clone(), round_trip::<C>));
            let limit = C::MAX_BODY;
            match C::BODY {
                Some(_) => Input::Body { schema, limit },
                None => Input::Query(schema),
            }
        };
        let reply = self.reply::<C::Reply>();
        self.routes.push(Route {
            subject,
            method: C::METHOD.to_string(),
            path: C::PATH,
            purpose,
            input,
            reply,
            is_stream: false,
        });
    }

    pub(crate) fn stream_paths(&self) -> Vec<&str> {
        let streams = self.routes.iter().filter(|route| route.is_stream);
        let mut paths: Vec<&str> = streams.map(|route| route.path).collect();
        paths.sort_unstable();
        paths
    }

    fn reply<T: JsonSchema + Serialize + DeserializeOwned>(&mut self) -> Value {
        let schema = self.written.subschema_for::<T>().to_value();
        self.replies.push((schema.clone(), round_trip::<T>));
        schema
    }
}

fn round_trip<T: Serialize + DeserializeOwned>(value: Value) -> serde_json::Result<Value> {
    serde_json::to_value(serde_json::from_value::<T>(value)?)
}

/// The generator's definitions, with shorter ones for ipnet's types: its own consist of regular expressions.
fn definitions(generator: &SchemaGenerator) -> Definitions {
    let mut definitions = generator.definitions().clone();
    for (name, family, example) in [
        ("IpNet", "IPv4 or IPv6", "10.1.0.0/24"),
        ("Ipv4Net", "IPv4", "10.1.0.4/24"),
        ("Ipv6Net", "IPv6", "fd00::4/64"),
    ] {
        let description = format!("An {family} address with a prefix length.");
        let schema = json!({"type": "string", "description": description, "examples": [example]});
        definitions.insert(name.to_owned(), schema);
    }
    definitions
}

/// The name of the definition that a schema refers to.
fn referred(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn is_required(schema: &Value, key: &str) -> bool {
    let mut required = schema["required"].as_array().into_iter().flatten();
    required.any(|name| name == key)
}

/// The schemas of which a value must match one, if there is a choice. `null` is the last one.
fn choices(schema: &Value) -> Option<Vec<Value>> {
    if let Some(listed) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        let flat = |one: &Value| choices(one).unwrap_or_else(|| vec![one.clone()]);
        return Some(listed.iter().flat_map(flat).collect());
    }
    if let Some(words) = schema["enum"].as_array() {
        return Some(words.iter().map(|word| json!({"const": word})).collect());
    }
    let of_type = |name: &Value| {
        let mut one = schema.clone();
        one["type"] = name.clone();
        one
    };
    Some(schema["type"].as_array()?.iter().map(of_type).collect())
}

#[test]
fn the_page_is_what_the_types_give() {
    overlay_files::manual::compare("api.md", &markdown::tables(&Reference::new())).unwrap();
}

#[test]
fn the_page_has_no_rust() {
    let tables = markdown::tables(&Reference::new());

    for line in tables.lines() {
        let is_path = |code: &str| code.contains("::") && !code.contains(char::is_numeric);
        let is_type = |code: &str| {
            code.starts_with(char::is_uppercase)
                && code.contains(char::is_lowercase)
                && code.chars().all(char::is_alphanumeric)
        };
        let mut codes = line.split('`').skip(1).step_by(2);
        let has_rust = line.contains("[`") || codes.any(|code| is_path(code) || is_type(code));
        assert!(!has_rust, "rewrite the comment for users: {line}");
    }
}

#[test]
fn serde_reads_and_writes_what_the_schemas_describe() {
    let reference = Reference::new();
    for (types, generator) in [
        (&reference.requests, &reference.read),
        (&reference.replies, &reference.written),
    ] {
        let definitions = definitions(generator);
        for (schema, round_trip) in types {
            let again = |value: &Value| {
                round_trip(value.clone()).unwrap_or_else(|error| panic!("{value}: {error}"))
            };
            for full in values::full(schema, &definitions) {
                assert_eq!(again(&full), full);
            }
            let least = again(&values::least(schema, &definitions));
            assert!(values::matches(&least, schema, &definitions), "{least}");
        }
    }
}

#[test]
fn the_samples_match_their_schemas() {
    fn check<T: JsonSchema + Serialize + DeserializeOwned>(sample: &T) {
        let mut reference = Reference::new();
        let schema = reference.reply::<T>();
        let definitions = definitions(&reference.written);
        let value = serde_json::to_value(sample).unwrap();

        assert!(values::matches(&value, &schema, &definitions), "{value}");
        assert!(!values::matches(&json!({}), &schema, &definitions));
    }
    check(&fake::three_nodes());
    check(&fake::network("blue"));
    check(&fake::endpoint("web"));
    check(&fake::event(0));
    check(&fake::traffic());
}
