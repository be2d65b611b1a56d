//! Deserialises a file, and reports its unknown keys and the first value of a wrong type.

use std::iter::once;

use serde::{
    Deserialize as _, Deserializer,
    de::{
        Error as _, IntoDeserializer, Visitor,
        value::{Error, MapDeserializer, SeqDeserializer},
    },
};
use serde_path_to_error::Segment;

use super::{
    locate::{Path, Step, key_of, line_of},
    typed,
};

/// Maximum number of errors reported.
pub(super) const MOST: usize = 100;

/// Finding a key's line takes a pass over the file. No further keys are reported after this many bytes.
const MAX_READ: usize = 4 << 20;

/// An unknown key, or a value of the wrong type.
#[derive(Debug)]
pub(super) struct Fault {
    /// The line, counted from 1.
    pub(super) line: Option<usize>,
    /// The key and what is wrong.
    pub(super) text: String,
}

/// Reads a file, or its [expanded](super::dotted) form if it has one. A value of a wrong type or a missing key ends the
/// reading: it is the last fault, and there is no file.
pub(super) fn read(text: &str, expanded: Option<&str>) -> (Option<typed::File>, Vec<Fault>) {
    let mut faults = Vec::new();
    let mut note = |key: serde_ignored::Path<'_>| {
        if faults.len() < MOST && faults.len() * text.len() < MAX_READ {
            faults.push(unknown_key(&key, text));
        }
    };
    let yaml = serde_yaml::Deserializer::from_str(expanded.unwrap_or(text));
    let noting = serde_ignored::Deserializer::new(yaml, &mut note);
    match serde_path_to_error::deserialize::<_, Option<typed::File>>(noting) {
        Ok(file) => (Some(file.unwrap_or_default()), faults),
        Err(error) => {
            faults.push(wrong_value(&error, text));
            (None, faults)
        }
    }
}

fn wrong_value(error: &serde_path_to_error::Error<serde_yaml::Error>, text: &str) -> Fault {
    let steps = error.path().iter().filter_map(|segment| match segment {
        Segment::Map { key } => Some(Step::Key(key.clone())),
        Segment::Seq { index } => Some(Step::Item(*index)),
        Segment::Enum { .. } | Segment::Unknown => None,
    });
    // The parser's own line may be one of the expanded form.
    let message = error.inner().to_string();
    let parts = message.rsplit_once(" at line ");
    Fault {
        line: line_of(text, &steps.collect::<Path>()),
        text: parts.map_or(&*message, |(what, _)| what).to_owned(),
    }
}

fn unknown_key(key: &serde_ignored::Path<'_>, text: &str) -> Fault {
    let path = steps(key);
    let refused = typed::File::deserialize(OnlyKey(&path)).err();
    let what = refused.map(|error| error.to_string()).unwrap_or_default();
    Fault {
        line: line_of(text, &path),
        text: match key_of(&path[..path.len().saturating_sub(1)]).as_str() {
            "" => what,
            section => format!("{section}: {what}"),
        },
    }
}

fn steps(path: &serde_ignored::Path<'_>) -> Path {
    use serde_ignored::Path::{Map, NewtypeStruct, NewtypeVariant, Root, Seq, Some};
    match path {
        Root => Path::new(),
        Seq { parent, index } => [steps(parent), vec![Step::Item(*index)]].concat(),
        Map { parent, key } => [steps(parent), vec![Step::Key(key.clone())]].concat(),
        Some { parent } | NewtypeStruct { parent } | NewtypeVariant { parent } => steps(parent),
    }
}

/// A file that has only this unknown key. Its error lists the valid keys, which serde tells only to a deserializer.
struct OnlyKey<'a>(&'a [Step]);

impl<'de> Deserializer<'de> for OnlyKey<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            [Step::Key(key), rest @ ..] => {
                visitor.visit_map(MapDeserializer::new(once((key.as_str(), Self(rest)))))
            }
            [Step::Item(_), rest @ ..] => visitor.visit_seq(SeqDeserializer::new(once(Self(rest)))),
            [] => visitor.visit_unit(),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            [Step::Key(key)] => Err(Error::unknown_field(key, fields)),
            _ => self.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl IntoDeserializer<'_> for OnlyKey<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
