//! Traffic between namespaces and its results: pings, floods and sweeps, echoed messages (over SCTP, too), forged
//! datagrams, invalid input, HTTP and DNS requests, captures, and iperf3.

pub mod association;
pub mod capture;
pub mod cleartext;
pub mod dns;
mod echo;
pub mod exchange;
pub mod flood;
pub mod forgery;
pub mod garbage;
pub mod iperf;
pub mod ping;
pub mod raw;
pub mod requests;
pub mod segments;
pub mod sockets;
pub mod sweep;
pub mod udp_server;

pub use association::{Association, SctpServer};
pub use capture::Capture;
pub use cleartext::{Cleartext, Form};
pub use dns::{DnsAnswer, DnsLoad, DnsResults};
pub use exchange::Exchange;
pub use flood::Flood;
pub use forgery::{Forgery, Order};
pub use garbage::Garbage;
pub use iperf::{Iperf, TcpResult, UdpResult};
pub use ping::{Fragmentation, Ping, PingCount, Pinged, ping};
pub use requests::{Attempt, Load, Outcome, Record, RequestKind, Target};
pub use sockets::{Connection, any};
pub use sweep::sweep;
pub use udp_server::UdpServer;
