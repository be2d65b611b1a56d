//! The DNS server for containers.
//!
//! `zone` holds the names, `lookup` resolves a name for a client, `wire` reads and writes messages, `responder` turns
//! a query into a reply, `engine` asks the resolver of a container engine, `upstream` forwards to the host's resolvers,
//! `exchange` sends a query to one of them, `search` looks in the host's search domains, `quota` keeps clients from
//! crowding each other out, `server` reads the sockets. Implementations of [`DnsClients`] and
//! [`EngineSockets`] find the client behind an address and reach into its namespace. Not here: where addresses and
//! services come from.

mod counters;
mod engine;
mod exchange;
mod lookup;
mod name;
mod netns_file;
mod quota;
mod resolv_conf;
mod responder;
mod reverse;
mod search;
mod server;
#[cfg(test)]
mod testing;
mod upstream;
mod wire;
mod zone;

pub use counters::Counters;
pub use engine::EngineSockets;
pub use lookup::{DnsClient, addresses_of};
pub use name::is_dns_name;
pub use netns_file::NetnsFile;
pub use resolv_conf::ResolvConf;
pub use responder::{DnsClients, Responder, Source};
pub use server::{Listening, Sockets, set_receive_buffer};
pub use upstream::{ResolvConfWatcher, Servers};
pub use zone::{Endpoint, NetworkFacts, Origin, Zone, ZoneChanges};
