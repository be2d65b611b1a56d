//! The page of configuration keys is generated from the comments of the keys, and its examples are valid.

use std::{collections::BTreeSet, fs, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, Visitor, value::Error},
};

use crate::{Settings, typed};

const PAGE: &str = include_str!("../../../../../docs/reference/configuration.md");

/// The file that packages install.
const PACKAGED: &str = include_str!("../../../../package/agent.yaml");

/// The contents of the page's code blocks in one language.
fn blocks(language: &str) -> Vec<&'static str> {
    let fence = format!("```{language}\n");
    let rests = PAGE.split(fence.as_str()).skip(1);
    rests
        .map(|rest| rest.split("```").next().unwrap_or_default())
        .collect()
}

#[test]
fn every_example_is_a_configuration() {
    let examples = blocks("yaml");
    assert!(examples.len() >= 2);
    for example in examples {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("k.endpoints"), blocks("text")[0]).unwrap();
        let path = directory.path().join("agent.yaml");
        fs::write(&path, example).unwrap();

        let settings = Settings::load(Some(&path), "/var/lib/overlay", "/run/overlay");

        assert_eq!(
            settings
                .map_err(|error| super::message_of(&error))
                .unwrap()
                .node,
            "a"
        );
    }
}

/// All keys, with their parents.
fn keys() -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for (prefix, names) in [
        ("", fields::<typed::File>()),
        ("datapath.", fields::<typed::Datapath>()),
        ("datapath.limits.", fields::<typed::Limits>()),
        ("dns.", fields::<typed::Dns>()),
        ("docker.", fields::<typed::Docker>()),
        ("encryption.", fields::<typed::Encryption>()),
        ("events.", fields::<typed::Events>()),
        ("metrics.", fields::<typed::Metrics>()),
        ("outside.", fields::<typed::Outside>()),
        ("services.", fields::<typed::Services>()),
        ("services.timeouts.", fields::<typed::Timeouts>()),
        ("cluster.", fields::<typed::Cluster>()),
        ("cluster.nodes[].", fields::<typed::Node>()),
        ("cluster.nodes[].endpoints[].", fields::<typed::Endpoint>()),
        ("cluster.networks[].", fields::<typed::Network>()),
    ] {
        keys.extend(names.iter().map(|name| format!("{prefix}{name}")));
    }
    keys
}

/// The title of each table, with the types that it has and the keys under which they stand.
const TABLES: [(&str, &[(&str, &str)]); 10] = [
    ("Sections and this host", &[("File", "")]),
    (
        "The data plane",
        &[("Datapath", "datapath."), ("Limits", "datapath.limits.")],
    ),
    ("Events", &[("Events", "events.")]),
    ("Docker", &[("Docker", "docker.")]),
    ("Metrics", &[("Metrics", "metrics.")]),
    ("Egress", &[("Outside", "outside.")]),
    ("Encryption", &[("Encryption", "encryption.")]),
    ("DNS", &[("Dns", "dns.")]),
    (
        "Services",
        &[
            ("Services", "services."),
            ("Timeouts", "services.timeouts."),
        ],
    ),
    (
        "The cluster",
        &[
            ("Cluster", "cluster."),
            ("Node", "cluster.nodes[]."),
            ("Endpoint", "cluster.nodes[].endpoints[]."),
            ("Network", "cluster.networks[]."),
        ],
    ),
];

/// A row for each field of a type, from its comment.
fn rows(name: &str, prefix: &str) -> Vec<String> {
    let source = include_str!("../typed.rs");
    let (_, rest) = source.split_once(&format!("struct {name} {{\n")).unwrap();
    let (mut rows, mut comment) = (Vec::new(), Vec::new());
    for line in rest.lines().take_while(|line| *line != "}").map(str::trim) {
        comment.extend(line.strip_prefix("/// "));
        if let Some((key, _)) = line
            .strip_prefix("pub(super) ")
            .and_then(|it| it.split_once(':'))
        {
            let text = std::mem::take(&mut comment).join(" ");
            let (meaning, default) = text.split_once(" Default: ").unwrap_or((&text, ""));
            assert!(!meaning.is_empty(), "{prefix}{key} has no comment");
            rows.push(format!("| `{prefix}{key}` | {default} | {meaning} |\n"));
        }
    }
    rows
}

#[test]
fn the_reference_is_what_the_comments_give() {
    let table = |(title, types): (&str, &[(&str, &str)])| {
        let rows = types.iter().flat_map(|(name, prefix)| rows(name, prefix));
        let rows: String = rows.collect();
        format!("\n### {title}\n\n| key | default | meaning |\n|---|---|---|\n{rows}")
    };

    overlay_files::manual::compare("configuration.md", &TABLES.map(table).concat()).unwrap();
}

#[test]
fn the_page_has_every_key_and_no_other() {
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| `"));
    let documented: BTreeSet<String> = rows
        .filter_map(|row| Some(row.split_once('`')?.0.to_owned()))
        .collect();

    assert_eq!(documented, keys());
}

/// The keys of the packaged file, without their `#`.
fn uncommented() -> Vec<&'static str> {
    // Comments have one space after their #.
    let is_text = |line: &str| {
        line.strip_prefix(' ')
            .is_some_and(|rest| !rest.starts_with(' '))
    };
    let lines = PACKAGED.lines().filter_map(|line| line.strip_prefix('#'));
    lines.filter(|line| !is_text(line)).collect()
}

#[test]
fn every_key_of_the_packaged_file_works_when_it_is_uncommented_alone() {
    let mut with_parents = Vec::new();
    for line in uncommented() {
        let depth = (line.len() - line.trim_start().len()) / 2;
        with_parents.truncate(depth);
        with_parents.push(line);
        let text = with_parents.join("\n");

        let refusal = super::parse(&text).err();

        assert_eq!(refusal.map(|it| super::message_of(&it)), None, "{text}");
    }
}

#[test]
fn the_packaged_file_shows_every_key_with_its_default() {
    let lines = uncommented();
    let defaults: Vec<&str> = lines
        .iter()
        .copied()
        .filter(|line| !line.contains("# example:"))
        .collect();

    assert_eq!(super::parse(PACKAGED).unwrap(), super::parse("").unwrap());
    assert_eq!(
        super::parse(&defaults.join("\n")).unwrap(),
        super::parse("").unwrap()
    );
    let shown = serde_yaml::from_str(&lines.join("\n")).unwrap();
    let mut names = BTreeSet::new();
    collect(&shown, "", &mut names);
    // Nodes and networks have no defaults.
    let mut expected = keys();
    expected.retain(|key| !key.starts_with("cluster.n"));
    assert_eq!(names, expected);
}

fn collect(value: &serde_yaml::Value, prefix: &str, names: &mut BTreeSet<String>) {
    for (key, value) in value.as_mapping().into_iter().flatten() {
        let name = format!("{prefix}{}", key.as_str().unwrap());
        collect(value, &format!("{name}."), names);
        names.insert(name);
    }
}

/// The keys of a struct, as it requests them from a deserializer.
fn fields<T: for<'de> Deserialize<'de>>() -> Vec<String> {
    let refused = T::deserialize(RequestedFields(PhantomData)).err();
    let listed = refused.map_or_else(String::new, |error| error.to_string());
    listed.split(' ').map(str::to_owned).collect()
}

/// A deserializer without data, whose error lists the requested keys.
struct RequestedFields<'de>(PhantomData<&'de ()>);

impl<'de> Deserializer<'de> for RequestedFields<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("not a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, Error> {
        Err(Error::custom(fields.join(" ")))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
