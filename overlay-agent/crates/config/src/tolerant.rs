//! Deserialises a file and continues after errors: each invalid entry is skipped, and the file is read again.

use std::{cell::RefCell, collections::BTreeSet, fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, IgnoredAny, IntoDeserializer as _, MapAccess, SeqAccess, Visitor},
};

use super::{
    locate::{Path, Step, line_of},
    typed,
};

/// Maximum number of errors reported.
pub(super) const MOST: usize = 100;

/// Bytes after which a file is not read once more to find further errors.
const MAX_READ: usize = 4 << 20;

/// An unknown key, or a value of the wrong type.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Fault {
    /// The line, counted from 1.
    pub(super) line: Option<usize>,
    /// The key and what is wrong.
    pub(super) text: String,
}

/// What can be read of a file.
#[derive(Debug, Default)]
pub(super) struct Readable {
    pub(super) file: typed::File,
    pub(super) faults: Vec<Fault>,
    /// The entries that were left out.
    pub(super) left_out: BTreeSet<Path>,
}

/// Reads a file, or its [expanded](super::dotted) form if it has one. If it is not YAML, there is only this error.
pub(super) fn read(typed: &str, expanded: Option<&str>) -> Readable {
    let text = expanded.unwrap_or(typed);
    let mut readable = Readable::default();
    while readable.faults.len() < MOST && readable.faults.len() * text.len() < MAX_READ {
        let notes = Notes {
            left_out: &readable.left_out,
            failed: RefCell::default(),
        };
        let walk = Walk {
            inner: serde_yaml::Deserializer::from_str(text),
            path: Path::new(),
            notes: &notes,
        };
        let error = match Option::<typed::File>::deserialize(walk) {
            Ok(file) => {
                readable.file = file.unwrap_or_default();
                break;
            }
            Err(error) => error,
        };
        let failed = notes.failed.into_inner();
        let is_known = |failed: &Path| lacks_what_was_left_out(&error, failed, &readable.left_out);
        if !failed.as_ref().is_some_and(is_known) {
            let mut fault = fault(&error, failed.as_ref(), text);
            if expanded.is_some() {
                fault.line = failed.as_ref().and_then(|path| line_of(typed, path));
            }
            readable.faults.push(fault);
        }
        let goes_on = failed.is_some_and(|failed| readable.left_out.insert(failed));
        if !goes_on {
            break;
        }
    }
    readable
}

/// Whether an entry only lacks a key because of an error in that key.
fn lacks_what_was_left_out(
    error: &serde_yaml::Error,
    failed: &Path,
    left_out: &BTreeSet<Path>,
) -> bool {
    let text = error.to_string();
    let inside = left_out
        .iter()
        .filter(|path| path.len() == failed.len() + 1 && path.starts_with(failed));
    inside
        .filter_map(|path| path.last())
        .any(|step| match step {
            Step::Key(key) => text.contains(&format!("missing field `{key}`")),
            Step::Item(_) => false,
        })
}

fn fault(error: &serde_yaml::Error, failed: Option<&Path>, file: &str) -> Fault {
    let text = error.to_string();
    let Some(location) = error.location() else {
        let line = failed.and_then(|path| line_of(file, path));
        return Fault { line, text };
    };
    let (line, column) = (location.line(), location.column());
    let suffix = format!(" at line {line} column {column}");
    // The parser gives an unknown key the line of the first one beside it.
    let exact = text
        .contains("unknown field")
        .then(|| line_of(file, failed?));
    Fault {
        line: exact.flatten().or(Some(line)),
        text: text.replace(&suffix, ""),
    }
}

struct Notes<'a> {
    left_out: &'a BTreeSet<Path>,
    /// The innermost entry that could not be read.
    failed: RefCell<Option<Path>>,
}

impl Notes<'_> {
    fn note<T, E>(&self, read: Result<T, E>, path: &Path) -> Result<T, E> {
        read.inspect_err(|_| {
            self.failed.borrow_mut().get_or_insert_with(|| path.clone());
        })
    }
}

/// A deserializer, visitor, or access to the parts of a value at `path`.
struct Walk<'a, T> {
    inner: T,
    path: Path,
    notes: &'a Notes<'a>,
}

impl<'a, T> Walk<'a, T> {
    fn with<U>(&self, inner: U) -> Walk<'a, U> {
        Walk {
            inner,
            path: self.path.clone(),
            notes: self.notes,
        }
    }
}

macro_rules! forward {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method(visitor)
        }
    )*};
}

macro_rules! descend {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            let visitor = self.with(visitor);
            self.inner.$method($($argument,)* visitor)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Walk<'_, D> {
    type Error = D::Error;

    forward! {
        deserialize_any deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8
        deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f32 deserialize_f64 deserialize_char deserialize_str
        deserialize_string deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_identifier
        deserialize_ignored_any
    }

    descend! {
        deserialize_option() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_newtype_struct(name: &'static str) deserialize_unit_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_enum(name, variants, visitor)
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Walk<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        let value = self.with(value);
        self.inner.visit_some(value)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        let value = self.with(value);
        self.inner.visit_newtype_struct(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        let items = self.with(items);
        self.inner.visit_seq(Items { items, next: 0 })
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        let entries = self.with(entries);
        self.inner.visit_map(Entries {
            entries,
            present: Path::new(),
        })
    }
}

struct Items<'a, A> {
    items: Walk<'a, A>,
    next: usize,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Items<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        loop {
            let mut path = self.items.path.clone();
            path.push(Step::Item(self.next));
            self.next += 1;
            if self.items.notes.left_out.contains(&path) {
                if self.items.inner.next_element::<IgnoredAny>()?.is_none() {
                    return Ok(None);
                }
                continue;
            }
            let seed = Seed {
                inner: seed,
                path: path.clone(),
                notes: self.items.notes,
                value: PhantomData,
            };
            let item = self.items.inner.next_element_seed(seed);
            return self.items.notes.note(item, &path);
        }
    }
}

struct Entries<'a, A> {
    entries: Walk<'a, A>,
    /// The path of the entry whose key was read last.
    present: Path,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Entries<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        while let Some(key) = self.entries.inner.next_key::<String>()? {
            self.present.clone_from(&self.entries.path);
            self.present.push(Step::Key(key.clone()));
            if self.entries.notes.left_out.contains(&self.present) {
                self.entries.inner.next_value::<IgnoredAny>()?;
                continue;
            }
            let key = seed.deserialize(key.into_deserializer());
            return self.entries.notes.note(key, &self.present).map(Some);
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let seed = Seed {
            inner: seed,
            path: self.present.clone(),
            notes: self.entries.notes,
            value: PhantomData,
        };
        let value = self.entries.inner.next_value_seed(seed);
        self.entries.notes.note(value, &self.present)
    }
}

struct Seed<'a, 'de, S> {
    inner: S,
    path: Path,
    notes: &'a Notes<'a>,
    value: PhantomData<&'de ()>,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Seed<'_, 'de, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        let Self { path, notes, .. } = self;
        self.inner.deserialize(Walk { inner, path, notes })
    }
}
