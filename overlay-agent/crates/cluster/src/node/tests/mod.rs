//! Whole swarms without a kernel: real managers, stores, certificates and watches, in virtual time, on a simulated
//! network.

mod deadline;
mod disks;
mod history;
mod swarm;
mod world;
mod writes;
