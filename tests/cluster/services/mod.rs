//! Services on real agents: nginx tasks by `overlay run --service`, balanced, published and moved. Needs root and
//! nginx.

mod balance;
mod clients;
mod driver;
mod failures;
mod idleness;
mod large;
mod names;
mod networks;
mod ports;
mod restarts;
mod scene;
mod sockets;
mod tools;
mod walkthrough;
