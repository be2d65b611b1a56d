//! The rules that lead from port 53 to the real ports of Docker's resolver: Docker's, and the ones without state. Pure.
//!
//! Docker's are those of <https://github.com/moby/moby/blob/v28.5.2/libnetwork/resolver_unix.go>, as their tools list them.

/// Our table.
pub(super) const TABLE: &str = "netdev overlay_dns";

const RESOLVER: &str = "127.0.0.11";

/// Stands for 127.0.0.1 in translated queries. The agent of every release asks the real port from 127.0.0.1, and the replies to
/// that must keep their port.
const CLIENT: &str = "127.53.0.1";

/// How Docker writes its rules.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Backend {
    IptablesNft,
    IptablesLegacy,
    Nftables,
}

impl Backend {
    pub(super) const ALL: [Self; 3] = [Self::IptablesNft, Self::IptablesLegacy, Self::Nftables];

    pub(super) fn program(self) -> &'static str {
        match self {
            Self::IptablesNft => "iptables-nft",
            Self::IptablesLegacy => "iptables-legacy",
            Self::Nftables => "nft",
        }
    }

    /// The table of nftables that has the rules.
    pub(super) fn table(self) -> Option<&'static str> {
        match self {
            Self::IptablesNft => Some("ip nat"),
            Self::IptablesLegacy => None,
            Self::Nftables => Some("ip docker-dns"),
        }
    }
}

/// All that Docker's rules say.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Rules {
    pub(super) backend: Backend,
    pub(super) tcp: u16,
    pub(super) udp: u16,
}

impl Rules {
    /// `None` unless the listing has exactly Docker's rules.
    pub(super) fn of_docker(backend: Backend, listing: &str) -> Option<Self> {
        let port = |protocol: &str| {
            let mut lines = listing.lines().filter(|line| line.contains(protocol));
            let (_, port) = lines.find_map(|line| line.split_once(&format!("{RESOLVER}:")))?;
            port.trim().parse().ok()
        };
        let (tcp, udp) = (port("tcp")?, port("udp")?);
        let rules = Self { backend, tcp, udp };
        (sorted_lines(listing) == sorted_lines(&rules.with_state())).then_some(rules)
    }

    /// The rules that our table in this listing has replaced.
    pub(super) fn replaced_in(listing: &str) -> Option<Self> {
        let (_, comment) = listing.split_once("comment \"replaces ")?;
        let mut words = comment.split([' ', '"']);
        let (program, tcp, udp) = (words.next()?, words.next()?, words.next()?);
        Some(Self {
            backend: Backend::ALL
                .into_iter()
                .find(|it| it.program() == program)?,
            tcp: tcp.parse().ok()?,
            udp: udp.parse().ok()?,
        })
    }

    fn for_each_port(self, rule: impl Fn(&str, u16) -> String) -> String {
        rule("tcp", self.tcp) + &rule("udp", self.udp)
    }

    /// Docker's rules, which `nft` or `iptables-restore` can load.
    pub(super) fn with_state(self) -> String {
        if self.backend == Backend::Nftables {
            let queries = self.for_each_port(|protocol, port| {
                format!(
                    "ip daddr {RESOLVER} {protocol} dport 53 counter dnat to {RESOLVER}:{port}\n"
                )
            });
            let replies = self.for_each_port(|protocol, port| {
                format!("ip saddr {RESOLVER} {protocol} sport {port} counter snat to :53\n")
            });
            return format!(
                "table ip docker-dns {{\n\
                 chain dns-dnat {{\ntype nat hook output priority -100; policy accept;\n{queries}}}\n\
                 chain dns-snat {{\ntype nat hook postrouting priority 100; policy accept;\n{replies}}}\n\
                 }}\n"
            );
        }
        let rules = self.for_each_port(|protocol, port| {
            let matched = format!("{RESOLVER}/32 -p {protocol} -m {protocol}");
            format!(
                "-A DOCKER_OUTPUT -d {matched} --dport 53 -j DNAT --to-destination {RESOLVER}:{port}\n\
                 -A DOCKER_POSTROUTING -s {matched} --sport {port} -j SNAT --to-source :53\n"
            )
        });
        format!(
            "-N DOCKER_OUTPUT\n-N DOCKER_POSTROUTING\n\
             -A OUTPUT -d {RESOLVER}/32 -j DOCKER_OUTPUT\n-A POSTROUTING -d {RESOLVER}/32 -j DOCKER_POSTROUTING\n{rules}"
        )
    }

    /// The script that writes our table. Only packets at `lo` pass it, after every rule of Docker's. So it does no harm beside these,
    /// and a dockerd that restarts can add them again with other ports.
    pub(super) fn without_state(self) -> String {
        let Self { backend, tcp, udp } = self;
        let program = backend.program();
        let rules = self.for_each_port(|protocol, port| {
            format!(
                "ip daddr {RESOLVER} {protocol} dport 53 {protocol} dport set {port} goto query\n\
                 ip saddr {RESOLVER} ip daddr != 127.0.0.1 {protocol} sport {port} {protocol} sport set 53 goto reply\n"
            )
        });
        format!(
            "table {TABLE}\ndelete table {TABLE}\ntable {TABLE} {{\n\
             chain query {{\nip saddr 127.0.0.1 ip saddr set {CLIENT}\n}}\n\
             chain reply {{\nip daddr {CLIENT} ip daddr set 127.0.0.1\n}}\n\
             chain resolver {{\ntype filter hook ingress device \"lo\" priority 0; policy accept;\n\
             ip saddr != {RESOLVER} ip daddr != {RESOLVER} accept comment \"replaces {program} {tcp} {udp}\"\n\
             {rules}}}\n}}\n"
        )
    }
}

/// Whether a listing of this backend has Docker's chains, with whatever rules.
pub(super) fn has_dockers_chains(backend: Backend, listing: &str) -> bool {
    backend == Backend::Nftables || listing.contains("DOCKER_OUTPUT")
}

/// The lines of a listing, without those that differ between versions of the tools or say nothing.
fn sorted_lines(listing: &str) -> Vec<String> {
    let is_default = |line: &str| line.starts_with("-P ") && line.ends_with(" ACCEPT");
    let lines = listing.lines().map(str::trim);
    let mut lines: Vec<String> = lines
        .filter(|line| !line.is_empty() && !is_default(line))
        .map(|line| line.replace("dstnat", "-100").replace("srcnat", "100"))
        .collect();
    lines.sort_unstable();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_IPTABLES: &str = "\
-P PREROUTING ACCEPT
-P OUTPUT ACCEPT
-N DOCKER_OUTPUT
-N DOCKER_POSTROUTING
-A OUTPUT -d 127.0.0.11/32 -j DOCKER_OUTPUT
-A POSTROUTING -d 127.0.0.11/32 -j DOCKER_POSTROUTING
-A DOCKER_OUTPUT -d 127.0.0.11/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 127.0.0.11:40001
-A DOCKER_OUTPUT -d 127.0.0.11/32 -p udp -m udp --dport 53 -j DNAT --to-destination 127.0.0.11:40002
-A DOCKER_POSTROUTING -s 127.0.0.11/32 -p tcp -m tcp --sport 40001 -j SNAT --to-source :53
-A DOCKER_POSTROUTING -s 127.0.0.11/32 -p udp -m udp --sport 40002 -j SNAT --to-source :53
";

    const RULES: Rules = Rules {
        backend: Backend::IptablesNft,
        tcp: 40001,
        udp: 40002,
    };

    #[test]
    fn any_change_to_dockers_rules_is_noticed() {
        let read = |listing: &str| Rules::of_docker(Backend::IptablesNft, listing);
        assert_eq!(read(OF_IPTABLES), Some(RULES));

        for changed in [
            format!("{OF_IPTABLES}-A PREROUTING -p tcp -m tcp --dport 80 -j REDIRECT\n"),
            format!("{OF_IPTABLES}-N MINE\n"),
            OF_IPTABLES.replace("-P OUTPUT ACCEPT", "-P OUTPUT DROP"),
            OF_IPTABLES.replace("--sport 40001", "--sport 40003"),
            OF_IPTABLES.replace("-A OUTPUT -d 127.0.0.11/32", "-A OUTPUT"),
            String::new(),
        ] {
            assert_eq!(read(&changed), None, "{changed}");
        }
    }

    #[test]
    fn our_table_says_what_it_replaces() {
        for backend in Backend::ALL {
            let rules = Rules { backend, ..RULES };
            assert_eq!(Rules::replaced_in(&rules.without_state()), Some(rules));
        }
    }
}
