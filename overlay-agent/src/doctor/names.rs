//! DNS for containers.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
    time::{Duration, Instant},
};

use overlay_api::types::Check;
use overlay_dns::{NetnsFile, ResolvConf, is_dns_name};
use overlay_model::count;

use super::{fail, ok, some_of, warn};
use crate::{host_network::routes::everywhere, problems::RETRYING, shared::Shared, upkeep::dns};

/// Timeout for all resolvers together.
const TIMEOUT: Duration = Duration::from_millis(800);

/// A query for the name servers of the root, which every resolver knows: one question, recursion desired.
const QUERY: [u8; 17] = [
    0x6f, 0x76, 0x01, 0x00, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1,
];

/// Whether the DNS server for containers runs.
pub(super) fn server(shared: &Shared) -> Check {
    const NAME: &str = "names";
    let Some(status) = dns::status(shared) else {
        return ok(NAME, "disabled (dns.enabled)");
    };
    if dns::addresses(shared).is_empty() && !shared.settings.outside.enabled {
        return warn(
            NAME,
            "containers have no DNS server, because outside access is disabled",
            "set outside.enabled to true, or dns.enabled to false",
        );
    }
    let failure = shared.names.failure.borrow().clone();
    if let Some(failure) = failure {
        return fail(NAME, failure, RETRYING);
    }
    let problems = status.servers.iter().filter_map(|it| it.problem.clone());
    let problems: Vec<String> = problems.collect();
    if !problems.is_empty() {
        return fail(
            NAME,
            some_of(&problems),
            "free the port or set dns.addresses; the agent retries every second",
        );
    }
    let addresses: Vec<String> = status.answering().map(|it| it.to_string()).collect();
    let listening = format!("the DNS server is listening on {}", some_of(&addresses));
    match (status.pid, status.restarts) {
        (None, _) => ok(NAME, "the DNS server is starting"),
        (Some(_), 0) => ok(NAME, listening),
        (Some(_), restarts) => ok(
            NAME,
            format!("{listening}, after {}", count(restarts, "restart")),
        ),
    }
}

/// Whether the upstream resolvers answer.
pub(super) fn resolvers(shared: &Shared) -> Check {
    const NAME: &str = "resolvers";
    let Some(status) = dns::status(shared) else {
        return ok(NAME, "not used: the DNS server is disabled (dns.enabled)");
    };
    if status.pid.is_none() {
        return ok(NAME, "not used until the DNS server runs");
    }
    let servers = status.upstream;
    if servers.is_empty() {
        return warn(
            NAME,
            "no upstream resolver is configured, so containers cannot resolve external names",
            "add one to /etc/resolv.conf or dns.upstream",
        );
    }
    let mut faults = Vec::new();
    for (server, outcome) in probe(&servers) {
        if let Some(fault) = outcome.fault() {
            faults.push(format!("{server} {fault}"));
        }
    }
    if faults.is_empty() {
        let names: Vec<String> = servers.iter().map(ToString::to_string).collect();
        return ok(NAME, format!("{} responded", some_of(&names)));
    }
    let impact = if faults.len() < servers.len() {
        "some external names take longer to resolve in containers"
    } else {
        "containers cannot resolve external names"
    };
    warn(
        NAME,
        some_of(&faults),
        format!("correct /etc/resolv.conf or dns.upstream; until then, {impact}"),
    )
}

/// Problems that keep containers from resolving each other's names although the server runs.
pub(super) fn containers(shared: &Shared) -> Vec<Check> {
    const NAME: &str = "container names";
    let directory = shared.directory();
    let names = directory.iter().flat_map(|endpoint| {
        let aliases = endpoint.aliases.iter();
        aliases.chain([&endpoint.name]).cloned().collect::<Vec<_>>()
    });
    let networks = shared.desired();
    let networks = networks
        .networks
        .iter()
        .map(|known| known.network.name.clone());
    let invalid: BTreeSet<String> = names
        .chain(networks)
        .filter(|it| !is_dns_name(it))
        .collect();
    let mut checks = Vec::new();
    if !invalid.is_empty() {
        let invalid: Vec<String> = invalid.into_iter().collect();
        checks.push(warn(
            NAME,
            format!("not valid in DNS: {}", some_of(&invalid)),
            "use at most 63 characters between dots: choose a different --alias for an endpoint, or a different name \
             for a network",
        ));
    }
    let files = directory.iter().filter_map(|it| NetnsFile::of(&it.netns));
    // A missing file suggests that `ip netns exec` is not used for that namespace.
    let files: BTreeSet<NetnsFile> = files.filter(|file| file.path().exists()).collect();
    drop(directory);
    if !shared.settings.dns.enabled {
        return checks;
    }
    let ours = &shared.settings.dns.addresses;
    let misconfigured = files.iter().filter(|file| !lists_any(file.path(), ours));
    let misconfigured: Vec<String> = misconfigured
        .map(|it| it.path().display().to_string())
        .collect();
    if let (false, Some(address)) = (misconfigured.is_empty(), ours.first()) {
        checks.push(warn(
            NAME,
            format!(
                "this node's DNS server is not listed in {}",
                some_of(&misconfigured)
            ),
            format!("add `nameserver {address}` there for programs started with `ip netns exec`"),
        ));
    }
    if let (false, Some(daemon)) = (files.is_empty(), name_daemon()) {
        checks.push(warn(
            NAME,
            format!("programs started with `ip netns exec` use the host's {daemon}, which cannot resolve \
                 cluster names"),
            "use `overlay run`, which bypasses it, or stop it",
        ));
    }
    if checks.is_empty() {
        checks.push(ok(NAME, "all names are valid in DNS"));
    }
    checks
}

/// Whether a resolv.conf lists one of these servers.
fn lists_any(file: &Path, servers: &[IpAddr]) -> bool {
    let text = fs::read(file).unwrap_or_default();
    let read = ResolvConf::parse(&String::from_utf8_lossy(&text));
    read.servers
        .iter()
        .any(|server| servers.contains(&server.address))
}

/// A daemon that glibc asks for names before it asks a DNS server.
fn name_daemon() -> Option<&'static str> {
    if Path::new("/var/run/nscd/socket").exists() {
        return Some("nscd");
    }
    let sources = fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default();
    prefers_resolved(&sources).then_some("systemd-resolved")
}

/// Whether the sources of names in nsswitch.conf have `resolve` before `dns`.
fn prefers_resolved(text: &str) -> bool {
    let mut lines = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("hosts:"));
    let sources = lines.next().unwrap_or_default();
    let mut sources = sources.split_whitespace().take_while(|it| *it != "dns");
    sources.any(|source| source == "resolve")
}

/// How a resolver responded to the test query.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Answered,
    /// It responded with an error code.
    Refused,
    /// Its reply does not match the query.
    Invalid,
    TimedOut,
    Unreachable,
}

impl Outcome {
    fn fault(self) -> Option<&'static str> {
        match self {
            Self::Answered => None,
            Self::Refused => Some("refuses queries from this host"),
            Self::Invalid => Some("sends invalid responses"),
            Self::TimedOut => Some("does not respond"),
            Self::Unreachable => Some("is unreachable or not listening"),
        }
    }

    fn of(reply: &[u8]) -> Self {
        const RESPONSE: u8 = 0x80;
        const CODE: u8 = 0x0f;
        const NO_SUCH_NAME: u8 = 3;
        match reply {
            [first, second, flags, code, ..]
                if [*first, *second] == QUERY[..2] && flags & RESPONSE != 0 =>
            {
                if matches!(code & CODE, 0 | NO_SUCH_NAME) {
                    Self::Answered
                } else {
                    Self::Refused
                }
            }
            _ => Self::Invalid,
        }
    }
}

/// Queries all servers in parallel.
fn probe(servers: &[SocketAddr]) -> Vec<(SocketAddr, Outcome)> {
    let deadline = Instant::now() + TIMEOUT;
    let asked: Vec<(SocketAddr, io::Result<UdpSocket>)> = servers
        .iter()
        .map(|server| (*server, send_query(*server)))
        .collect();
    asked
        .into_iter()
        .map(|(server, socket)| {
            let outcome = socket.map_or(Outcome::Unreachable, |socket| {
                receive_reply(&socket, deadline)
            });
            (server, outcome)
        })
        .collect()
}

fn send_query(server: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((everywhere(server.ip()).addr(), 0))?;
    socket.connect(server)?;
    socket.send(&QUERY)?;
    Ok(socket)
}

fn receive_reply(socket: &UdpSocket, deadline: Instant) -> Outcome {
    let mut outcome = Outcome::TimedOut;
    loop {
        // Waiting for the first servers may have used up the time, but later answers may be here already.
        let left = deadline.saturating_duration_since(Instant::now());
        let wait = left.max(Duration::from_millis(1));
        let mut reply = [0; 512];
        let received = socket.set_read_timeout(Some(wait));
        match received.and_then(|()| socket.recv(&mut reply)) {
            Ok(length) => outcome = Outcome::of(&reply[..length]),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Outcome::Unreachable;
            }
            Err(_timeout) => return outcome,
        }
        if outcome != Outcome::Invalid || left.is_zero() {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resolver_fault_is_detected() {
        let bind = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let (silent, gone) = (bind(), bind().local_addr().unwrap());
        let kinds: [(u8, u8, Outcome); 3] = [
            (0, 0, Outcome::Answered),
            (0, 5, Outcome::Refused),
            (1, 0, Outcome::Invalid),
        ];
        let mut expected = vec![
            (silent.local_addr().unwrap(), Outcome::TimedOut),
            (gone, Outcome::Unreachable),
        ];
        let mut answering = Vec::new();
        for (other_id, code, outcome) in kinds {
            let resolver = bind();
            expected.push((resolver.local_addr().unwrap(), outcome));
            answering.push(std::thread::spawn(move || {
                let mut query = [0; 512];
                let (length, from) = resolver.recv_from(&mut query).unwrap();
                query[0] ^= other_id;
                query[2] |= 0x80;
                query[3] |= code;
                resolver.send_to(&query[..length], from).unwrap();
            }));
        }
        let servers: Vec<SocketAddr> = expected.iter().map(|(server, _)| *server).collect();

        assert_eq!(probe(&servers), expected);
        for thread in answering {
            thread.join().unwrap();
        }
    }

    #[test]
    fn resolved_is_asked_only_where_it_comes_before_dns() {
        assert!(prefers_resolved(
            "hosts: files resolve [!UNAVAIL=return] dns\n"
        ));
        assert!(!prefers_resolved("hosts: files dns resolve\n"));
        assert!(!prefers_resolved("passwd: files\n"));
    }
}
