//! Files of endpoints: their lines, their errors, their speed.

use std::{fmt::Write as _, fs, path::Path, time::Duration};

use nix::time::ClockId;
use tempfile::TempDir;

use super::{Settings, SettingsError, cluster, desired, message_of, with};

/// A directory with a configuration whose node `b` reads endpoints from `endpoints.txt`.
fn directory(endpoints: &str, config: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let config = config.replace(
        "name: b\n",
        "name: b\n      endpoints_from: endpoints.txt\n",
    );
    fs::write(directory.path().join("agent.yaml"), config).unwrap();
    fs::write(directory.path().join("endpoints.txt"), endpoints).unwrap();
    directory
}

fn load(directory: &Path) -> Result<Settings, SettingsError> {
    Settings::load(Some(&directory.join("agent.yaml")), "/data", "/run")
}

#[track_caller]
fn refused(endpoints: &str, message: &str) {
    let directory = directory(endpoints, super::CLUSTER);
    let error = load(directory.path()).expect_err("must be refused");
    let prefix = format!("{}/", directory.path().display());
    assert_eq!(message_of(&error).replace(&prefix, ""), message);
}

#[test]
fn lines_become_endpoints_of_their_node() {
    let text = "# comment\n\nblue 10.1.0.210\n  blue\tfd00:1::9   02:00:00:00:00:09  # why\r\n";
    let directory = directory(text, super::CLUSTER);

    let settings = load(directory.path()).unwrap();

    let exact = cluster(&settings).exact.iter();
    let texts: Vec<String> = exact
        .map(|(place, exact)| {
            assert_eq!(exact.node, desired(&settings).nodes[1].address);
            format!("{} {:?}", place.address, exact.mac.map(|m| m.to_string()))
        })
        .collect();
    assert_eq!(
        texts,
        [
            "10.1.0.200 Some(\"02:42:0a:01:00:c8\")",
            "10.1.0.210 None",
            "fd00:1::9 Some(\"02:00:00:00:00:09\")",
        ]
    );
}

#[test]
fn bad_lines_are_named_by_their_number() {
    refused(
        "blue 10.1.0.210\n\nblue\n",
        "endpoints.txt, line 3: invalid endpoint `blue`: expected NETWORK ADDRESS or NETWORK ADDRESS MAC",
    );
    refused(
        "blue 10.1.0.210 02:42:0a:01:00:c8 more",
        "endpoints.txt, line 1: invalid endpoint `blue 10.1.0.210 02:42:0a:01:00:c8 more`: expected NETWORK \
         ADDRESS or NETWORK ADDRESS MAC",
    );
    refused(
        "# one\ngreen 10.1.0.210",
        "endpoints.txt, line 2: network green not found in cluster.networks (blue); correct the name or add the \
         network",
    );
    refused(
        "blue 10.1.0.1",
        "endpoints.txt, line 1: 10.1.0.1 is the gateway of 10.1.0.0/24; choose another address or change `gateway`",
    );
}

#[test]
fn an_address_may_not_come_twice() {
    refused(
        "blue 10.1.0.210\nblue 10.1.0.211\nblue 10.1.0.210\n",
        "endpoints.txt, line 3: duplicate address 10.1.0.210 in network blue, also listed at endpoints.txt, line \
         1; remove one of the entries",
    );
    refused(
        "blue 10.1.0.200\n",
        "endpoints.txt, line 1: duplicate address 10.1.0.200 in network blue, also listed at \
         cluster.nodes[b].endpoints[0]; remove one of the entries",
    );
}

#[test]
fn files_that_cannot_be_read_are_named() {
    let directory = directory("", super::CLUSTER);
    fs::remove_file(directory.path().join("endpoints.txt")).unwrap();

    let error = message_of(&load(directory.path()).unwrap_err());

    let path = directory.path().join("endpoints.txt");
    assert_eq!(
        error,
        format!(
            "could not read {} (set in cluster.nodes[b].endpoints_from): No such file or directory",
            path.display()
        )
    );

    let missing = message_of(&Settings::load(Some(Path::new("/no/such")), "/d", "/r").unwrap_err());
    assert_eq!(
        missing,
        "could not read configuration file /no/such: No such file or directory"
    );
}

#[test]
fn a_million_lines_load_at_once() {
    let mut text = String::new();
    for number in 0..1_000_000_u32 {
        let [_, b, c, d] = (number + 0x0001_0000).to_be_bytes();
        writeln!(text, "blue 10.{b}.{c}.{d} 02:42:0a:{b:02x}:{c:02x}:{d:02x}").unwrap();
    }
    let config = with("10.1.0.0/24", "10.0.0.0/8")
        .replace("address: 10.1.0.200", "address: 10.255.0.200")
        .replace("node: a", "node: a\ndatapath: {limits: {routes: 2000000}}");
    let directory = directory(&text, &config);

    let used = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap());
    let start = used();
    let settings = load(directory.path()).unwrap();
    let took = used().saturating_sub(start);

    assert_eq!(cluster(&settings).exact.len(), 1_000_001);
    let copy = settings.clone();
    assert!(std::sync::Arc::ptr_eq(
        &cluster(&settings).exact,
        &cluster(&copy).exact
    ));
    // Half a second in an optimised build; the bound allows for debug builds.
    assert!(took < Duration::from_secs(20), "{took:?}");
}
