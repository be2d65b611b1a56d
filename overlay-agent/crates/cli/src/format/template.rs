//! Go templates for `--format`, as in Docker. The gotmpl crate parses and executes them with our fields and functions.

use std::sync::Arc;

use gotmpl::parse::{ListNode, Node, Parser};
use serde_json::Value;

use super::{field, function, headers::headers, prepare::prepare};

/// Maximum template size, bytes.
const LONGEST: usize = 64 * 1024;

/// Maximum number of `range` iterations, over all loops.
const ROUNDS: u64 = 1_000_000;

/// A sentinel appended to the template for parsing; a command-line argument cannot contain it.
const END: char = '\0';

/// The engine's name for the template itself; `{{define}}` makes others.
const ITSELF: &str = "--format";

#[derive(Clone)]
pub(crate) struct Template {
    engine: Arc<gotmpl::Template>,
    headers: String,
}

#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("invalid format `{text}`: expected table, json or a template such as '{{{{.Name}}}}'")]
    NoAction { text: String },
    #[error("unclosed action `{{{{{text}`: expected }}}}")]
    NotClosed { text: String },
    #[error("the template exceeds the maximum size of {LONGEST} bytes")]
    TooLong,
    #[error("each {{{{if}}}}, {{{{range}}}} and {{{{with}}}} requires a matching {{{{end}}}}")]
    Unbalanced,
    #[error("unknown function `{name}`; available functions: {known}")]
    NoFunction { name: String, known: String },
    #[error("invalid template: {0}")]
    Engine(String),
    /// An unknown field or invalid function arguments.
    #[error("{0}")]
    Execution(String),
}

impl From<gotmpl::TemplateError> for TemplateError {
    fn from(error: gotmpl::TemplateError) -> Self {
        use gotmpl::TemplateError as Error;

        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others describe themselves"
        )]
        match error {
            Error::Exec(message) => Self::Execution(message),
            Error::Parse { col, message, .. } | Error::Lex { col, message, .. } => {
                Self::Engine(format!("{message}, before character {col}"))
            }
            error => Self::Engine(error.to_string()),
        }
    }
}

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Self, TemplateError> {
        if text.len() > LONGEST {
            return Err(TemplateError::TooLong);
        }
        let Some((_, last)) = text.rsplit_once("{{") else {
            let text = text.to_owned();
            return Err(TemplateError::NoAction { text });
        };
        if !last.contains("}}") {
            let text = last.to_owned();
            return Err(TemplateError::NotClosed { text });
        }
        let typed = format!("{text}{END}");
        let (mut tree, defined) = Parser::new(&typed, "{{", "}}").and_then(Parser::parse)?;
        if !take_end(&mut tree) {
            return Err(TemplateError::Unbalanced);
        }
        let mut engine = gotmpl::Template::new(ITSELF)
            .max_range_iters(ROUNDS)
            .func(field::NAME, field::field)
            .func(function::TEXT, |values| Ok(function::text(values)));
        for (name, function) in function::DOCKER_FUNCTIONS {
            engine = engine.func(name, function);
        }
        for mut other in defined {
            prepare(&mut other.body)?;
            engine = engine.add_parse_tree(&other.name, other.body);
        }
        let headers = headers(&tree);
        prepare(&mut tree)?;
        let engine = Arc::new(engine.add_parse_tree(ITSELF, tree));
        Ok(Self { engine, headers })
    }

    /// The text for one object.
    pub(crate) fn render(&self, object: &Value) -> Result<String, TemplateError> {
        let object = gotmpl::to_value(object)?;
        Ok(self.engine.execute_template_to_string(ITSELF, &object)?)
    }

    /// Column headers: the fields' names in capitals.
    pub(crate) fn headers(&self) -> Vec<String> {
        self.headers.split('\t').map(str::to_owned).collect()
    }
}

/// Removes [`END`]. It is not at the end of the outermost list if an `{{end}}` is missing or surplus, which gotmpl does
/// not report.
fn take_end(tree: &mut ListNode) -> bool {
    if let Some(Node::Text(last)) = tree.nodes.last_mut()
        && let Some(typed) = last.text.strip_suffix(END)
    {
        last.text = typed.into();
        true
    } else {
        false
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn object() -> Value {
        json!({
            "name": "web",
            "host_ifindex": 7,
            "ipv4": "10.1.0.2/24",
            "ipv6": null,
            "subnets": ["10.1.0.0/24", "fd00::/64"],
            "namespace": {"inode": 42},
            "peers": [{"name": "b"}, {"name": "c"}],
            "labels": {"tier": "db", "com.example.a-b": "1"},
            "up": true,
        })
    }

    fn render(text: &str) -> Result<String, TemplateError> {
        Template::parse(text)?.render(&object())
    }

    #[test]
    fn fields_are_found_however_they_are_spelt() {
        for (template, text) in [
            ("{{.Name}}", "web"),
            ("{{ .name }}", "web"),
            ("{{.HostIfindex}} {{.host_ifindex}}", "7 7"),
            ("{{.IPv4}}", "10.1.0.2/24"),
            ("<{{.IPv6}}>", "<>"),
            ("{{.Namespace.Inode}}", "42"),
            ("{{.Subnets}}", "[10.1.0.0/24 fd00::/64]"),
            ("{{.Peers}}", r#"[{"name":"b"},{"name":"c"}]"#),
            ("{{json .Name}}", r#""web""#),
            ("{{json .Namespace}}", r#"{"inode":42}"#),
            ("{{json .IPv6}}", "null"),
            (r"{{.Name}}\t{{.Host_Ifindex}}\n.", "web\t7\n."),
        ] {
            assert_eq!(render(template).as_deref(), Ok(text), "{template}");
        }
        assert_eq!(render("{{json .}}"), Ok(object().to_string()));
        assert_eq!(render("{{.}}"), Ok(object().to_string()));
    }

    #[test]
    fn templates_written_for_docker_work() {
        for (template, text) in [
            ("{{range .Peers}}{{.Name}} {{end}}", "b c "),
            (
                "{{range $i, $p := .Peers}}{{$i}}={{$p.Name}};{{end}}",
                "0=b;1=c;",
            ),
            (
                "{{range $k, $v := .Labels}}{{$k}}={{$v}} {{end}}",
                "com.example.a-b=1 tier=db ",
            ),
            ("{{range .IPv6}}x{{else}}none{{end}}", "none"),
            ("{{(index .Peers 1).Name}}", "c"),
            (r#"{{index .Labels "com.example.a-b"}}"#, "1"),
            (r#"<{{index .Labels "nothing"}}>"#, "<>"),
            ("{{len .Peers}}", "2"),
            ("{{if .Up}}up{{else}}down{{end}}", "up"),
            ("{{if and .Up (not .IPv6)}}yes{{end}}", "yes"),
            (
                r#"{{if eq .Name "db"}}a{{else if gt .HostIfindex 5}}b{{end}}"#,
                "b",
            ),
            ("{{with .Namespace}}{{.Inode}} {{$.Name}}{{end}}", "42 web"),
            ("{{with .IPv6}}x{{else}}none{{end}}", "none"),
            ("{{$name := .Name}}{{$name}}", "web"),
            ("{{$n := .Namespace}}{{$n.inode}}", "42"),
            (r#"{{join .Subnets ", "}}"#, "10.1.0.0/24, fd00::/64"),
            ("{{.Name | upper | lower | title}}", "Web"),
            (r#"{{index (split .IPv4 "/") 0}}"#, "10.1.0.2"),
            ("{{truncate .Name 2}}{{pad .Name 1 2}}.", "we web  ."),
            ("{{println .Name}}", "web\n"),
            (r#"{{printf "%s-%03d" .Name .HostIfindex}}"#, "web-007"),
            (r#"{{.Name}}{{"\t"}}{{.Up}}"#, "web\ttrue"),
            (
                "{{.Labels | json}}",
                r#"{"com.example.a-b":"1","tier":"db"}"#,
            ),
            ("a {{- /* nothing */ -}} b", "ab"),
            (
                r#"{{define "p"}}<{{.Name}}>{{end}}{{range .Peers}}{{template "p" .}}{{end}}"#,
                "<b><c>",
            ),
            (r#"{{.Labels "tier"}}"#, "db"),
            ("{{.Name}}{", "web{"),
        ] {
            assert_eq!(render(template).as_deref(), Ok(text), "{template}");
        }
    }

    #[test]
    fn the_rest_is_refused_with_a_remedy() {
        let known = ".HostIfindex .Ipv4 .Ipv6 .Labels .Name .Namespace .Peers .Subnets .Up";
        for (template, message) in [
            (
                "xml",
                "invalid format `xml`: expected table, json or a template such as '{{.Name}}'",
            ),
            ("{{.Name", "unclosed action `{{.Name`: expected }}"),
            (
                "{{range .Peers}}x",
                "each {{if}}, {{range}} and {{with}} requires a matching {{end}}",
            ),
            (
                "{{.Name}}{{end}}x",
                "each {{if}}, {{range}} and {{with}} requires a matching {{end}}",
            ),
            (
                "{{}}",
                "invalid template: empty command, before character 5",
            ),
            (
                "{{.Label}}",
                &format!("unknown field `.Label`; available fields: {known}"),
            ),
            (
                "{{$.Namespace.Label}}",
                "unknown field `.Label`; available fields: .Inode",
            ),
            (
                "{{.Name.First}}",
                "unknown field `.First`; available fields: none (the value is not an object)",
            ),
            (
                "{{range 999999999}}{{end}}",
                "invalid template: range iteration budget exhausted",
            ),
            (
                "{{shout .Name}}",
                "unknown function `shout`; available functions: json, join, lower, pad, split, title, truncate, \
                 upper, and, call, eq, ge, gt, html, index, js, le, len, lt, ne, not, or, print, printf, println, \
                 slice, urlquery",
            ),
            (
                "{{join .Name}}",
                "invalid function arguments; usage: {{join .Subnets \", \"}}",
            ),
        ] {
            assert_eq!(render(template).unwrap_err().to_string(), message);
        }
        let long = "{{.Name}}".repeat(LONGEST);
        assert_eq!(render(&long), Err(TemplateError::TooLong));
    }

    #[test]
    fn headers_are_the_fields_in_capitals() {
        for (template, headers) in [
            (
                r"{{.ID}}\t{{.HostInterface}}\t{{.host_ifindex}}\t{{json .}}",
                &["ID", "HOST INTERFACE", "HOST IFINDEX", "JSON"][..],
            ),
            (r#"{{.ID}}{{"\t"}}{{upper .Spec.Name}}"#, &["ID", "NAME"]),
            (
                r"{{if .Up}}{{.IPv4}}{{end}}\t{{$x := 1}}{{len .Peers}}",
                &["IPV4", "PEERS"],
            ),
        ] {
            let template = Template::parse(template).unwrap();
            assert_eq!(template.headers(), headers);
        }
    }

    /// Actions, and pieces of them.
    fn piece() -> impl Strategy<Value = &'static str> {
        proptest::sample::select(vec![
            "{{",
            "}}",
            "{{- ",
            " -}}",
            "{{end}}",
            "{{else}}",
            "{{if ",
            "{{range ",
            "{{with ",
            "{{define \"a\"}}",
            "{{template \"a\" .}}",
            "{{break}}",
            ".",
            ".Name",
            ".Peers",
            ".Labels.tier",
            "$",
            "$x",
            " := ",
            " = ",
            ", ",
            " | ",
            "(",
            ")",
            "\"a\"",
            "`",
            "'",
            "0",
            "1e9",
            "-1",
            "nil",
            "true",
            "/*",
            "*/",
            "\\t",
            "é",
            "\n",
            "json ",
            "join ",
            "split ",
            "pad ",
            "truncate ",
            "title ",
            "index ",
            "slice ",
            "len ",
            "eq ",
            "and ",
            "printf ",
            "print ",
            "call ",
        ])
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn no_text_panics(text in "[{}.a-z \\\\]{0,20}") {
            let rendered = render(&text);
            drop(rendered);
        }

        #[test]
        fn no_mixture_of_actions_panics(pieces in prop::collection::vec(piece(), 0..16)) {
            let rendered = render(&pieces.concat());
            drop(rendered);
        }
    }
}
