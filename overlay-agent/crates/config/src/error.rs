//! Errors of loading a configuration.

use std::{io, path::PathBuf};

use overlay_files::TextError;

use super::Problem;

/// A configuration that could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("could not read configuration file {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: TextError,
    },
    #[error("could not parse {}", path.display())]
    Syntax {
        path: PathBuf,
        #[source]
        source: serde_yaml::Error,
    },
    /// A common YAML mistake, with its own explanation.
    #[error("{}, line {line}: {what}", path.display())]
    YamlMistake {
        path: PathBuf,
        /// Counted from 1, as in the other variants.
        line: usize,
        what: &'static str,
    },
    /// An unknown or missing key, or a value of the wrong type.
    #[error("{}{}: {text}", path.display(), at(*line))]
    Entry {
        path: PathBuf,
        line: Option<usize>,
        text: String,
    },
    #[error("could not get the host name (set `node:` in the configuration file instead)")]
    HostName {
        #[source]
        source: nix::Error,
    },
    #[error("{}{}: {key}", path.display(), at(*line))]
    Invalid {
        path: PathBuf,
        /// `None` if the file does not have the key.
        line: Option<usize>,
        /// The key, like `cluster.networks[blue].vni`.
        key: String,
        #[source]
        source: Box<Problem>,
    },
    #[error("could not read {} (set in cluster.nodes[{node}].endpoints_from)", path.display())]
    ReadEndpoints {
        node: String,
        path: PathBuf,
        #[source]
        source: TextError,
    },
    #[error("{}, line {line}", path.display())]
    InvalidLine {
        path: PathBuf,
        line: usize,
        #[source]
        source: Box<Problem>,
    },
    #[error("could not resolve the absolute path of {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl SettingsError {
    /// The line of the configuration, for sorting.
    pub(super) fn line(&self) -> Option<usize> {
        if let Self::Entry { line, .. } | Self::Invalid { line, .. } = self {
            *line
        } else {
            None
        }
    }
}

fn at(line: Option<usize>) -> String {
    line.map_or_else(String::new, |line| format!(", line {line}"))
}
