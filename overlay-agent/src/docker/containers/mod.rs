//! What Docker's containers get: interfaces, names, services, ports and rules. `starting` gives them what it can before they run,
//! and `comparison` keeps all of it up to date while they do.

mod comparison;
pub(super) mod detours;
mod images;
mod interfaces;
mod labelled;
mod labels;
pub(super) mod moves;
mod networks;
pub(super) mod policies;
mod routers;
mod signals;
pub(super) mod starting;
mod task_states;
mod traefik;

pub(super) use self::{comparison::Comparison, labels::has_labelled_ports};
