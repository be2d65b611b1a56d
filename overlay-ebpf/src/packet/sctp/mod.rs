//! SCTP (RFC 9260): its checksum, the address lists that the two ends of an association exchange, and how an association
//! is refused.

pub mod abort;
pub mod addresses;
pub mod checksum;

/// Length of the header, bytes. The first chunk follows: its type, its flags, its length.
const HEADER: u32 = 12;

/// Types of chunks that begin an association.
const INIT: u8 = 1;
const INIT_ACK: u8 = 2;
