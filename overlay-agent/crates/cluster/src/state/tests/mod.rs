//! Tests of the managers' state through its interface: commands in, replies and views out.

mod authority;
mod cooldown;
mod docker;
mod histories;
mod leases;
mod networks;
mod nodes;
mod refusals;
mod requests;
mod services;
mod sharing;
mod takeover;
mod views;
mod vips;
mod world;
