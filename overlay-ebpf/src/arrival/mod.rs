//! What a packet that arrives is, and whether its sender may send it.

pub mod admission;
pub mod switch;
pub mod underlay;
