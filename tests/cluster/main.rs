//! Real agents that become one cluster by `swarm init` and `swarm join`, with real packets. Needs root.

mod backup;
mod encryption;
mod explain;
mod fuzz;
mod hints;
mod histories;
mod leases;
mod looking;
mod managers;
mod maps;
mod metrics;
mod names;
mod partition;
mod published;
mod refusals;
mod relocation;
mod restarts;
mod services_state;
mod tasks;
mod traffic;
mod trouble;
mod trust;
mod trust_gossip;
mod walkthrough;
