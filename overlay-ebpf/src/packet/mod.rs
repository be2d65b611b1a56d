//! Headers, and how to read them.

pub mod checksum;
pub mod copy;
pub mod flow;
pub mod frame;
pub mod header;
pub mod quote;
pub mod sctp;
pub mod side;
pub mod transport;
