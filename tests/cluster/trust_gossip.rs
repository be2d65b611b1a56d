//! Every kind of gossip message from every kind of caller, against running agents.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    time::{Duration, UNIX_EPOCH},
};

use overlay_cluster::node::Disk;
use overlay_gossip::{
    core::Kind,
    forge::{Fields, Forger, Named},
};
use overlay_model::{Claim, ClusterView, KeyRing, Member, NodeId, RingKey};
use overlay_tests::{
    Container, Host, Swarm, interrupt,
    swarm::{AGREED, Role, await_reply, text},
    traffic::Flood,
};

use crate::fuzz::{counted, gossip};

/// The agents of `owner` and `witness` get the messages. The test speaks for all others, from their hosts.
const NAMES: [&str; 6] = ["manager", "worker", "owner", "witness", "removed", "other"];
const MANAGER: usize = 0;
const WORKER: usize = 1;
const OWNER: usize = 2;
const WITNESS: usize = 3;
const REMOVED: usize = 4;
/// The manager of another swarm.
const OTHER: usize = 5;

const TARGETS: [usize; 2] = [OWNER, WITNESS];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Way {
    Datagram,
    Stream,
}

const WAYS: [Way; 2] = [Way::Datagram, Way::Stream];

/// What a message says of the node that it names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Says {
    Nothing,
    /// That it has an address.
    Claim,
    /// That it is up or down.
    Life,
    /// How far its table is known.
    Position,
}

/// The way on which a member may send a kind of message, and what it says.
fn row(kind: Kind) -> (Option<Way>, Says) {
    match kind {
        Kind::Membership => (Some(Way::Datagram), Says::Life),
        Kind::News | Kind::Answer => (Some(Way::Datagram), Says::Claim),
        Kind::Pulls => (Some(Way::Datagram), Says::Position),
        Kind::Probe | Kind::Leaving | Kind::Ping | Kind::Pong | Kind::UserMessage => {
            (Some(Way::Datagram), Says::Nothing)
        }
        Kind::Members => (Some(Way::Stream), Says::Life),
        Kind::Spans => (Some(Way::Stream), Says::Claim),
        Kind::Heads => (Some(Way::Stream), Says::Position),
        Kind::Hello | Kind::Turn => (Some(Way::Stream), Says::Nothing),
        // Only the side that has accepted a stream ends it.
        Kind::Done => (None, Says::Nothing),
    }
}

/// A sender: its host, the node that it passes for, and its keys.
struct Caller {
    host: usize,
    name: usize,
    forger: Forger,
}

struct Scene {
    /// One on each of the first four hosts, named like the host.
    containers: Vec<(Container, IpAddr)>,
    swarm: Swarm,
    /// The nodes by host, also the removed one and that of the other swarm.
    nodes: Vec<Member>,
    cluster: String,
    view: ClusterView,
    /// The keys before the removal. They are retired now.
    old_keys: KeyRing,
    token: String,
    other_cluster: String,
    /// The last run that a message has named.
    run: u64,
}

fn view_of(host: &Host) -> ClusterView {
    Disk::new(&host.data_dir()).view().expect("a view")
}

fn cluster_of(manager: &Host) -> String {
    let backup = manager.api().get("/swarm/backup").expect("a backup");
    text(&backup, &["swarm"]).expect("a swarm").to_owned()
}

fn eventually(what: &str, holds: impl FnMut() -> bool) {
    interrupt::eventually(AGREED, what, holds);
}

impl Scene {
    fn start() -> Self {
        let mut swarm = Swarm::apart(&NAMES).expect("hosts");
        swarm.init(MANAGER).expect("swarm init");
        swarm.init(OTHER).expect("swarm init");
        for place in WORKER..=REMOVED {
            swarm.join(place, Role::Worker).expect("swarm join");
        }
        swarm.network("blue", &[]).expect("a network");
        let containers = (MANAGER..=WITNESS).map(|place| {
            let guest = swarm.guest(place, "blue", NAMES[place]);
            let (container, eth0) = guest.expect("a container");
            (container, eth0.need_v4().expect("an address").into())
        });
        let containers: Vec<(Container, IpAddr)> = containers.collect();
        for (_, address) in &containers {
            await_reply(&containers[WITNESS].0, *address, AGREED).expect("a reply");
        }
        let [before, other] = [WITNESS, OTHER].map(|place| view_of(&swarm[place]));
        let nodes = NAMES.map(|name| {
            let mut members = before.members.values().chain(other.members.values());
            let found = members.find(|member| member.hostname == name);
            found.expect("a member").clone()
        });
        let other_cluster = cluster_of(&swarm[OTHER]);
        for place in [WORKER, REMOVED, OTHER] {
            swarm.host_mut(place).stop_agent().expect("a stop");
        }

        let manager = &swarm[MANAGER];
        let removal = manager.overlay(&["node", "rm", "--force", "removed"]);
        removal.expect("node rm");
        // One key at a time, so that the agents never lose each other.
        for _ in 0..2 {
            let rotation = manager.overlay(&["swarm", "keys", "--rotate"]);
            rotation.expect("a new key");
            let index = manager.status().expect("a status")["cluster"]["index"].as_u64();
            eventually("the workers have the key", || {
                let has_it = |place: &usize| Some(view_of(&swarm[*place]).index) >= index;
                TARGETS.iter().all(has_it)
            });
        }
        let view = view_of(&swarm[WITNESS]);
        assert!(view.keys.key(before.keys.primary).is_none());
        let cluster = cluster_of(manager);
        let token = swarm.token(Role::Manager).expect("a token");
        swarm.host_mut(MANAGER).stop_agent().expect("a stop");
        let now = UNIX_EPOCH.elapsed().expect("a clock").as_millis();
        Self {
            containers,
            swarm,
            nodes: nodes.into(),
            cluster,
            view,
            old_keys: before.keys,
            token,
            other_cluster,
            run: now.try_into().expect("a time"),
        }
    }

    /// A caller with the swarm's present keys.
    fn member(&self, host: usize, name: usize) -> Caller {
        let forger = Forger::new(&self.cluster, self.nodes[name].id, &self.view.keys);
        Caller { host, name, forger }
    }

    /// A secret under the number of the swarm's present key.
    fn posing(&self, secret: [u8; 32]) -> KeyRing {
        let number = self.view.keys.primary;
        KeyRing {
            primary: number,
            keys: vec![RingKey { number, secret }],
        }
    }

    /// Fields that say of the node `about` that it has the address of the container on the host `of`, by the latest of
    /// all leases; and of any node but the caller, that it is down at the caller's address.
    fn fields(&mut self, caller: &Caller, to: usize, about: usize, of: usize) -> Fields {
        self.run += 1000;
        let named = |place: usize, at: usize| Named {
            node: self.nodes[place].id,
            address: self.nodes[at].gossip,
            run: self.run,
        };
        let name = format!("forged-{}", self.run);
        Fields {
            from: named(caller.name, caller.host),
            to: named(to, to),
            about: named(about, caller.host),
            is_down: about != caller.name,
            claim: Claim {
                origin: overlay_model::policy::Origin::Plain,
                vni: self.view.network("blue").expect("blue").network.vni,
                address: self.containers[of].1,
                endpoint: name.clone(),
                name,
                mac: None,
                aliases: Vec::new(),
                task: None,
                index: u64::MAX,
            },
        }
    }

    /// [`Self::fields`] as messages of a member, with the receiver's present life where they need it.
    fn messages(
        &self,
        caller: &mut Caller,
        to: usize,
        mut fields: Fields,
        kind: Kind,
    ) -> Vec<Vec<u8>> {
        if kind == Kind::Membership {
            let question = [Kind::Hello, Kind::Turn].map(|kind| fields.messages(kind));
            let answer = self.send(caller, to, Way::Stream, &question.concat());
            let answer = answer.expect("a handshake");
            let listed = |frame: &Vec<u8>| Named::listed(frame, fields.to.node);
            fields.to = answer.iter().find_map(listed).expect("its life");
        }
        fields.messages(kind)
    }

    /// Sends messages, and returns the answers on a stream that got past its handshake.
    fn send(
        &self,
        caller: &mut Caller,
        to: usize,
        way: Way,
        messages: &[Vec<u8>],
    ) -> Option<Vec<Vec<u8>>> {
        let (node, address): (NodeId, SocketAddr) = (self.nodes[to].id, self.nodes[to].gossip);
        let forger = &mut caller.forger;
        let sent = self.swarm[caller.host].namespace().run(|| match way {
            Way::Datagram => {
                let socket = UdpSocket::bind("0.0.0.0:0")?;
                for message in messages {
                    socket.send_to(&forger.datagram(node, message)?, address)?;
                }
                Ok(None)
            }
            Way::Stream => {
                let stream = TcpStream::connect(address)?;
                stream.set_read_timeout(Some(AGREED))?;
                forger.stream(stream, node, messages)
            }
        });
        sent.expect("a namespace").expect("the messages are sent")
    }

    /// Sends a member's messages, and waits until they are handled. None of them may be refused.
    fn deliver(&self, caller: &mut Caller, to: usize, way: Way, messages: &[Vec<u8>]) {
        let malformed = || counted(&self.swarm[to], "gossip", "malformed");
        let before = malformed();
        assert_eq!(
            self.send(caller, to, way, messages).is_some(),
            way == Way::Stream
        );
        // The agent has closed a stream by now, and handles datagrams in order. An empty one is malformed.
        self.send(caller, to, Way::Datagram, &[Vec::new()]);
        eventually("the last datagram is counted", || malformed() > before);
        assert_eq!(malformed(), before + 1, "{messages:?}");
    }

    /// A member tells both agents that it is up, or that it leaves.
    fn announce(&mut self, caller: &mut Caller, is_up: bool) {
        for to in TARGETS {
            let fields = self.fields(caller, to, caller.name, caller.name);
            let messages = if is_up {
                vec![fields.announcement()]
            } else {
                fields.messages(Kind::Leaving)
            };
            self.deliver(caller, to, Way::Datagram, &messages);
        }
    }

    /// The endpoints that an agent knows: address, node and name.
    fn endpoints(&self, place: usize) -> BTreeSet<(IpAddr, String, String)> {
        let network = self.swarm[place].api().get("/networks/blue?verbose=true");
        let network = network.expect("a network");
        let all = network["containers"].as_array().expect("containers").iter();
        all.map(|container| {
            let field = |name| text(container, &[name]).expect("a field").to_owned();
            let address = field("ipv4");
            let (address, _length) = address.split_once('/').expect("a prefix");
            let address = address.parse().expect("an address");
            (address, field("node"), field("name"))
        })
        .collect()
    }

    /// No address is ever seen at a node that has no lease for it, no endpoint is disconnected, and both agents soon see
    /// each other's endpoint as it is.
    fn assert_unharmed(&self, case: &str) {
        for place in TARGETS {
            eventually(case, || {
                let seen = self.endpoints(place);
                for (address, node, _) in &seen {
                    let holder = self.containers.iter().position(|(_, held)| held == address);
                    assert_eq!(holder.map(|at| NAMES[at]), Some(node.as_str()), "{case}");
                }
                TARGETS.into_iter().all(|at| {
                    let name = NAMES[at].to_owned();
                    seen.contains(&(self.containers[at].1, name.clone(), name))
                })
            });
            let own = self.swarm[place].api().get("/endpoints").expect("a list");
            assert_eq!(own[0]["state"], "up", "{case}");
        }
    }

    /// Once the caller has left, each agent counts exactly the other as alive.
    fn assert_alive(&mut self, caller: &mut Caller, case: &str) {
        self.announce(caller, false);
        for place in TARGETS {
            eventually(case, || gossip(&self.swarm[place], "alive") == 1);
        }
    }
}

/// Callers without a present key, or without a place in the swarm: nothing of theirs is opened.
fn outsiders_are_refused(scene: &mut Scene) {
    let mut token = [0; 32];
    token.copy_from_slice(&scene.token.as_bytes()[scene.token.len() - 32..]);
    let other_secret = view_of(&scene.swarm[OTHER]).keys.keys[0].secret;
    let [no_key, token, foreign] = [[0; 32], token, other_secret].map(|key| scene.posing(key));
    let (old, present) = (scene.old_keys.clone(), scene.view.keys.clone());
    let (ours, theirs) = (scene.cluster.clone(), scene.other_cluster.clone());
    let callers = [
        ("no key", OTHER, WORKER, &ours, &no_key, "bad-tag"),
        ("a token", OTHER, OTHER, &ours, &token, "unknown-sender"),
        ("a token", OTHER, MANAGER, &ours, &token, "bad-tag"),
        (
            "another cluster",
            OTHER,
            OTHER,
            &theirs,
            &foreign,
            "unknown-sender",
        ),
        (
            "another cluster",
            OTHER,
            WORKER,
            &theirs,
            &foreign,
            "bad-tag",
        ),
        (
            "another cluster, our key",
            OTHER,
            WORKER,
            &theirs,
            &present,
            "bad-tag",
        ),
        ("removed", REMOVED, REMOVED, &ours, &old, "unknown-sender"),
        (
            "removed, our key",
            REMOVED,
            REMOVED,
            &ours,
            &present,
            "unknown-sender",
        ),
        ("removed", REMOVED, WORKER, &ours, &old, "unknown-key"),
        // The gossip shows no certificates. A node whose certificate has expired gets no new keys.
        ("expired", WORKER, WORKER, &ours, &old, "unknown-key"),
    ];
    for (who, host, name, cluster, keys, reason) in callers {
        let forger = Forger::new(cluster, scene.nodes[name].id, keys);
        let mut caller = Caller { host, name, forger };
        for kind in Kind::ALL {
            let case = format!("{who} as {}: {kind:?}", NAMES[name]);
            let messages = scene.fields(&caller, WITNESS, OWNER, OWNER).messages(kind);
            let refused = || counted(&scene.swarm[WITNESS], "gossip/udp", reason);
            let expected = refused() + messages.len() as u64;

            for way in WAYS {
                assert_eq!(
                    scene.send(&mut caller, WITNESS, way, &messages),
                    None,
                    "{case}"
                );
            }

            eventually(&case, || refused() == expected);
        }
        scene.assert_unharmed(who);
    }
    for event in ["malformed", "unleased-claims"] {
        assert_eq!(counted(&scene.swarm[WITNESS], "gossip", event), 0);
    }
}

/// A member speaks in its own name about itself, about another member and about a removed node.
fn a_member_is_believed_only_about_its_leases(scene: &mut Scene, host: usize) {
    let mut caller = scene.member(host, host);
    for (kind, way) in Kind::ALL
        .into_iter()
        .flat_map(|kind| WAYS.map(|way| (kind, way)))
    {
        let (right_way, says) = row(kind);
        let case = format!("{}: {kind:?} by {way:?}", NAMES[host]);
        if right_way != Some(way) {
            let messages = scene.fields(&caller, WITNESS, OWNER, OWNER).messages(kind);
            let before = counted(&scene.swarm[WITNESS], "gossip", "malformed");
            scene.send(&mut caller, WITNESS, way, &messages[..1]);
            eventually(&case, || {
                counted(&scene.swarm[WITNESS], "gossip", "malformed") == before + 1
            });
            continue;
        }
        scene.announce(&mut caller, true);
        for about in [host, OWNER, REMOVED] {
            for to in TARGETS {
                let case = format!("{case} about {} to {}", NAMES[about], NAMES[to]);
                let counter = match (says, about) {
                    (Says::Claim | Says::Life, REMOVED) => Some("unknown-owners"),
                    (Says::Claim, about) if about == host => Some("unleased-claims"),
                    _ => None,
                };
                let count =
                    |scene: &Scene| counter.map(|name| counted(&scene.swarm[to], "gossip", name));
                let before = count(scene);
                let fields = scene.fields(&caller, to, about, OWNER);
                let messages = scene.messages(&mut caller, to, fields, kind);

                scene.deliver(&mut caller, to, way, &messages);

                assert!(counter.is_none() || count(scene) > before, "{case}");
                scene.assert_unharmed(&case);
            }
        }
        match says {
            Says::Claim => {
                // The same message counts for an address of its own lease.
                let fields = scene.fields(&caller, WITNESS, host, host);
                scene.deliver(&mut caller, WITNESS, way, &fields.messages(kind));
                let Claim { address, name, .. } = fields.claim;
                let claimed = (address, NAMES[host].to_owned(), name);
                eventually(&case, || scene.endpoints(WITNESS).contains(&claimed));
            }
            Says::Life => scene.assert_alive(&mut caller, &case),
            Says::Position | Says::Nothing => {}
        }
    }
    scene.assert_alive(&mut caller, NAMES[host]);
}

/// The shared key lets a member seal in another's name. That takes no address either, and the real node comes back.
fn a_member_in_the_name_of_another_takes_no_address(scene: &mut Scene, host: usize) {
    let mut caller = scene.member(host, OWNER);
    for kind in Kind::ALL {
        let fields = scene.fields(&caller, WITNESS, OWNER, WITNESS);
        let messages = scene.messages(&mut caller, WITNESS, fields, kind);
        for way in WAYS {
            scene.send(&mut caller, WITNESS, way, &messages);
        }
    }
    scene.assert_unharmed(NAMES[host]);
    let (witness, owner) = (&scene.containers[WITNESS].0, scene.containers[OWNER].1);
    await_reply(witness, owner, AGREED).expect("a reply");
}

#[test]
fn no_gossip_message_of_any_caller_takes_an_address_or_disconnects_an_endpoint() {
    let mut scene = Scene::start();
    let (witness, owner) = (&scene.containers[WITNESS].0, scene.containers[OWNER].1);
    let pings = Flood::start(witness.namespace(), owner, Duration::from_millis(20));
    let pings = pings.expect("pings");

    outsiders_are_refused(&mut scene);
    for host in [MANAGER, WORKER] {
        let mut caller = scene.member(host, host);
        scene.announce(&mut caller, false);
    }
    for host in [WORKER, MANAGER] {
        a_member_is_believed_only_about_its_leases(&mut scene, host);
    }
    let pings = pings.stop().expect("counts");
    assert!(pings.is_complete(), "{pings:?}");

    for host in [WORKER, MANAGER] {
        a_member_in_the_name_of_another_takes_no_address(&mut scene, host);
    }
    for place in TARGETS {
        let host = &scene.swarm[place];
        assert_eq!(gossip(host, "withdrawn"), 0);
        let log = fs::read_to_string(host.log_file()).expect("a log");
        assert!(!log.contains("panicked") && !log.contains("BUG"), "{log}");
    }
}
