//! Commands that a cluster refuses, with their error messages.

use overlay_tests::{Container, Host, Swarm, swarm::Role, words};

/// Runs each command line, which must fail with its message.
#[track_caller]
pub(crate) fn refused(host: &Host, cases: &[(&str, &str)]) {
    for (line, message) in cases {
        let error = format!("{:#}", host.overlay(&words(line)).expect_err(line));
        assert!(error.contains(message), "{line}: {error}");
    }
}

#[test]
fn a_host_in_no_swarm_says_so() {
    let swarm = Swarm::apart(&["a"]).expect("a host");

    for line in ["node ls", "network create blue", "swarm join-token worker"] {
        refused(
            &swarm[0],
            &[
                (line, "not part of a cluster"),
                (line, "overlay swarm init"),
            ],
        );
    }
    refused(&swarm[0], &[("swarm leave", "not part of a cluster")]);
    swarm.init(0).expect("swarm init");
    let again = "swarm init --advertise-addr 192.0.2.1";
    refused(&swarm[0], &[(again, "already part of a swarm")]);
}

#[test]
fn workers_change_nothing_and_networks_that_cannot_be_are_refused() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm
        .network("blue", &["--subnet=10.9.0.0/24"])
        .expect("a network");
    swarm[0]
        .overlay(&words("network create closed"))
        .expect("a network");
    let container = Container::new(swarm.session(), "x").expect("a container");
    let attach = format!("{} --network closed", container.attach_as("x"));

    for line in [
        "network create red",
        "node ls",
        "swarm join-token worker",
        "node promote b",
    ] {
        refused(&swarm[1], &[(line, "not a swarm manager")]);
    }
    let cases = [
        ("node demote a", "last manager"),
        ("swarm leave", "--force"),
        ("network create blue", "already exists"),
        ("network create --subnet 10.9.0.0/25 red", "overlap"),
        ("network create --subnet 192.0.2.0/24 red", "overlap"),
        (
            "network create --subnet 10.8.0.0/24 --gateway 10.7.0.1 red",
            "10.7.0.1",
        ),
        ("network rm red", "red"),
        (&attach, "not manually attachable"),
    ];
    refused(&swarm[0], &cases);
}

#[test]
fn only_a_valid_token_lets_in() {
    let swarm = Swarm::apart(&["a", "b"]).expect("hosts");
    swarm.init(0).expect("swarm init");
    let token = swarm.token(Role::Worker).expect("a token");
    let join = |token: &str| {
        let line = format!("swarm join --token {token} --advertise-addr 192.0.2.2 192.0.2.1:2377");
        swarm[1].overlay(&words(&line))
    };
    let (rest, last) = token.split_at(token.len() - 1);
    let other = if last == "0" { "1" } else { "0" };
    let digest = &token[9..59];
    let wrong_ca = token.replace(digest, &format!("{}{}", &digest[1..], &digest[..1]));

    for wrong in [format!("{rest}{other}"), wrong_ca, token[..40].to_owned()] {
        let error = format!("{:#}", join(&wrong).expect_err("a refusal"));
        assert!(
            error.contains("token") || error.contains("digest"),
            "{wrong}: {error}"
        );
    }
    swarm[0]
        .overlay(&["swarm", "join-token", "--rotate", "--quiet", "worker"])
        .expect("a new token");
    join(&token).expect_err("the old token is worth nothing");
    swarm.join(1, Role::Worker).expect("the new token lets in");
    let again = swarm.join(1, Role::Worker).expect_err("a second join");
    assert!(
        format!("{again:#}").contains("already part of a swarm"),
        "{again:#}"
    );
}
