//! What a packet gets on its way to another node.

pub mod ecn;
pub mod egress;
pub mod entropy;
pub mod lane;
pub mod outer;
