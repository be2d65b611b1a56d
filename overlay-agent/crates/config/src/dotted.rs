//! Accepts settings in the form in which messages and the manual name them, such as `outside.gateway: docker`.

use serde_yaml::{Mapping, Value};

use super::{
    locate::{Step, line_of},
    text::YamlMistake,
};

/// The keys of [`super::typed::File`] that have keys of their own.
const SECTIONS: [&str; 9] = [
    "cluster",
    "datapath",
    "dns",
    "docker",
    "encryption",
    "events",
    "metrics",
    "outside",
    "services",
];

fn is_dotted(key: &str) -> bool {
    key.split_once('.')
        .is_some_and(|(section, _)| SECTIONS.contains(&section))
}

/// The file with each such setting moved into its section. `None` if it has none, or is not YAML.
pub(super) fn expand(text: &str) -> Result<Option<String>, YamlMistake> {
    let may_have = text.lines().any(|line| is_dotted(line.trim_start()));
    let Some(Ok(Value::Mapping(top))) = may_have.then(|| serde_yaml::from_str(text)) else {
        return Ok(None);
    };
    let entries = top.into_iter();
    let (dotted, plain): (Vec<_>, Vec<_>) =
        entries.partition(|(key, _)| key.as_str().is_some_and(is_dotted));
    let mut file = Value::Mapping(plain.into_iter().collect());
    for (key, value) in dotted {
        let key = key.as_str().unwrap_or_default();
        insert(&mut file, key, value).ok_or_else(|| YamlMistake {
            line: line_of(text, &[Step::Key(key.to_owned())]).unwrap_or(1),
            what: "another line sets the same key; remove one of them",
        })?;
    }
    Ok(serde_yaml::to_string(&file).ok())
}

/// `None` if the key has a value already.
fn insert(mut place: &mut Value, key: &str, value: Value) -> Option<()> {
    /// Further dots are part of the last key, which is then unknown.
    const MAX_DEPTH: usize = 4;
    for part in key.splitn(MAX_DEPTH, '.') {
        if place.is_null() {
            *place = Mapping::new().into();
        }
        let section = place.as_mapping_mut()?;
        place = section.entry(part.into()).or_insert(Value::Null);
    }
    place.is_null().then(|| *place = value)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use overlay_model::{HostGateway, chain};

    use crate::Settings;

    fn parse(text: &str) -> Result<Settings, String> {
        let parsed = Settings::parse(text, Path::new("agent.yaml"), "/data", "/run");
        parsed.map_err(|error| chain(&error))
    }

    #[test]
    fn a_dotted_key_joins_its_section() {
        let text = "outside:\n  legacy_addresses: false\ndns:\noutside.gateway: docker\ndns.ttl: 7\ndatapath.limits.peers: 99\n";

        let settings = parse(text).unwrap();

        assert_eq!(settings.outside.legacy_addresses, Some(false));
        assert_eq!(settings.outside.gateway, Some(HostGateway::Docker));
        assert_eq!((settings.dns.ttl_s, settings.limits.peers), (7, 99));
    }

    #[test]
    fn errors_name_the_line_as_it_was_typed() {
        for (line, cause) in [
            ("outside.gatway: docker", "unknown field `gatway`"),
            ("outside.gateway: podman", "unknown variant"),
            ("datapath.port: 70000", "datapath.port"),
            ("dns.ttl: 3", "another line sets the same key"),
            ("nod: a", "unknown field `nod`"),
        ] {
            let text = format!("# A comment.\ndns: {{ttl: 5}}\n\ndocker.enabled: true\n{line}\n");

            let error = parse(&text).unwrap_err();

            assert!(error.contains(cause), "{error}");
            assert!(error.contains("line 5") || error.contains(":5"), "{error}");
        }
    }
}
