//! Every supported nft and iptables reads its own listing of the agent's rules. One bad line would leave a host without a firewall.

use std::env;

use overlay_tests::{Container, Swarm, eventually, process, swarm::AGREED};

/// For both families, as Docker has them.
const DOCKER: &str = "for program in iptables ip6tables; do
    for chain in USER ISOLATION-STAGE-1 ISOLATION-STAGE-2 BRIDGE; do $program -N DOCKER-$chain; done
    $program -A FORWARD -j DOCKER-USER; $program -A FORWARD -j DOCKER-ISOLATION-STAGE-1
    $program -A DOCKER-BRIDGE -o docker0
done";

/// Each listing is loaded in a new namespace, and must then be the same.
const ROUND_TRIPS: &str = r#"
    rules=$(nft --stateless list ruleset)
    diff <(echo "$rules") <(unshare --net sh -ec 'nft -f -; nft --stateless list ruleset' <<<"$rules") || true
    for program in iptables ip6tables; do
        $program-save | unshare --net sh -ec "$program-restore; $program -S OVERLAY-FORWARD >/dev/null"
    done"#;

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn what_debian_12_13_and_sid_save_loads_again() {
    let swarm = Swarm::start(&["a"], 1).expect("a cluster");
    let (host, namespace) = (&swarm[0], swarm[0].namespace());
    namespace.exec("sh", &["-ec", DOCKER]).expect("rules");
    let at_address = format!("{}:8081:81", host.machine().address());
    let ports = [
        "8080:80",
        "8082:82",
        "5353:53/udp",
        "9000-9009:7000-7009",
        "443:443",
        "10000-20000:10000-20000/udp",
        "8083:83,from=192.0.2.0/24,from=10.0.0.1",
        &at_address,
    ];
    let ports = ports.map(|port| ["--publish", port]).concat();
    let trees = env::var_os("OVERLAY_NFT_TREES").expect("Debian systems");
    let round_trips = || {
        host.overlay(&["audit"]).expect("an audit");
        for tree in env::split_paths(&trees) {
            let mut command = namespace.command("unshare");
            command.args([
                "--mount",
                "sh",
                "-ec",
                r#"mount -t proc proc "$0/proc"; chroot "$0" bash -ec "$1""#,
            ]);
            let differences = process::run(command.arg(&tree).arg(ROUND_TRIPS)).expect("loaded");
            assert_eq!(differences, "", "{}", tree.display());
        }
    };
    round_trips();

    swarm.network("blue", &["--ipv6"]).expect("a network");
    let web = Container::new(swarm.session(), "web").expect("a container");
    web.attach(host, "blue", &ports).expect("attached");

    round_trips();

    let await_rule = |word: &str| {
        eventually(AGREED, format!("no rule has {word}"), || {
            let rules = namespace.exec("nft", &["list ruleset"]).expect("rules");
            rules.contains(word)
        });
    };
    // The transit pool only moves to Docker's bridge while it has no endpoints.
    web.detach(host, "blue").expect("detached");
    namespace
        .ip(&[
            "link add docker0 type bridge",
            "address add 172.17.0.1/16 dev docker0",
        ])
        .expect("a bridge");
    await_rule("172.17.128.0");
    web.attach(host, "blue", &ports).expect("attached");
    let service =
        "service create --name app --network blue -p 7070:80 -p published=7071,target=80,mode=host";
    host.overlay(&service.split(' ').collect::<Vec<_>>())
        .expect("a service");
    let _tasks = ["one", "two"].map(|name| {
        swarm
            .guest_with(0, "blue", name, &["--service=app"])
            .expect("a task")
    });
    await_rule("jhash");

    round_trips();
}
