//! Human-readable output, one file per kind of object. JSON and templates work the same way for all of them.

mod audit;
mod backup;
mod check;
mod endpoint;
mod event;
mod explanation;
mod flow;
mod headline;
mod migration;
mod network;
mod node;
mod quantity;
mod service;
mod stats;
mod status;
mod swarm;
mod time;

use std::collections::BTreeMap;

pub(super) use audit::audit;
pub(super) use backup::{swarm_backed_up, swarm_restored};
pub(super) use check::{checks, findings, titled_checks};
pub(super) use event::event;
pub(super) use explanation::explanation;
pub(super) use flow::{stack_files, suggestions};
pub(super) use headline::headline;
pub(super) use migration::{migrated, migration_plan};
pub(super) use network::{networks, pruned};
pub(super) use node::{manager, nodes, state};
use overlay_model::SHORT_ID;
pub(super) use quantity::memory;
use serde::Serialize;
use serde_json::Value;
pub(super) use service::services;
pub(super) use stats::stats;
pub(super) use status::{short_status, status};
pub(super) use swarm::{
    gossip_keys, join_info, swarm_initialized, swarm_joined, swarm_relocated, unlock_key,
};
pub(super) use time::clock;

use super::format::{Format, Template, TemplateError, table};
use crate::plain::plain_lines;

#[derive(Debug, thiserror::Error)]
pub(super) enum OutputError {
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("BUG: could not serialise the reply as JSON")]
    Json(#[from] serde_json::Error),
}

/// An object that is one row of a list.
pub(super) trait Row: Serialize {
    const HEADERS: &'static [&'static str];

    /// The header of a column on a terminal, where scripts do not read it. `None` leaves the column out.
    fn on_terminal(header: &str) -> Option<&str> {
        Some(header)
    }

    fn cells(&self, in_full: bool) -> Vec<String>;

    /// What `--quiet` prints.
    fn handle(&self, in_full: bool) -> String;

    /// The fields that templates see in a list. Where Docker has the same list, this includes Docker's fields in
    /// Docker's format.
    fn fields(&self, _in_full: bool) -> Result<Value, serde_json::Error> {
        serde_json::to_value(self)
    }
}

fn short(id: &str, in_full: bool) -> String {
    if in_full {
        id.to_owned()
    } else {
        id.chars().take(SHORT_ID).collect()
    }
}

/// The object with added or overridden fields.
fn with_fields<const N: usize>(
    object: &impl Serialize,
    fields: [(&str, Value); N],
) -> Result<Value, serde_json::Error> {
    let mut value = serde_json::to_value(object)?;
    if let Value::Object(all) = &mut value {
        let fields = fields.into_iter();
        all.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    }
    Ok(value)
}

pub(super) fn rows<R: Row>(
    rows: &[R],
    format: &Format,
    in_full: bool,
) -> Result<String, OutputError> {
    let fields = || {
        let fields = rows.iter().map(|row| row.fields(in_full));
        fields.collect::<Result<Vec<Value>, _>>()
    };
    match format {
        Format::Table => Ok(aligned(rows, in_full)),
        Format::Json => json(rows),
        Format::Template(template) => lines(&fields()?, template),
        Format::TableOf(template) => columns(&fields()?, template),
    }
}

/// One name per line.
pub(super) fn names(names: &[String]) -> String {
    names.iter().map(|name| name.clone() + "\n").collect()
}

/// Rows under their headers.
pub(super) fn aligned<R: Row>(rows: &[R], in_full: bool) -> String {
    let cells = rows.iter().map(|row| row.cells(in_full));
    table(R::HEADERS.iter().copied(), cells)
}

/// The same with the columns [for a terminal](Row::on_terminal).
pub(super) fn for_terminal<R: Row>(rows: &[R], in_full: bool) -> String {
    let headers = || R::HEADERS.iter().map(|header| R::on_terminal(header));
    let cells = rows.iter().map(|row| {
        let cells = headers().zip(row.cells(in_full));
        cells
            .filter_map(|(header, cell)| header.and(Some(cell)))
            .collect()
    });
    table(headers().flatten(), cells)
}

/// A list: text made by `as_text`, one JSON array, or a line for each object.
pub(super) fn list<T: Serialize>(
    objects: &[T],
    format: &Format,
    as_text: impl FnOnce(&[T]) -> String,
) -> Result<String, OutputError> {
    match format {
        Format::Table => Ok(plain_lines(&as_text(objects))),
        Format::Json => json(objects),
        Format::Template(template) => lines(objects, template),
        Format::TableOf(template) => columns(objects, template),
    }
}

/// One name or ID per line.
pub(super) fn handles<R: Row>(rows: &[R], in_full: bool) -> String {
    rows.iter().map(|row| row.handle(in_full) + "\n").collect()
}

/// One document: text made by `as_text`, JSON, or one line by a template.
pub(super) fn document<D: Serialize>(
    document: &D,
    format: &Format,
    as_text: impl FnOnce(&D) -> String,
) -> Result<String, OutputError> {
    match format {
        Format::Table => Ok(plain_lines(&as_text(document))),
        Format::Json => json(document),
        Format::Template(template) => lines(std::slice::from_ref(document), template),
        Format::TableOf(template) => columns(std::slice::from_ref(document), template),
    }
}

fn json<T: Serialize + ?Sized>(value: &T) -> Result<String, OutputError> {
    Ok(serde_json::to_string_pretty(value)? + "\n")
}

/// A template's text for each object.
pub(super) fn lines<T: Serialize>(
    objects: &[T],
    template: &Template,
) -> Result<String, OutputError> {
    let mut text = String::new();
    for object in objects {
        text.push_str(&template.render(&serde_json::to_value(object)?)?);
        text.push('\n');
    }
    Ok(text)
}

fn columns<T: Serialize>(objects: &[T], template: &Template) -> Result<String, OutputError> {
    let mut rows = Vec::with_capacity(objects.len());
    for object in objects {
        let line = template.render(&serde_json::to_value(object)?)?;
        rows.push(line.split('\t').map(str::to_owned).collect());
    }
    Ok(table(template.headers(), rows))
}

/// One `Name: value` line.
fn fact(name: &str, value: &str) -> String {
    format!("{:<15} {value}\n", format!("{name}:"))
}

fn facts(facts: &[(&str, String)]) -> String {
    let lines = facts.iter().map(|(name, value)| fact(name, value));
    lines.collect()
}

/// Labels in one cell, as Docker writes them: `a=1,b=`.
fn pairs(labels: &BTreeMap<String, String>) -> String {
    let pairs = labels.iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<String>>().join(",")
}

/// Values of a cell, or `-`.
fn joined<T: ToString>(values: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = values.into_iter().map(|value| value.to_string()).collect();
    if texts.is_empty() {
        "-".to_owned()
    } else {
        texts.join(",")
    }
}
