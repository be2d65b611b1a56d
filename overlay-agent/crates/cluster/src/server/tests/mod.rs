//! The server over real sockets.

mod agents;
mod fuzz;
mod hostile;
mod identities;
mod tokens;
mod watching;
