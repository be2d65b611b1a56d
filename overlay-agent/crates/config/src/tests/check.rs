//! Every error of a file at once.

use std::{fs, path::Path};

use super::{Settings, message_of};

const WRONG: &str = "node: a
datapath: {prot: 4789, port: 99999}
cluster:
  mode: static
  nodes:
    - {name: a, address: 192.0.2.1, blocks: {blue: [10.1.0.0/25], green: [10.9.0.0/24], pink: [10.3.0.0/25]}}
    - name: b
      address: 192.0.2
      endpoints_from: k
  networks:
    - {name: blue, vni: 4096, subnets: [10.1.0.0/24]}
    - {name: red, vni: 0, subnets: [10.2.0.1/24]}
    - {name: pink, vni: 7, subnets: [10.3.0.0/24], intern: true}
";

fn errors(text: &[u8]) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.yaml");
    fs::write(&path, text).unwrap();
    fs::write(directory.path().join("k"), "blue 10.1.0.201\nblue\n").unwrap();
    let errors = Settings::check(&path).err().unwrap_or_default();
    let prefix = format!("{}/", directory.path().display());
    let messages = errors.iter().map(message_of);
    messages.map(|text| text.replace(&prefix, "")).collect()
}

#[test]
fn every_error_is_found_with_its_line_and_none_that_only_follows() {
    let found = errors(WRONG.as_bytes());

    let expected = [
        "agent.yaml, line 2: datapath: unknown field `prot`",
        "agent.yaml, line 2: datapath.port: 99999 is out of range",
        "agent.yaml, line 6: cluster.nodes[a].blocks.green: network green not found in",
        "agent.yaml, line 8: cluster.nodes[b].address: `192.0.2` is not a valid IP address",
        "agent.yaml, line 12: cluster.networks[red].vni: invalid VNI 0",
        "agent.yaml, line 12: cluster.networks[red].subnets: 10.2.0.1/24 has host bits set",
        "agent.yaml, line 13: cluster.networks[2]: unknown field `intern`, expected one of `name`,",
        "k, line 2: invalid endpoint `blue`",
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_wrong_type_ends_the_check() {
    let text =
        "nod: a\nevents: {x: {y: 1}}\ndatapath.port: 99999\n\ndns.ttl: long\ndns.port: high\n";

    let found = errors(text.as_bytes());

    let expected = [
        "agent.yaml, line 1: unknown field `nod`, expected one of `node`,",
        "agent.yaml, line 2: events: unknown field `x`, expected `sample`",
        "agent.yaml, line 5: dns.ttl: invalid type: string \"long\", expected u64",
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn files_that_cannot_be_read_say_where_and_why() {
    for (text, expected) in [
        (
            &b"node: a\ncluster:\n\tmode: swarm\n"[..],
            "agent.yaml, line 3: tabs are not allowed for indentation",
        ),
        (
            b"node: a\n# caf\xe9\n",
            "could not read configuration file agent.yaml: line 2, column 6",
        ),
        (
            b"node:a\n",
            "agent.yaml, line 1: missing space after the colon",
        ),
        (
            b"node: a\n---\nnode: b\n",
            "agent.yaml, line 2: `---` starts a second YAML document",
        ),
    ] {
        let found = errors(text);
        assert!(
            found.len() == 1 && found[0].starts_with(expected),
            "{found:?}"
        );
    }
    assert!(errors(b"\xff\xfen\0o\0d\0e\0:\0 \0a\0").is_empty());
    assert!(errors(b"").is_empty());
    assert_eq!(Settings::check(Path::new("/no/such")).unwrap_err().len(), 1);
}
