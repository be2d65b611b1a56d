//! Replaces Docker's NAT rules for DNS in a container by rules without state, and puts them back. docs/internals/names.md says why.
//!
//! Our table is the only record of that, and needs no agent.

mod text;

use std::{fs, io, path::Path};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_kernel::netlink::{self, Namespace, table_names};

use self::text::{Backend, Rules, TABLE};
use super::{
    docker_bridges, firewall,
    nft::{self, RulesError},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "the container has other firewall rules than Docker's for DNS, such as those of Docker's routing mesh"
    )]
    OtherRules,
    #[error("the agent does not answer DNS queries in the container")]
    InUse,
    #[error("Docker's resolver has drawn the agent's port")]
    SamePort,
    #[error(transparent)]
    Namespace(#[from] netlink::Error),
    #[error(transparent)]
    Nft(#[from] RulesError),
    #[error(transparent)]
    Iptables(#[from] io::Error),
}

impl Error {
    /// Whether another attempt would end the same way.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::OtherRules | Self::SamePort)
    }
}

/// The firewall tables of the calling thread's namespace.
#[derive(Debug, Default)]
struct Tables {
    has_ours: bool,
    /// The backends that have the table in which Docker would put its rules.
    of_docker: Vec<Backend>,
    has_others: bool,
}

impl Tables {
    /// This runs no program, because a restarted agent does it for every container.
    fn read() -> Result<Self, Error> {
        let mut tables = Self::default();
        for name in table_names()? {
            match Backend::ALL
                .into_iter()
                .find(|it| it.table() == Some(&name))
            {
                Some(backend) => tables.of_docker.push(backend),
                None if name == TABLE => tables.has_ours = true,
                None => tables.has_others = true,
            }
        }
        // The file is missing until the module is loaded. A table of iptables-legacy can only be emptied.
        let legacy = fs::read_to_string("/proc/thread-self/net/ip_tables_names");
        for name in legacy.unwrap_or_default().lines() {
            if name == "nat" {
                tables.of_docker.push(Backend::IptablesLegacy);
            } else {
                tables.has_others = true;
            }
        }
        Ok(tables)
    }

    /// The listing of the table that has Docker's chains.
    fn find_dockers(&self) -> Result<Option<(Backend, String)>, Error> {
        for &backend in &self.of_docker {
            let listing = match (backend, backend.table()) {
                (Backend::Nftables, Some(table)) => nft::table(table)?,
                _ => firewall::run(backend.program(), "--wait 5 --table nat --list-rules", "")?,
            };
            if text::has_dockers_chains(backend, &listing) {
                return Ok(Some((backend, listing)));
            }
        }
        Ok(None)
    }
}

/// Succeeds if Docker's rules are replaced afterwards. Otherwise they are as they were. They stay while `are_in_use`, because a query
/// on its way through them would lose its reply.
pub(crate) fn replace(namespace: &Path, are_in_use: bool) -> Result<(), Error> {
    Namespace::open(namespace)?.run(|| {
        let tables = Tables::read()?;
        let has_others = tables.has_others || tables.of_docker.len() > 1;
        if has_others && !tables.has_ours {
            return Err(Error::OtherRules);
        }
        let Some((backend, listing)) = tables.find_dockers()? else {
            return tables.has_ours.then_some(()).ok_or(Error::OtherRules);
        };
        match Rules::of_docker(backend, &listing).filter(|_| !has_others) {
            None => Err(Error::OtherRules),
            Some(_) if are_in_use => Err(Error::InUse),
            Some(rules) => swap(rules),
        }
    })?
}

fn swap(rules: Rules) -> Result<(), Error> {
    // The socket programs lead any client to that port, and its replies must keep it.
    if [rules.tcp, rules.udp].contains(&DnsWantedEvents::SERVER.port()) {
        return Err(Error::SamePort);
    }
    let ours = rules.without_state();
    if let Some(table) = rules.backend.table() {
        return Ok(nft::load(&format!("{ours}delete table {table}\n"))?);
    }
    nft::load(&ours)?;
    if let Err(error) = load_iptables(rules.backend, "--wait 5", "") {
        delete_ours()?;
        return Err(error.into());
    }
    Ok(())
}

/// Gives a container Docker's rules back. Returns whether they were replaced.
pub(crate) fn restore(namespace: &Path) -> Result<bool, Error> {
    Namespace::open(namespace)?.run(|| {
        let tables = Tables::read()?;
        if !tables.has_ours {
            return Ok(false);
        }
        if tables.find_dockers()?.is_none() {
            let rules = Rules::replaced_in(&nft::table(TABLE)?).ok_or(Error::OtherRules)?;
            match rules.backend {
                Backend::Nftables => nft::load(&rules.with_state())?,
                backend @ (Backend::IptablesNft | Backend::IptablesLegacy) => {
                    load_iptables(backend, "--wait 5 --noflush", &rules.with_state())?;
                }
            }
        }
        delete_ours()?;
        Ok(true)
    })?
}

/// The same for all containers; returns how many had our rules. DNS works with these, too, so a failure is no error.
pub(crate) fn restore_all() -> usize {
    let files = fs::read_dir(docker_bridges::NAMESPACES)
        .into_iter()
        .flatten()
        .flatten();
    files
        .filter(|file| matches!(restore(&file.path()), Ok(true)))
        .count()
}

fn delete_ours() -> Result<(), RulesError> {
    nft::load(&format!("delete table {TABLE}\n"))
}

fn load_iptables(backend: Backend, options: &str, rules: &str) -> io::Result<()> {
    let program = format!("{}-restore", backend.program());
    firewall::run(&program, options, &format!("*nat\n{rules}COMMIT\n")).map(drop)
}
