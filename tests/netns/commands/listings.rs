//! Commands that create and list endpoints and networks.

use std::os::unix::fs::MetadataExt as _;

use overlay_tests::{Container, Single, cluster::BLUE, link, process, words};

use super::{answer, names};

#[test]
fn endpoints_and_networks_are_listed_and_changed() {
    let single = Single::start().expect("a host");
    endpoints_are_shown_as_table_json_and_template(&single);
    the_api_lists_the_endpoints_of_one_namespace(&single);
    networks_are_shown_with_containers_and_peers(&single);
    completions_are_scripts_of_their_shells(&single);
    a_container_is_connected_to_and_disconnected_from_one_more_network(&single);
    a_container_is_attached_to_and_detached_from_each_network_by_itself(&single);
    an_endpoint_whose_interface_is_switched_off_is_down(&single);
}

fn endpoints_are_shown_as_table_json_and_template(single: &Single) {
    let table = single.a.overlay(&["endpoint", "ls"]).expect("a table");
    let (_, list) = answer(&single.a, &["endpoint", "ls"]);
    let (_, inspected) = answer(&single.a, &["endpoint", "inspect", "one"]);
    let template = "{{.Name}}={{.IPv4}}";
    let line = single
        .a
        .overlay(&["--format", template, "endpoint", "ls"])
        .expect("a line");
    let quiet = single
        .a
        .overlay(&["endpoint", "ls", "--quiet"])
        .expect("an identifier");

    let [header, row] = table
        .lines()
        .map(words)
        .collect::<Vec<_>>()
        .try_into()
        .expect("one row");
    assert_eq!(
        header.join(" "),
        "ENDPOINT ID NAME NETWORK IPV4 IPV6 MAC ADDRESS INTERFACE STATE"
    );
    assert_eq!(
        row[1..].join(" "),
        "one blue 10.1.0.2/23 fd00:1::2/64 02:42:0a:01:00:02 eth0 up"
    );
    assert_eq!(list, inspected);
    let one = &list[0];
    assert_eq!(one["name"], "one");
    assert_eq!(one["network"], BLUE);
    assert_eq!(one["vni"], 4096);
    assert_eq!(one["ipv4"], "10.1.0.2/23");
    assert_eq!(one["mtu"], 1450);
    assert_eq!(one["state"], "up");
    assert!(
        one["id"]
            .as_str()
            .is_some_and(|id| id.len() == 64 && id.starts_with(row[0]))
    );
    assert_eq!(line, "one=10.1.0.2/23\n");
    assert_eq!(quiet.trim(), row[0]);
    let (_, by_id) = answer(&single.a, &["endpoint", "inspect", row[0]]);
    assert_eq!(by_id, inspected);
}

fn an_endpoint_whose_interface_is_switched_off_is_down(single: &Single) {
    single
        .one
        .namespace()
        .ip(&["link set eth0 down"])
        .expect("down");

    let (_, list) = answer(&single.a, &["endpoint", "ls"]);

    assert_eq!(list[0]["state"], "down");
}

fn the_api_lists_the_endpoints_of_one_namespace(single: &Single) {
    let api = single.a.api();
    let all = api.get("/endpoints").expect("a list");
    let file = single
        .one
        .namespace()
        .path()
        .metadata()
        .expect("a namespace");
    let of = |inode: u64| {
        api.get(&format!("/endpoints?device={}&inode={inode}", file.dev()))
            .expect("a list")
    };

    assert_eq!(of(file.ino()), all);
    assert_eq!(of(1), serde_json::json!([]));
    let refusal = api.get("/endpoints?inode=1").expect_err("half a namespace");
    assert!(
        format!("{refusal:#}").contains("requires both"),
        "{refusal:#}"
    );
}

fn networks_are_shown_with_containers_and_peers(single: &Single) {
    let table = single.a.overlay(&["network", "ls"]).expect("a table");
    let (_, blue) = answer(&single.a, &["network", "inspect", BLUE]);

    let rows: Vec<Vec<&str>> = table.lines().map(words).collect();
    assert_eq!(
        rows[0],
        words("NETWORK ID NAME DRIVER SCOPE VNI SUBNETS MTU")
    );
    assert_eq!(
        rows[1][..6],
        words("- blue overlay local 4096 10.1.0.0/23,fd00:1::/64")
    );
    assert_eq!(rows[2], words("- red overlay local 4097 10.2.0.0/24 1450"));
    assert_eq!(blue[0]["gateways"][0], "10.1.0.1");
    assert_eq!(blue[0]["mtu"], 1450);
    assert_eq!(blue[0]["containers"][0]["name"], "one");
    assert_eq!(blue[0]["containers"].as_array().map(Vec::len), Some(1));
    assert_eq!(blue[0]["peers"][0]["name"], "b");
    assert_eq!(blue[0]["peers"][0]["blocks"][0], "10.1.0.64/26");
}

fn a_container_is_connected_to_and_disconnected_from_one_more_network(single: &Single) {
    let (_, made) = answer(&single.a, &["network", "connect", "red", "one"]);
    let silent = single.a.overlay(&["network", "disconnect", "red", "one"]);
    let (_, left) = answer(&single.a, &["endpoint", "inspect", "one"]);
    let mut gone = single.a.cli(&["network", "connect", "red", "nobody"]);
    let gone = process::capture(&mut gone).expect("it runs");

    assert_eq!(made["name"], "one");
    assert_eq!(made["network"], "red");
    assert_eq!(made["interface"], "eth1");
    assert_eq!(silent.expect("disconnected"), "");
    assert_eq!(left.as_array().map(Vec::len), Some(1));
    assert_eq!(left[0]["network"], BLUE);
    assert_eq!(gone.status.code(), Some(1));
    assert!(
        gone.stderr.contains("endpoint nobody not found"),
        "{gone:?}"
    );
}

fn a_container_is_attached_to_and_detached_from_each_network_by_itself(single: &Single) {
    let both = Container::new(single.session(), "both").expect("a namespace");
    let blue = both
        .attach(&single.a, BLUE, &["--ip", "10.1.0.9", "--ip6", "fd00:1::9"])
        .expect("blue");
    let red = both
        .attach(&single.a, "red", &["--mac", "02:00:00:00:00:07"])
        .expect("red");
    assert_eq!(
        (blue.link.name.as_str(), red.link.name.as_str()),
        ("eth0", "eth1")
    );
    assert_eq!(
        (blue.v4, blue.v6.is_some()),
        (Some([10, 1, 0, 9].into()), true)
    );
    assert_eq!((red.link.mac.as_str(), red.v6), ("02:00:00:00:00:07", None));

    both.detach(&single.a, BLUE).expect("detached");
    let left = link::list(both.namespace()).expect("links");
    assert_eq!(
        left.iter()
            .map(|link| link.name.as_str())
            .collect::<Vec<_>>(),
        ["lo", "eth1"]
    );
    let again = both.attach(&single.a, BLUE, &[]).expect("blue again");
    assert_eq!(again.link.name, "eth0");
    let output = single.a.overlay(&["detach", "both"]).expect("detached");

    assert_eq!(output, "both\nboth\n");
    assert_eq!(names(&single.a), ["one"]);
    assert_eq!(link::list(both.namespace()).expect("links").len(), 1);
}

fn completions_are_scripts_of_their_shells(single: &Single) {
    for shell in ["bash", "zsh", "fish"] {
        let script = single.a.overlay(&["completions", shell]).expect("a script");
        assert!(
            script.contains("overlay") && script.contains("endpoint"),
            "{shell}"
        );
    }
    let script = single
        .a
        .overlay(&["completions", "bash"])
        .expect("a script");
    let mut check = std::process::Command::new("bash");
    process::feed(check.args(["-n", "/dev/stdin"]), &script).expect("no syntax error");
}
