//! The tables of the page.

use serde_json::{Value, json};

use super::{Input, Reference, Route, choices, definitions, is_required, properties, referred};

/// The limit for bodies that the introduction states, bytes.
const USUAL_LIMIT: usize = 2 << 20;

pub(super) fn tables(reference: &Reference) -> String {
    let read = definitions(&reference.read);
    let mut all = definitions(&reference.written);
    // A type of both requests and replies is shown as it is read.
    all.extend(read.clone());
    let page = Page {
        objects: all
            .iter()
            .filter(|(_, it)| is_object(it))
            .map(|(name, _)| name.as_str())
            .collect(),
    };

    let mut lines = vec!["\n## Routes".to_owned()];
    for routes in reference.routes.chunk_by(|a, b| a.subject == b.subject) {
        lines.push(format!("\n### {}", routes[0].subject));
        lines.push(head(&["Route", "Request", "Reply", "Purpose"]));
        lines.extend(routes.iter().map(|route| page.route(route)));
    }
    for (title, is_request) in [("Requests", true), ("Replies", false)] {
        lines.push(format!("\n## {title}"));
        for &name in &page.objects {
            if read.contains_key(name) == is_request {
                lines.push(format!("\n### {name}"));
                let text = description(&all[name]);
                let is_repeated = reference.routes.iter().any(|route| route.purpose == text);
                if !text.is_empty() && !is_repeated {
                    lines.push(format!("\n{text}"));
                }
                lines.extend(page.keys(&all[name], is_request));
            }
        }
    }
    lines.push("\n## Values".to_owned());
    lines.push(head(&["Name", "Type", "Meaning"]));
    let values = all.iter().filter(|(_, schema)| !is_object(schema));
    lines.extend(values.map(|(name, schema)| page.value(name, schema)));
    lines.join("\n") + "\n"
}

/// The doc comment on one line.
pub(super) fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace("`None`", "`null`")
}

struct Page<'a> {
    /// The types that have a section. All others are rows under "Values".
    objects: Vec<&'a str>,
}

impl Page<'_> {
    fn route(&self, route: &Route) -> String {
        let request = match &route.input {
            Input::None => String::new(),
            Input::Query(schema) => format!("query {}", self.kind(schema)),
            Input::Body { schema, limit } if *limit == USUAL_LIMIT => {
                format!("body {}", self.kind(schema))
            }
            Input::Body { schema, limit } => {
                format!("body {}, up to {} MiB", self.kind(schema), limit >> 20)
            }
        };
        let stream = if route.is_stream { "stream of " } else { "" };
        row(&[
            &format!("`{} {}`", route.method, route.path),
            &request,
            &format!("{stream}{}", self.kind(&route.reply)),
            &route.purpose,
        ])
    }

    fn keys(&self, object: &Value, is_request: bool) -> Vec<String> {
        let mut lines = vec![if is_request {
            head(&["Key", "Type", "Default", "Meaning"])
        } else {
            head(&["Key", "Type", "Meaning"])
        }];
        for (key, schema) in in_order(object) {
            let name = format!("`{key}`");
            let (kind, meaning) = (self.kind(schema), description(schema));
            let default = &schema["default"];
            lines.push(match (is_request, is_required(object, key)) {
                (true, true) => row(&[&name, &kind, "required", &meaning]),
                (true, false) if is_nothing(default) => row(&[&name, &kind, "", &meaning]),
                (true, false) => row(&[&name, &kind, &code(default), &meaning]),
                (false, true) => row(&[&name, &kind, &meaning]),
                (false, false) => {
                    let kind = format!("{}, optional", kind.trim_end_matches(" or null"));
                    row(&[&name, &kind, &meaning])
                }
            });
        }
        lines
    }

    fn value(&self, name: &str, schema: &Value) -> String {
        let mut meaning = vec![description(schema)];
        if let Some(example) = schema["examples"].get(0) {
            meaning.push(format!("Example: {}.", code(example)));
        }
        for choice in choices(schema).unwrap_or_default() {
            let text = description(&choice);
            if !text.is_empty() {
                meaning.push(format!("{}: {text}", self.kind(&choice)));
            }
        }
        meaning.retain(|text| !text.is_empty());
        row(&[name, &self.kind(schema), &meaning.join("<br>")])
    }

    /// The type in words.
    fn kind(&self, schema: &Value) -> String {
        if let Some(name) = referred(schema) {
            let is_object = self.objects.contains(&name);
            let section = if is_object { name } else { "Values" };
            return format!("[{name}](#{})", section.to_lowercase());
        }
        if let Some(choices) = choices(schema) {
            let kinds: Vec<String> = choices.iter().map(|one| self.kind(one)).collect();
            return kinds.join(if kinds.len() == 2 { " or " } else { ", " });
        }
        if let Some(word) = schema.get("const") {
            return code(word);
        }
        match schema["type"].as_str().unwrap() {
            "string" if schema["format"] == "ip" => "IP address".to_owned(),
            "array" => format!("list of {}", self.kind(&schema["items"])),
            "object" if is_object(schema) => format!("`{}`", self.shape(schema)),
            "object" => format!("map of {}", self.kind(&schema["additionalProperties"])),
            plain => plain.to_owned(),
        }
    }

    /// An object without a name of its own, like `{"Tcp": {"port": integer}}`.
    fn shape(&self, schema: &Value) -> String {
        if !is_object(schema) {
            return self.kind(schema);
        }
        let keys = properties(schema).map(|(key, it)| format!("\"{key}\": {}", self.shape(it)));
        format!("{{{}}}", keys.collect::<Vec<_>>().join(", "))
    }
}

/// The required keys in the order of their fields, then the others by name. A schema only keeps the order of the former.
fn in_order(object: &Value) -> Vec<(&String, &Value)> {
    let required = object["required"].as_array().map_or(&[][..], Vec::as_slice);
    let position = |key: &String| required.iter().position(|name| name == key);
    let mut keys: Vec<_> = properties(object).collect();
    keys.sort_by_key(|(key, _)| position(key).unwrap_or(usize::MAX));
    keys
}

fn is_object(schema: &Value) -> bool {
    schema["properties"].is_object()
}

/// Whether a default goes without saying.
fn is_nothing(value: &Value) -> bool {
    match value.as_object() {
        Some(object) => object.values().all(is_nothing),
        None => [json!(null), json!(false), json!([])].contains(value),
    }
}

fn code(value: &Value) -> String {
    match value.as_str() {
        Some(text) => format!("`{text}`"),
        None => format!("`{value}`"),
    }
}

fn head(titles: &[&str]) -> String {
    format!("\n{}\n|{}", row(titles), "---|".repeat(titles.len()))
}

fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|it| it.replace('|', "\\|")).collect();
    format!("| {} |", cells.join(" | ")).replace("  ", " ")
}
