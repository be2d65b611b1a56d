//! dockerd's `default-network-opts`. It adds them to a network when that first comes to its node, and its API does not tell them
//! before. So they are read where dockerd has read them.

use std::{collections::BTreeMap, io, path::Path};

use serde::Deserialize;

use crate::files::read_on_host;

const CONFIG: &str = "/etc/docker/daemon.json";

/// Options by the name of their driver.
#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize)]
pub struct NetworkDefaults {
    #[serde(default, rename = "default-network-opts")]
    options: Option<BTreeMap<String, BTreeMap<String, String>>>,
}

impl NetworkDefaults {
    /// Those of the dockerd that has this API socket.
    pub(crate) fn read(socket: &Path) -> io::Result<Self> {
        let pid = text(&socket.with_file_name("docker.pid"))?;
        let command = match pid.trim().parse::<u32>() {
            Ok(pid) => text(format!("/proc/{pid}/cmdline").as_ref())?,
            Err(_) => String::new(),
        };
        let arguments: Vec<&str> = command.split('\0').collect();
        let path = values(&arguments, "--config-file").last().unwrap_or(CONFIG);
        let read = text(path.as_ref()).and_then(|config| Self::parse(&arguments, &config));
        read.map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
    }

    /// `config` is the text of `daemon.json`.
    pub fn parse(arguments: &[&str], config: &str) -> io::Result<Self> {
        let mut defaults = match config.trim_start_matches('\u{feff}').trim() {
            "" => Self::default(),
            config => serde_json::from_str(config)?,
        };
        for value in values(arguments, "--default-network-opt") {
            if let [driver, name, value] = value.splitn(3, '=').collect::<Vec<_>>()[..] {
                let drivers = defaults.options.get_or_insert_default();
                let options = drivers.entry(driver.to_owned()).or_default();
                options.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(defaults)
    }

    pub fn get(&self, driver: &str, option: &str) -> Option<&String> {
        self.options.as_ref()?.get(driver)?.get(option)
    }
}

/// A file that does not exist is empty.
fn text(path: &Path) -> io::Result<String> {
    match read_on_host(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error),
    }
}

fn values<'a>(arguments: &[&'a str], flag: &str) -> impl Iterator<Item = &'a str> {
    arguments
        .iter()
        .enumerate()
        .filter_map(move |(at, it)| match it.strip_prefix(flag)? {
            "" => arguments.get(at + 1).copied(),
            rest => rest.strip_prefix('='),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_come_from_the_file_and_from_both_forms_of_the_flag() {
        let config = r#"{"debug": true, "default-network-opts": {"overlay": {"encrypted": ""}}}"#;
        let arguments = [
            "dockerd",
            "--default-network-opt=ours:latest=encrypted=true",
            "--default-network-opt",
            "bridge=name=a=b",
        ];

        let defaults = NetworkDefaults::parse(&arguments, config).unwrap();

        let get = |driver, option| defaults.get(driver, option).map(String::as_str);
        assert_eq!(get("overlay", "encrypted"), Some(""));
        assert_eq!(get("ours:latest", "encrypted"), Some("true"));
        assert_eq!(get("bridge", "name"), Some("a=b"));
        assert_eq!(get("bridge", "encrypted"), None);
    }

    #[test]
    fn an_empty_file_has_no_defaults_and_a_broken_one_is_an_error() {
        for config in ["", "\u{feff}{}\n", r#"{"default-network-opts": null}"#] {
            let defaults = NetworkDefaults::parse(&[], config).unwrap();

            assert_eq!(defaults, NetworkDefaults::default(), "{config}");
        }
        assert!(NetworkDefaults::parse(&[], "{").is_err());
    }
}
