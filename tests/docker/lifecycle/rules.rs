//! Rules that know nothing of this driver do to its task what they do to a task of Docker's on the same host.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr},
    thread,
    time::Duration,
};

use overlay_tests::{Namespace, setting};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{A, B, DRIVERS, NAMES, SERVICE, Scene};

/// Stand for `NET`. The last ones have no task.
const RANGES: [&str; 6] = [
    "172.18.0.0/16",
    "172.18.0.0/16",
    "172.16.0.0/12",
    "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16",
    "172.17.0.0/16",
    "172.30.0.0/16,10.0.0.0/8,240.0.0.0/4",
];

/// Each rule has its table and chain first.
const RECIPES: &[&[&str]] = &[
    &["filter INPUT -s NET -p tcp --dport 80 -j REJECT --reject-with tcp-reset"],
    &["filter INPUT -s NET -p udp -j DROP"],
    &["filter INPUT -d NET -p tcp --dport 80 -j DROP"],
    &[
        "filter INPUT -s NET -j ACCEPT",
        "filter INPUT ! -i lo -m conntrack --ctstate NEW -j DROP",
    ],
    &["filter OUTPUT -d NET -p udp -m conntrack --ctstate NEW -j DROP"],
    &["filter DOCKER-USER -i eth0 -d NET -m conntrack --ctstate NEW -j DROP"],
    &["filter DOCKER-USER -s NET -p tcp --dport 80 -j REJECT"],
    &["filter DOCKER-USER -s NET -p udp --sport 80 -j DROP"],
    &[
        "filter DOCKER-USER -d NET -p tcp --dport 80 -j RETURN",
        "filter DOCKER-USER -i eth0 -m conntrack --ctstate NEW -j REJECT",
    ],
    &[
        "filter DOCKER-USER -m conntrack --ctstate ESTABLISHED,RELATED -j RETURN",
        "filter DOCKER-USER -s NET -j RETURN",
        "filter DOCKER-USER -j DROP",
    ],
    &["filter FORWARD -d NET -p udp --dport 80 -j REJECT"],
    &[
        "mangle PREROUTING -s NET -p udp -j MARK --set-mark 7",
        "filter DOCKER-USER -m mark --mark 7 -j DROP",
    ],
    &["mangle POSTROUTING -d NET -p tcp --dport 80 -j DROP"],
    &["mangle POSTROUTING -j CONNMARK --restore-mark"],
    &["nat POSTROUTING -s NET -o eth0 -j SNAT --to-source 192.0.2.99"],
    // Without the second rule, Docker 28 drops the replies to its own containers.
    &[
        "nat POSTROUTING -s NET -o eth0 -p tcp -j ACCEPT",
        "raw PREROUTING -i eth0 -p tcp --sport 80 -j ACCEPT",
    ],
    &["nat PREROUTING -s NET -p tcp --dport 80 -j REDIRECT --to-ports 80"],
    &["raw PREROUTING -s NET -p udp -j DROP"],
    &[BY_MASQUERADED],
    &["raw PREROUTING -i eth0 -d NET -j DROP"],
    &["nat PREROUTING -i eth0 -p tcp --dport 8080:9080 -j REDIRECT --to-ports 9"],
    &["raw PREROUTING -d 172.18.0.1 -p tcp --dport 80 -j DROP"],
    &["mangle PREROUTING -d NET -p udp --dport 80 -j DROP"],
    &[
        "filter INPUT -i docker_gwbridge -j ACCEPT",
        "filter INPUT ! -i lo -p tcp --dport 80 -j DROP",
    ],
    &["filter INPUT -i docker_gwbridge -p udp -j REJECT"],
    &["filter DOCKER-USER -i docker_gwbridge -d 192.0.2.0/24 -p tcp --dport 80 -j REJECT"],
    &["filter DOCKER-USER -i eth0 -o docker_gwbridge -m conntrack --ctstate NEW -j DROP"],
    &[
        "filter DOCKER-USER -i docker_gwbridge -j RETURN",
        "filter DOCKER-USER -m conntrack --ctstate NEW -j DROP",
    ],
    &["nat OUTPUT -p tcp --dport 8080:9080 -j REDIRECT --to-ports 80"],
    &["nat PREROUTING -i docker_gwbridge -p udp -j DNAT --to-destination 172.17.0.1"],
    &["raw PREROUTING -i docker_gwbridge -p udp -j DROP"],
    // These are about the routing mesh.
    &["filter DOCKER-USER -d 172.18.0.2 -p tcp --dport 8508:8510 -j REJECT"],
    &["filter DOCKER-USER -s 172.18.0.2 -p udp -j DROP"],
    &[
        "filter DOCKER-USER -p tcp -m conntrack --ctorigdst 192.0.2.1 --ctorigdstport 8508:8510 -j DROP",
    ],
    &["filter DOCKER-USER -p udp -m conntrack --ctreplsrc 172.18.0.2 -j REJECT"],
    &["filter DOCKER-INGRESS -i eth0 -p udp -j DROP"],
    &["filter OUTPUT -o docker_gwbridge -d 172.18.0.2 -p udp -j REJECT"],
    &["nat DOCKER-INGRESS -i eth0 -p tcp -j REDIRECT --to-ports 80"],
    &["mangle POSTROUTING -o docker_gwbridge -d 172.18.0.2 -p udp -j DROP"],
    &[
        "mangle PREROUTING -i eth0 -p tcp --dport 8508:8510 -j CONNMARK --set-mark 9",
        "filter DOCKER-USER -o docker_gwbridge -m connmark --mark 9 -j REJECT",
    ],
    &[
        "mangle PREROUTING -i eth0 -p udp -m recent --name clients --set",
        "filter DOCKER-USER -o docker_gwbridge -p udp -m recent --name clients --rcheck -j DROP",
    ],
];

/// Only Docker's gateway gives these the same effect on both drivers. They need docker-proxy, Docker's chain for a container's own
/// ports, or a task that does not see its clients.
const RECIPES_FOR_DOCKERS_GATEWAY: &[&[&str]] = &[
    &[
        "filter INPUT -i lo -j ACCEPT",
        "filter INPUT -d 127.0.0.0/8 -j REJECT",
    ],
    &["filter OUTPUT -o docker_gwbridge -p tcp --dport 80 -j REJECT"],
    &["filter DOCKER -i eth0 ! -s 198.51.100.7 -j DROP"],
    &["filter DOCKER -d NET -p udp -j REJECT"],
    &["nat DOCKER -i eth0 -p tcp -j RETURN"],
    &[MASQUERADES_CLIENTS],
];

/// Options of `docker_gwbridge`, after `com.docker.network.bridge.`. One of each line is drawn; the first is Docker's default.
const BRIDGE_OPTIONS: [&[&str]; 5] = [
    &["enable_icc=false", "enable_icc=true"],
    &["enable_ip_masquerade=true", "enable_ip_masquerade=false"],
    &[
        "host_binding_ipv4=0.0.0.0",
        "host_binding_ipv4=127.0.0.1",
        "host_binding_ipv4=192.0.2.1",
    ],
    &[
        "gateway_mode_ipv4=nat",
        "gateway_mode_ipv4=nat-unprotected",
        "gateway_mode_ipv4=routed",
    ],
    &["trusted_host_interfaces=lo", "trusted_host_interfaces=eth0"],
];

/// After so many combinations, new hosts get a bridge with other options.
const COMBINATIONS_FOR_A_BRIDGE: u64 = 20;

/// Docker's routing mesh masquerades the host's own clients as the bridge's address, and ours as the node's.
const BY_MASQUERADED: &str = "raw PREROUTING -s NET -d 192.0.2.0/24 -p tcp -j DROP";

/// Gives outside clients that address, too. Those of our routing mesh keep their own.
const MASQUERADES_CLIENTS: &str = "nat POSTROUTING -o docker_gwbridge -j MASQUERADE";

/// The published ports of the routing mesh: Docker's, and ours with a task on the same host and on the other.
const MESH: [u16; 3] = [8508, 8509, 8510];

const SILENCE: Duration = Duration::from_secs(2);

type Way = (&'static str, Namespace, SocketAddr);

/// For each way and protocol, the server and the address that it has seen, or the failure.
type Fate = BTreeMap<String, String>;

fn ask((_, client, to): &Way, protocol: &str) -> io::Result<String> {
    let mut answer = [0; 200];
    let length = if protocol == "tcp" {
        let mut stream = client.connect(*to, SILENCE)?;
        stream.write_all(b"GET /")?;
        stream.read(&mut answer)?
    } else {
        let socket = client.udp("0.0.0.0:0", SILENCE)?;
        socket.connect(to)?;
        socket.send(b"?")?;
        socket.recv(&mut answer)?
    };
    let answer = String::from_utf8_lossy(&answer[..length]);
    let line = answer.lines().last().ok_or(io::ErrorKind::UnexpectedEof)?;
    // Only our routing mesh keeps a client's address.
    let is_mesh = MESH.contains(&to.port());
    Ok(match line.split_once("172.18.") {
        _ if is_mesh => line.split(' ').take(1).collect(),
        Some((server, rest)) if rest != "0.1" => format!("{server}a container"),
        Some(_) | None => line.to_owned(),
    })
}

fn observe(ways: &[Way]) -> Fate {
    let outcome = |way: &Way, protocol| match ask(way, protocol) {
        Ok(answer) => answer,
        // Docker's proxy accepts before it connects.
        Err(_) if way.2.ip().is_loopback() => "fails".to_owned(),
        // It then closes, and the client's request may or may not have arrived by then.
        Err(error)
            if way.0.starts_with("from")
                && [io::ErrorKind::ConnectionReset, io::ErrorKind::UnexpectedEof]
                    .contains(&error.kind()) =>
        {
            "fails: closed".to_owned()
        }
        Err(error) => format!("fails: {}", error.kind()),
    };
    thread::scope(|scope| {
        let start = |way| ["tcp", "udp"].map(|it| (it, way, scope.spawn(move || outcome(way, it))));
        let threads: Vec<_> = ways.iter().flat_map(start).collect();
        (threads.into_iter())
            .map(|(protocol, way, it)| {
                (
                    format!("{protocol} {}", way.0),
                    it.join().expect("no panic"),
                )
            })
            .collect()
    })
}

impl Scene {
    fn namespace_of(&self, name: &str, process: &str) -> Namespace {
        self.sh(A, &format!("ip netns attach {name} {process}"));
        let found = self.0[A].namespace(self.0.session(), name, &format!("netns/{name}"));
        found.expect("a namespace")
    }

    /// Starts a task. Its ports have `mode=host`, because Docker's routing mesh needs IPVS.
    fn ways(&self, host: &Namespace, (name, driver, digit): (&str, &str, u16)) -> Vec<Way> {
        let port = digit * 1000 + 80;
        let publish = format!("--publish mode=host,published={port},target=80");
        self.sh(A, &format!(
            "docker network create --driver {driver} {name}
            {SERVICE} --name {name} --hostname task --network {name} --endpoint-mode dnsrr {publish} {publish},protocol=udp box:1"
        ));
        self.await_success(
            A,
            &format!(
                "docker exec $(docker ps --quiet --filter name={name}) curl --max-time 2 localhost"
            ),
        );
        let process = format!(
            "$(docker inspect --format '{{{{.State.Pid}}}}' $(docker ps --quiet --filter name={name}))"
        );
        let task = self.namespace_of(name, &process);
        let routes = task.ip(&["route show default"]).expect("routes");
        assert_eq!(routes.lines().count(), 1, "{routes}");
        let gateway = routes.split(' ').nth(2).expect("a gateway");
        let ways = [
            ("to the outside", &task, self.0.address(B), 80),
            ("to the host", &task, self.0.address(A), 80),
            ("to docker0", &task, "172.17.0.1", 80),
            ("to docker_gwbridge", &task, "172.18.0.1", 80),
            ("to the gateway", &task, gateway, 80),
            ("from outside", &self.client(), self.0.address(A), port),
            ("from the host", host, self.0.address(A), port),
            ("from localhost", host, "127.0.0.1", port),
        ];
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        ways.map(|(name, from, to, port)| (name, from.clone(), (address(to), port).into()))
            .into()
    }

    /// The ways to both routing meshes: from outside, from the host, and from a container on Docker's gateway.
    fn add_mesh_ways(&self, host: &Namespace, ways: &mut [Vec<Way>; 2]) {
        // That host also stands for a neighbour with a route to the first one's bridge.
        self.sh(B, "docker network create --subnet 172.31.0.0/16 --opt com.docker.network.bridge.name=docker_gwbridge docker_gwbridge");
        self.join_docker(B, A);
        for (port, name) in MESH[1..].iter().zip(NAMES) {
            self.sh(A, &format!(
                "{SERVICE} --name mesh-{name} --hostname task --network ours --constraint node.hostname=={name} \
                --publish {port}:80 --publish {port}:80/udp box:1"
            ));
            self.await_success(A, &format!("curl --max-time 2 127.0.0.1:{port}"));
        }
        self.imitate_dockers_mesh("task", &MESH);
        self.await_success(A, &format!("curl --max-time 2 127.0.0.1:{}", MESH[0]));
        let own: IpAddr = self.0.address(A).parse().expect("an address");
        let (outside, task) = (self.client(), ways[0][0].1.clone());
        let [dockers, local, remote] = MESH;
        for (ways, [near, far]) in ways.iter_mut().zip([[dockers; 2], [local, remote]]) {
            let all = [
                ("mesh: from outside", &outside, own, near),
                ("mesh: from outside, to the other host", &outside, own, far),
                ("mesh: from the host", host, own, near),
                ("mesh: from localhost", host, [127, 0, 0, 1].into(), far),
                ("mesh: from a task", &task, own, near),
            ];
            ways.extend(all.map(|(name, from, to, port)| (name, from.clone(), (to, port).into())));
        }
    }

    /// Each task is asked at its address on the bridge: by the other one, and by a neighbour of the host that has a route.
    fn add_bridge_ways(&self, ways: &mut [Vec<Way>; 2]) {
        let tasks = ways.each_ref().map(|ways| ways[0].1.clone());
        let own = self.0.address(A);
        let route = format!("route replace 172.18.0.0/16 via {own}");
        self.client().ip(&[route]).expect("a route");
        for (at, ways) in ways.iter_mut().enumerate() {
            let route = tasks[at].ip(&["route get 172.18.0.1"]).expect("a route");
            let mut words = route.split(' ').skip_while(|word| *word != "src");
            let address: IpAddr = words.nth(1).and_then(|it| it.parse().ok()).expect(&route);
            let to = (address, 80).into();
            ways.push(("on the bridge, from a task", tasks[1 - at].clone(), to));
            ways.push(("on the bridge, from outside", self.client(), to));
        }
    }

    fn apply(&self, verb: &str, rules: &[String]) {
        let command = |rule: &String| format!("iptables -t {}", rule.replacen(' ', verb, 1));
        self.sh(
            A,
            &rules
                .iter()
                .rev()
                .map(command)
                .collect::<Vec<_>>()
                .join("\n"),
        );
    }
}

fn combination(random: &mut StdRng, recipes: &[&[&str]]) -> Vec<String> {
    let count = random.random_range(1..=5);
    let recipes: Vec<_> = recipes.sample(random, count).collect();
    let fill = |recipe: &&[&str]| {
        let range = RANGES.choose(random).expect("a range");
        recipe
            .iter()
            .map(|rule| rule.replace("NET", range))
            .collect::<Vec<_>>()
    };
    recipes.into_iter().flat_map(fill).collect()
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn both_drivers_tasks_have_the_same_fate() {
    compare_fates(false);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_task_behind_our_gateway_has_the_same_fate() {
    compare_fates(true);
}

fn compare_fates(keeps_our_gateway: bool) {
    let seed = setting::number("OVERLAY_SEED", 1);
    let (mut random, mut outcomes) = (StdRng::seed_from_u64(seed), BTreeSet::new());
    let mut left = setting::number("OVERLAY_COMBINATIONS", 16);
    let mut has_options = false;
    println!("seed {seed}");
    while left > 0 {
        // Even a short run has a bridge with other options than the defaults.
        let count = if keeps_our_gateway {
            left
        } else {
            left.min(COMBINATIONS_FOR_A_BRIDGE / if has_options { 1 } else { 2 })
        };
        let options = BRIDGE_OPTIONS.map(|values| *values.choose(&mut random).expect("a value"));
        let options = has_options.then_some(&options[..]);
        outcomes.extend(compare_on_new_hosts(
            keeps_our_gateway,
            options,
            count,
            &mut random,
        ));
        (left, has_options) = (left - count, true);
    }
    println!("{} different fates", outcomes.len());
    assert!(outcomes.len() > 1);
}

fn compare_on_new_hosts(
    keeps_our_gateway: bool,
    options: Option<&[&str]>,
    count: u64,
    random: &mut StdRng,
) -> BTreeSet<Fate> {
    let scene = Scene::boot(&NAMES[..=B]);
    let (own, server) = (
        scene.0.address(A),
        "docker run --detach --network host box:1",
    );
    scene.install();
    if keeps_our_gateway {
        scene.sh(A, "echo 'outside: {gateway: overlay}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent");
    }
    let is_dockers = !keeps_our_gateway && scene.has_docker_gateway(A);
    let options = options.filter(|_| is_dockers);
    if let Some(options) = options {
        let each = " --opt com.docker.network.bridge.";
        scene.sh(A, &format!(
            "docker network create --subnet 172.18.0.0/16{each}name=docker_gwbridge{each}{} docker_gwbridge",
            options.join(each)
        ));
    }
    let recipes = [
        RECIPES,
        if is_dockers {
            RECIPES_FOR_DOCKERS_GATEWAY
        } else {
            &[]
        },
    ]
    .concat();
    scene.sh(A, &format!("{server}; docker swarm init --advertise-addr {own}; ip address add 192.0.2.99/24 dev eth0"));
    scene.sh(
        B,
        &format!("{server}; ip route add 172.18.0.0/16 via {own}"),
    );
    let host = scene.namespace_of("own", "1");
    host.sysctl("net.ipv4.icmp_ratemask", "0")
        .expect("no limit");
    let mut ways = DRIVERS.map(|driver| scene.ways(&host, driver));
    if options.is_some() {
        scene.add_bridge_ways(&mut ways);
    } else {
        for (_, _, digit) in DRIVERS {
            scene.await_success(A, &format!("curl --max-time 2 127.0.0.1:{digit}080"));
        }
    }
    scene.add_mesh_ways(&host, &mut ways);
    let [dockers, ours] = ways;

    let (mut rules, mut outcomes) = (Vec::new(), BTreeSet::new());
    for step in 0..=count {
        scene.apply(" -I ", &rules);
        let has = |ending| rules.iter().any(|it| it.ends_with(ending));
        // `br_netfilter` would send the resets for Docker's task from the wrong address.
        let garbles_resets = has("--to-ports 80") && has("tcp-reset");
        let is_on = if garbles_resets { "0" } else { "1" };
        host.sysctl("net.bridge.bridge-nf-call-iptables", is_on)
            .expect("br_netfilter");
        let [mut expected, mut observed] = thread::scope(|scope| {
            [&dockers, &ours]
                .map(|ways| scope.spawn(|| observe(ways)))
                .map(|it| it.join().expect("no panic"))
        });
        // From the manual: such a reset does not come from the address of our gateway.
        if !is_dockers && has("tcp-reset") {
            for fate in [&mut expected, &mut observed] {
                let outcome = fate.get_mut("tcp to the gateway").expect("a way");
                if outcome.starts_with("fails") {
                    "fails".clone_into(outcome);
                }
            }
        }
        let by_masqueraded = has(BY_MASQUERADED.split_once("NET").expect("a range").1);
        let is_comparable = |way: &String, _: &mut String| {
            let is_masqueraded = !way.contains("outside") || has(MASQUERADES_CLIENTS);
            // Without `br_netfilter`, Docker's routing mesh does not answer the bridge's containers.
            !(garbles_resets && way.ends_with("mesh: from a task")
                || by_masqueraded && way.starts_with("tcp mesh") && is_masqueraded)
        };
        expected.retain(is_comparable);
        observed.retain(is_comparable);
        let differences = expected.iter().filter(|(way, it)| observed[*way] != **it);
        let differences = differences.map(|(way, it)| format!("{way}: {} for {it}", observed[way]));
        let differences: Vec<String> = differences.collect();
        assert_eq!(differences, [""; 0], "{options:?}, step {step}: {rules:#?}");
        // Options of the bridge may close the other ways. Without masquerading, Docker 28 drops the replies from the outside.
        let open = if options.is_some() { "tcp to" } else { "tcp" };
        let is_bare = options.is_some_and(|it| it.contains(&"enable_ip_masquerade=false"));
        let has_failed = |(way, it): (&String, &String)| {
            way.starts_with(open)
                && it.contains("fails")
                && !(is_bare && way == "tcp to the outside")
        };
        assert!(
            step > 0 || !observed.iter().any(has_failed),
            "{options:?}: {observed:#?}"
        );
        outcomes.insert(observed);
        scene.apply(" -D ", &rules);
        rules = combination(random, &recipes);
    }
    outcomes
}
