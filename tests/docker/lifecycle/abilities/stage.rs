//! The parties of the rows as real tasks and containers, on the networks of one driver.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
};

use overlay_tests::{eventually, process::Daemon};
use serde_json::{Value, json};

use super::{
    ANSWER,
    rows::{Party, Port, Protocol, Row, Socket, To},
};
use crate::{A, AGREED, B, CLIENT, SERVICE, Scene};

/// The port to which published ports lead, and the one that `Main` forwards.
const TARGET: u16 = 5000;
const FORWARDED: u16 = 5001;

/// The tasks, with their hosts.
const TASKS: [(Party, usize); 6] = [
    (Party::Main, A),
    (Party::Near, A),
    (Party::Far, B),
    (Party::Inner, A),
    (Party::FarInner, B),
    (Party::Bridged, A),
];

const ANYWHERE: &str = "0.0.0.0";
const BEHIND: &str = "10.88.0.2";

/// Starts `party.py` in a container; the name of its socket follows.
const PARTY: &str =
    "--mount type=bind,src=/share,dst=/share box:1 python3 -S /share/party.py /share";

const RUN: &str = "docker run --detach --stop-signal KILL";

pub(super) struct Stage<'s> {
    scene: &'s Scene,
    /// Begins the names of its networks and services.
    name: &'static str,
    /// Keeps its subnet and its published ports apart from those of another stage.
    number: u16,
    addresses: BTreeMap<Party, String>,
    /// Each server outside gets a new port, so that no row finds the connections of another in the host's table.
    last_port: Cell<u16>,
    _outside: Daemon,
}

impl<'s> Stage<'s> {
    pub(super) fn on_ours(scene: &'s Scene) -> Self {
        Self::new(scene, ("ours", 0), "overlay-ebpf:latest")
    }

    pub(super) fn on_dockers(scene: &'s Scene) -> Self {
        Self::new(scene, ("dockers", 1), "overlay")
    }

    fn new(scene: &'s Scene, (name, number): (&'static str, u16), driver: &str) -> Self {
        let script = scene.0.shared("party.py");
        fs::write(&script, include_str!("party.py")).expect("a script");
        let mut python = scene.client().command("python3");
        python
            .arg(script)
            .arg(scene.0.shared(&format!("{name}-outside")));
        let outside = Daemon::start("outside", &mut python, &scene.0.shared("outside.log"));
        let mut stage = Self {
            scene,
            name,
            number,
            addresses: BTreeMap::new(),
            last_port: Cell::new(6000 + 1000 * number),
            _outside: outside.expect("a peer outside"),
        };
        stage.start(driver);
        stage.find_addresses();
        stage.add_routers();
        stage
    }

    pub(super) fn name_of(&self, party: Party) -> String {
        format!("{}-{party:?}", self.name).to_lowercase()
    }

    /// The first three bytes of the addresses on the network that most parties share.
    pub(super) fn subnet(&self) -> String {
        format!("10.{}.0", 70 + self.number)
    }

    /// The number at the hosts. `Main` has the same one in the routing mesh as inside, like a server for SIP.
    fn published(&self, server: Party, port: Port) -> u16 {
        TARGET + 200 * self.number + 10 * server as u16 + 2 * port as u16
    }

    fn start(&self, driver: &str) {
        let (name, subnet) = (self.name, self.subnet());
        let create = format!("docker network create --attachable --driver {driver}");
        let mut script = vec![format!(
            "{create} {name}-first; {create} --opt multicast= --subnet {subnet}.0/24 {name}-net
            {create} --opt multicast= --internal --subnet 10.{}.0.0/24 {name}-internal",
            80 + self.number
        )];
        let mappings = |server, port| {
            let target = if server == Party::Behind {
                FORWARDED
            } else {
                TARGET
            };
            ["tcp", "udp"].map(|protocol| (self.published(server, port), target, protocol))
        };
        let flags = |server, port| {
            let mode = if port == Port::Host {
                "host"
            } else {
                "ingress"
            };
            let flag = |(published, target, protocol)| {
                format!(
                    " --publish mode={mode},published={published},target={target},protocol={protocol}"
                )
            };
            mappings(server, port).map(flag).concat()
        };
        let both = |server| flags(server, Port::Mesh) + &flags(server, Port::Host);
        let short = |server, port| {
            mappings(server, port)
                .map(|(published, target, protocol)| format!("{published}:{target}/{protocol}"))
        };
        let label = |server| {
            format!(
                " --label overlay.publish={}",
                short(server, Port::Label).join(",")
            )
        };
        let unchecked = format!("--network {name}-net --container-label overlay.source-check=off");
        let options = [
            format!("--network {name}-first --network {name}-net")
                + &both(Party::Main)
                + &both(Party::Behind)
                + &label(Party::Main),
            unchecked.clone() + &flags(Party::Near, Port::Mesh),
            unchecked,
            format!("--network {name}-internal") + &both(Party::Inner),
            format!("--network {name}-internal"),
            format!("--network {name}-net --network bridge") + &flags(Party::Bridged, Port::Mesh),
        ];
        for ((party, place), options) in TASKS.into_iter().zip(options) {
            let (task, host) = (self.name_of(party), crate::NAMES[place]);
            script.push(format!(
                "{SERVICE} --name {task} --constraint node.hostname=={host} {options} {PARTY}/{task}"
            ));
        }
        self.scene.sh(A, &script.join("\n"));
        for (party, _) in TASKS {
            self.await_party(party);
        }

        let own = short(Party::Plain, Port::Host).join(" --publish ");
        let plain = format!("{name}-net --publish {own}");
        let labelled = format!("{name}-net{}", label(Party::Labelled));
        for (party, network) in [
            (Party::Plain, &*plain),
            (Party::Labelled, &*labelled),
            (Party::Behind, "none"),
            (Party::Host, "host"),
        ] {
            let container = self.name_of(party);
            self.scene.sh(
                A,
                &format!("{RUN} --name {container} --network {network} {PARTY}/{container}"),
            );
            self.await_party(party);
        }
        self.await_party(Party::Outside);
    }

    fn await_party(&self, party: Party) {
        let socket = self.scene.0.shared(&self.name_of(party));
        eventually(AGREED, format!("{party:?} does not start"), || {
            socket.exists()
        });
    }

    /// A word of a script with something that `docker inspect` says of a party's container.
    fn inspect(&self, party: Party, field: &str) -> String {
        let container = format!(
            "$(docker ps --quiet --filter 'name=^{}([.]|$)')",
            self.name_of(party)
        );
        format!("$(docker inspect --format '{{{{{field}}}}}' {container})")
    }

    fn find_addresses(&mut self) {
        for (party, place) in TASKS.into_iter().chain([(Party::Plain, A)]) {
            let is_inner = matches!(party, Party::Inner | Party::FarInner);
            let network = format!(
                "{}-{}",
                self.name,
                if is_inner { "internal" } else { "net" }
            );
            let field = format!("(index .NetworkSettings.Networks \"{network}\").IPAddress");
            let script = format!(
                "address={}; test -n \"$address\"; echo $address",
                self.inspect(party, &field)
            );
            self.scene.await_success(place, &script);
            self.addresses.insert(party, self.scene.sh(place, &script));
        }
        self.addresses
            .insert(Party::Host, self.scene.0.address(A).to_owned());
        self.addresses.insert(Party::Outside, CLIENT.to_owned());
    }

    /// Does what the entry points of routers and VPNs do.
    fn add_routers(&self) {
        let pid = |party| self.inspect(party, ".State.Pid");
        let enter = |party| format!("nsenter --net --target {}", pid(party));
        let (main, behind) = (enter(Party::Main), enter(Party::Behind));
        for (router, place) in [(Party::Near, A), (Party::Far, B)] {
            let [routed, floating] =
                [To::Routed, To::Floating].map(|to| self.destination(to, router, 0).0);
            let inside = enter(router);
            self.scene.sh(place, &format!("{inside} ip address add {routed} dev lo; {inside} ip address add {floating}/24 dev eth0"));
            self.scene.sh(
                A,
                &format!(
                    "{main} ip route add {routed} via {}",
                    self.addresses[&router]
                ),
            );
        }
        self.scene.sh(A, &format!(
            "{main} ip link add tunnel up type veth peer name tunnel netns {}
            {main} ip address add 10.88.0.1/24 dev tunnel; {main} sysctl net.ipv4.ip_forward=1
            {behind} sh -ec 'ip link set tunnel up; ip address add {BEHIND}/24 dev tunnel; ip route add default via 10.88.0.1'
            for protocol in tcp udp; do
                {main} iptables --table nat --append PREROUTING --protocol $protocol --dport {FORWARDED} --jump DNAT --to {BEHIND}:{TARGET}
            done",
            pid(Party::Behind)
        ));
    }

    fn destination(&self, to: To, server: Party, port: u16) -> (String, u16) {
        let host = match to {
            To::Published(kind, at) => {
                return (
                    self.scene.0.address(at).to_owned(),
                    self.published(server, kind),
                );
            }
            To::Address => self.addresses[&server].clone(),
            To::Tasks => format!("tasks.{}", self.name_of(server)),
            To::Service => self.name_of(server),
            To::Multicast => "239.1.2.3".to_owned(),
            To::Broadcast => "255.255.255.255".to_owned(),
            To::SubnetBroadcast => {
                let (subnet, _) = self.addresses[&server]
                    .rsplit_once('.')
                    .expect("an address");
                format!("{subnet}.255")
            }
            To::Routed => format!("10.99.0.{}", server as u8),
            To::Floating => format!("{}.{}", self.subnet(), 200 + server as u8),
        };
        (host, port)
    }

    fn call(&self, party: Party, request: &Value) -> Result<Vec<String>, String> {
        let socket = self.scene.0.shared(&self.name_of(party));
        let mut stream = UnixStream::connect(socket).expect("a party");
        stream.set_read_timeout(Some(AGREED)).expect("a time limit");
        stream
            .write_all(request.to_string().as_bytes())
            .expect("a request");
        stream.shutdown(Shutdown::Write).expect("its end");
        let result = io::read_to_string(stream)
            .unwrap_or_else(|error| panic!("{party:?} has no result for {request}: {error}"));
        let mut words = result.split(' ').map(str::to_owned);
        match words.next().as_deref() {
            Some("ok") => Ok(words.collect()),
            Some("error") => Err(result),
            _ => panic!("{party:?} has crashed at {request}"),
        }
    }

    /// Why a row fails, if it does. The client waits for each answer for `timeout` seconds.
    pub(super) fn play(&self, row: &Row, timeout: f32) -> Result<(), String> {
        let ((client, sending), (server, listening)) = (row.client, row.server);
        let protocol = format!("{:?}", row.protocol).to_lowercase();
        let address = |party, socket| match socket {
            Socket::Bound => &self.addresses[&party],
            Socket::Unbound | Socket::Connected => ANYWHERE,
        };
        self.last_port.set(self.last_port.get() + 1);
        let port = if row.is_published() {
            TARGET
        } else {
            self.last_port.get()
        };
        if row.protocol != Protocol::Icmp {
            let listen = json!({
                "do": "listen", "protocol": protocol, "address": address(server, listening), "port": port,
                "connects": listening == Socket::Connected, "listens_to_group": row.to == [To::Multicast],
            });
            self.call(server, &listen)
                .map_err(|error| format!("could not listen: {error}"))?;
        }
        let destinations: Vec<_> = row
            .to
            .iter()
            .map(|to| self.destination(*to, server, port))
            .collect();
        let ask = json!({
            "do": "ask", "protocol": protocol, "address": address(client, sending),
            "port": if row.is_from_published { TARGET } else { 0 }, "connects": sending == Socket::Connected,
            "destinations": destinations, "size": row.size, "is_group": row.is_for_group(), "timeout": timeout,
        });
        let answer = self.call(client, &ask);
        for party in [client, server] {
            let closed = self.call(party, &json!({ "do": "close", "timeout": ANSWER }));
            assert!(closed.is_ok(), "{row:?}: {party:?}: {closed:?}");
        }
        match &answer?[..] {
            [] => Ok(()),
            [name, _] if *name != self.name_of(server) => Err(format!("{name} has answered")),
            [_, seen] if self.seen_as(row).is_none_or(|it| it == seen) => Ok(()),
            other => Err(format!("the server has seen another client: {other:?}")),
        }
    }

    /// The client's address at the server, where it is the same with every gateway.
    fn seen_as(&self, row: &Row) -> Option<&str> {
        let party = match (row.client.0, row.server.0) {
            (Party::Far, _)
                if row.is_published()
                    && !row.to.iter().any(|it| matches!(it, To::Published(_, B))) =>
            {
                return Some(self.scene.0.address(B));
            }
            (Party::Outside, _) => Party::Outside,
            (_, Party::Outside) => Party::Host,
            (_, Party::Host) => return None,
            _ if row.is_published() => return None,
            (client, _) => client,
        };
        Some(&self.addresses[&party])
    }
}
