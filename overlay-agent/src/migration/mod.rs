//! `overlay migrate`: gives a network of Docker Swarm another driver or other settings, under its own name.
//!
//! Docker can neither change nor rename a network. So everything moves to a temporary network, the network is created anew, and
//! everything moves back. Each request reads Docker's objects and takes the one step that is due, so a run may end at any point.
//!
//! | module | job |
//! |---|---|
//! | `route`, `leg` | what a network is to become, and which half of the way it is on |
//! | `survey` | reads Docker's objects |
//! | `services`, `nodes` | move services, and other containers |
//! | `plan`, `step` | the two requests |
//! | `record` | which networks were migrated |

mod leg;
pub(crate) mod nodes;
mod plan;
pub(crate) mod record;
mod route;
mod services;
mod step;
mod survey;
#[cfg(test)]
mod tests;

pub(crate) use self::{plan::plan, step::step};
