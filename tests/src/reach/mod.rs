//! Checks that published ports are reachable wherever a plain server on the same host is: through any device, and at
//! any of the host's addresses.

mod clients;
mod tags;

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    sync::atomic::{AtomicU16, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use self::clients::{Client, clients, clients_by_modules, others};
use crate::{
    Namespace, Swarm, Wiring,
    service::{PORT, Service, UdpTask, resolve},
    traffic::{Forgery, Order, RequestKind, SctpServer, Target},
};

const NETWORK: &str = "blue";

/// The port of a plain server on the host.
const PLAIN: u16 = 9090;

/// The first published port.
const FIRST: u16 = 8080;

const TIMEOUT: Duration = Duration::from_secs(2);

/// What the kernel has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kernel {
    /// Only what the agent needs.
    Minimal,
    /// Also SCTP, VLANs and `WireGuard`.
    Complete,
}

/// A request, and how it is sent.
#[derive(Clone, Copy, Debug)]
enum Question<'a> {
    Http,
    Udp,
    Parts(Order),
    Sctp(&'a SctpServer),
}

/// A service with one task.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// The host of its task; clients ask the first one.
    place: usize,
    is_direct: bool,
}

/// The task of a service that publishes one port for all protocols.
struct Task {
    kind: Kind,
    port: u16,
    sctp: Option<SctpServer>,
    _udp: UdpTask,
}

impl Task {
    /// Creates the service, and starts its task.
    fn start(swarm: &Swarm, kernel: Kernel, kind: Kind, port: u16) -> Result<Self> {
        let has_sctp = kernel == Kernel::Complete;
        let protocols = ["tcp", "udp"].into_iter().chain(has_sctp.then_some("sctp"));
        let ports = protocols.map(|protocol| format!("--publish={port}:{PORT}/{protocol}"));
        let ports: Vec<String> = ports.collect();
        let mut options = vec!["--network", NETWORK];
        options.extend(ports.iter().map(String::as_str));
        if kind.is_direct {
            options.extend(["--opt", "dsr"]);
        }
        let service = Service::create(swarm, &name(port), &options)?;
        let udp = UdpTask::start(
            swarm,
            kind.place,
            NETWORK,
            service.name(),
            &format!("task{port}"),
        )?;
        let inside = udp.container.namespace();
        serve_http(inside, PORT)?;
        let sctp = has_sctp
            .then(|| SctpServer::start(inside, PORT))
            .transpose()?;
        service.await_running(1)?;
        Ok(Self {
            kind,
            port,
            sctp,
            _udp: udp,
        })
    }

    /// Asks every question at an address; returns those without an answer.
    fn unanswered(&self, from: &Namespace, own: IpAddr, to: SocketAddr) -> Result<Vec<String>> {
        let mut questions = vec![
            Question::Http,
            Question::Udp,
            Question::Parts(Order::Usual),
            Question::Parts(Order::Reversed),
        ];
        questions.extend(self.sctp.as_ref().map(Question::Sctp));
        let mut silent = Vec::new();
        for question in questions {
            if !is_answered(from, own, to, question)? {
                silent.push(format!("{question:?} from {own} to {to}, {:?}", self.kind));
            }
        }
        Ok(silent)
    }
}

/// Whether a server answers a client that has the address `own`.
fn is_answered(
    from: &Namespace,
    own: IpAddr,
    to: SocketAddr,
    question: Question<'_>,
) -> Result<bool> {
    match question {
        Question::Http => Ok(Target::http(from, to).request()?.is_answered()),
        Question::Udp => {
            let target = Target {
                timeout: TIMEOUT,
                ..Target::udp(from, to, RequestKind::Udp)
            };
            Ok(target.request()?.is_answered())
        }
        Question::Parts(order) => in_parts(from, own, to, order),
        Question::Sctp(server) => {
            let association = server.asked_by(from, to);
            Ok(association.and_then(|it| it.exchange(&[1000])).is_ok())
        }
    }
}

/// Whether a datagram in two fragments is answered. `own` is an address of the client.
pub fn in_parts(client: &Namespace, own: IpAddr, to: SocketAddr, order: Order) -> Result<bool> {
    static NUMBER: AtomicU16 = AtomicU16::new(1);
    let socket = client.udp((own, 0), TIMEOUT)?;
    let forgery = Forgery {
        source: socket.local_addr()?,
        destination: to,
        payload: &[7; 1600],
    };
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    forgery.send_in_parts(client, number, order)?;
    Ok(socket.recv_from(&mut [0; 64]).is_ok())
}

/// The name of the service at a published port.
fn name(port: u16) -> String {
    format!("s{port}")
}

/// A web server, until the test's process ends.
fn serve_http(namespace: &Namespace, port: u16) -> Result<()> {
    let listener = namespace.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)))??;
    let answer = |mut stream: TcpStream| {
        let mut request = BufReader::new(stream.try_clone()?).lines();
        while request
            .next()
            .transpose()?
            .is_some_and(|line| !line.is_empty())
        {}
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nplain\n")
    };
    thread::spawn(move || {
        for stream in listener.incoming() {
            // The client misses an answer that fails.
            drop(stream.and_then(answer));
        }
    });
    Ok(())
}

/// Asks every kind of service by every protocol, from every device and at every address; and from a container at the
/// virtual addresses. `lines` are added to the agents' configuration. Fails with the questions that got no answer.
pub fn check(kernel: Kernel, lines: &str) -> Result<()> {
    let swarm = Swarm::with(Wiring::dual(), &["a", "b", "x"], 2, lines)?;
    // WireGuard hands packets over on any processor, and a task's node drops a fragment that overtakes the first one.
    swarm.underlay().keep_order()?;
    swarm.network(NETWORK, &["--ipv6"])?;
    let mut clients = clients(&swarm)?;
    if kernel == Kernel::Complete {
        clients.extend(clients_by_modules(&swarm)?);
    }
    let others = others(&swarm[0])?;
    serve_http(swarm[0].namespace(), PLAIN)?;
    let kinds = [0, 1].map(|place| [false, true].map(|is_direct| Kind { place, is_direct }));
    let tasks = (FIRST..).zip(kinds.concat());
    let tasks = tasks.map(|(port, kind)| Task::start(&swarm, kernel, kind, port));
    let tasks: Vec<Task> = tasks.collect::<Result<_>>()?;

    check_virtual_addresses(&swarm, &tasks)?;
    for client in &clients {
        for address in client.nearest.iter().chain(&others) {
            check_address(client, *address, &tasks)
                .with_context(|| format!("a client by {}", client.name))?;
        }
    }
    Ok(())
}

fn check_address(client: &Client, address: IpAddr, tasks: &[Task]) -> Result<()> {
    let (from, own) = (&client.namespace, client.own(address));
    ensure!(
        is_answered(from, own, (address, PLAIN).into(), Question::Http)?,
        "a plain server at {address} does not answer"
    );
    let mut silent = Vec::new();
    for task in tasks {
        silent.extend(task.unanswered(from, own, (address, task.port).into())?);
    }
    ensure!(silent.is_empty(), "no answer: {silent:#?}");
    Ok(())
}

fn check_virtual_addresses(swarm: &Swarm, tasks: &[Task]) -> Result<()> {
    let (container, attached) = swarm.guest(0, NETWORK, "inside")?;
    let mut silent = Vec::new();
    for task in tasks {
        let vips = resolve(&swarm[0], NETWORK, &name(task.port))?;
        ensure!(vips.len() == 2, "not one address of each family: {vips:?}");
        for (own, vip) in attached.addresses().into_iter().zip(vips) {
            silent.extend(task.unanswered(container.namespace(), own, (vip, PORT).into())?);
        }
    }
    ensure!(silent.is_empty(), "a container gets no answer: {silent:#?}");
    Ok(())
}
