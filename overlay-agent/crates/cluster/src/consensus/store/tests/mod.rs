//! Tests of the store by itself.

mod bytes;
mod conformance;
mod crash;
mod format_1;
mod format_1_following;
mod refusals;
