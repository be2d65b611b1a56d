//! Output formats: tables, JSON and templates.

mod field;
mod function;
mod headers;
mod prepare;
mod table;
mod template;

pub(super) use field::DOCKER_FIELDS;
pub(super) use table::table;
pub(super) use template::{Template, TemplateError};

/// What `--format` asks for.
#[derive(Clone)]
pub(super) enum Format {
    /// Aligned columns.
    Table,
    /// One JSON document.
    Json,
    /// A line for each object.
    Template(Template),
    /// Aligned columns defined by a template.
    TableOf(Template),
}

impl Format {
    /// Reads `table`, `json`, `TEMPLATE` or `table TEMPLATE`.
    pub(super) fn parse(text: &str) -> Result<Self, TemplateError> {
        match text.trim() {
            "table" => return Ok(Self::Table),
            "json" => return Ok(Self::Json),
            _ => {}
        }
        match text.strip_prefix("table ") {
            Some(template) => Template::parse(template).map(Self::TableOf),
            None => Template::parse(text).map(Self::Template),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_templates_are_distinguished() {
        assert!(matches!(Format::parse("table"), Ok(Format::Table)));
        assert!(matches!(Format::parse("json"), Ok(Format::Json)));
        assert!(matches!(Format::parse("{{.ID}}"), Ok(Format::Template(_))));
        let Ok(Format::TableOf(columns)) = Format::parse(r"table {{.ID}}\t{{.Name}}") else {
            panic!("no columns");
        };
        assert_eq!(columns.headers(), ["ID", "NAME"]);
        assert!(Format::parse("yaml").is_err());
    }
}
