//! resolv.conf: reads the host's and writes the containers'.

use std::{
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

/// glibc uses no more resolvers than this.
const MAX_SERVERS: usize = 3;

/// Options that suit the host's resolvers, but not this node's server. It has to be asked for names as they are, waits
/// for slow resolvers, and chooses among them.
const OF_THE_HOST: [&str; 5] = ["ndots", "timeout", "attempts", "rotate", "no-tld-query"];

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ResolvConf {
    /// The resolvers, in order of preference.
    pub servers: Vec<Server>,
    pub search: Vec<String>,
    /// Options as written.
    pub options: Vec<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Server {
    pub address: IpAddr,
    /// The interface to reach a link-local address by, by name or number.
    pub scope: Option<String>,
}

/// How the host asks its resolvers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Patience {
    /// For each query to one resolver.
    pub(crate) timeout: Duration,
    /// How often each resolver is asked.
    pub(crate) attempts: usize,
    /// Whether any resolver may be the first.
    pub(crate) rotates: bool,
}

impl Default for Patience {
    fn default() -> Self {
        ResolvConf::default().patience()
    }
}

impl ResolvConf {
    /// Parses a file. Like other resolvers, it ignores unknown lines; the last `search` or `domain` counts.
    pub fn parse(text: &str) -> Self {
        let mut read = Self::default();
        for line in text.lines() {
            if line.starts_with(['#', ';']) {
                continue;
            }
            let mut words = line.split_whitespace();
            let word = words.next();
            let values = words.map(str::to_owned);
            match word {
                Some("nameserver") => {
                    let server = values.into_iter().next();
                    read.servers
                        .extend(server.and_then(|text| parse_server(&text)));
                }
                Some("search") => read.search = values.collect(),
                Some("domain") => read.search = values.take(1).collect(),
                Some("options") => read.options.extend(values),
                Some(_) | None => {}
            }
        }
        read.servers.truncate(MAX_SERVERS);
        read
    }

    /// The text of a container's file: our resolvers, the host's search domains and those of its options that do not
    /// concern its own resolvers. `ndots:0` lets clients ask for names as they are first, so that no machine in a search
    /// domain takes the place of a container.
    #[must_use]
    pub fn for_container(&self, servers: &[IpAddr]) -> String {
        let servers = servers
            .iter()
            .map(|server| format!("nameserver {server}\n"));
        let search = self.search();
        let search = (!search.is_empty()).then(|| format!("search {}\n", search.join(" ")));
        let is_kept = |option: &&str| !OF_THE_HOST.contains(&key(option));
        let options = self.options.iter().map(String::as_str).filter(is_kept);
        let options: Vec<&str> = options.chain(["ndots:0"]).collect();
        let options = format!("options {}\n", options.join(" "));
        servers.chain(search).chain([options]).collect()
    }

    /// The search domains. A single dot stands for none.
    pub(crate) fn search(&self) -> Vec<&str> {
        let domains = self.search.iter().map(|domain| domain.trim_matches('.'));
        domains.filter(|domain| !domain.is_empty()).collect()
    }

    /// Names with fewer dots are looked for in the search domains.
    pub(crate) fn ndots(&self) -> usize {
        self.number("ndots").unwrap_or(1)
    }

    /// glibc's options, with its limit of attempts. It waits 5 s by default, but so do containers: with Docker's 4 s they still hear
    /// the second resolver, or that there is no answer. So one attempt is the default.
    pub(crate) fn patience(&self) -> Patience {
        let seconds = self.number("timeout").unwrap_or(4).clamp(1, 4);
        Patience {
            timeout: Duration::from_secs(seconds as u64),
            attempts: self.number("attempts").unwrap_or(1).clamp(1, 5),
            rotates: self.options.iter().any(|option| option == "rotate"),
        }
    }

    fn number(&self, option: &str) -> Option<usize> {
        let given = self.options.iter().rev().find(|it| key(it) == option)?;
        given.split_once(':')?.1.parse().ok()
    }
}

fn key(option: &str) -> &str {
    option.split_once(':').map_or(option, |(key, _)| key)
}

fn parse_server(text: &str) -> Option<Server> {
    if let Some((address, scope)) = text.split_once('%') {
        return Some(Server {
            address: address.parse::<Ipv6Addr>().ok()?.into(),
            scope: Some(scope.to_owned()).filter(|scope| !scope.is_empty()),
        });
    }
    Some(Server {
        address: text.parse().ok()?,
        scope: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ResolvConf {
        ResolvConf::parse(text)
    }

    #[test]
    fn what_a_resolver_reads_is_read() {
        let read = parse(
            "# made by hand\n; so it was\nnameserver 192.0.2.53\nnameserver nonsense\n\
             nameserver fe80::1%eth0\n  nameserver\t2001:db8::53  # trailing\ndomain old.example\n\
             search a.example b.example\noptions timeout:1\noptions edns0\nsortlist 10.0.0.0\n",
        );

        let servers: Vec<String> = read
            .servers
            .iter()
            .map(|it| it.address.to_string())
            .collect();
        assert_eq!(servers, ["192.0.2.53", "fe80::1", "2001:db8::53"]);
        assert_eq!(read.servers[1].scope.as_deref(), Some("eth0"));
        assert_eq!(read.search, ["a.example", "b.example"]);
        assert_eq!(read.options, ["timeout:1", "edns0"]);
    }

    #[test]
    fn more_than_three_resolvers_are_not_asked() {
        let text = (1..=5).map(|last| format!("nameserver 192.0.2.{last}\n"));

        assert_eq!(parse(&text.collect::<String>()).servers.len(), 3);
    }

    #[test]
    fn a_container_asks_us_and_keeps_the_hosts_suffixes() {
        let ours: [IpAddr; 1] = ["169.254.53.53".parse().unwrap()];

        let host = parse("nameserver 192.0.2.53\nsearch a.example b.example\noptions edns0\n");
        assert_eq!(
            host.for_container(&ours),
            "nameserver 169.254.53.53\nsearch a.example b.example\noptions edns0 ndots:0\n"
        );
        assert_eq!(
            parse("").for_container(&ours),
            "nameserver 169.254.53.53\noptions ndots:0\n"
        );
    }

    #[test]
    fn what_the_host_sets_for_its_own_resolvers_does_not_reach_a_container() {
        let host = parse(
            "search .\noptions ndots:2 timeout:1 attempts:1\noptions rotate no-tld-query trust-ad\n",
        );

        assert_eq!(
            host.for_container(&["169.254.53.53".parse().unwrap()]),
            "nameserver 169.254.53.53\noptions trust-ad ndots:0\n"
        );
        assert_eq!((host.ndots(), parse("").ndots()), (2, 1));
        let patience = |seconds, attempts, rotates| Patience {
            timeout: Duration::from_secs(seconds),
            attempts,
            rotates,
        };
        assert_eq!(host.patience(), patience(1, 1, true));
        let slow = parse("options timeout:30 attempts:3\n");
        assert_eq!(slow.patience(), patience(4, 3, false));
    }
}
