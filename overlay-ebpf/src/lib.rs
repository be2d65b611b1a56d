//! The pure part of the data plane: headers, decisions and the bytes that are written, without calls to the kernel.
//! It compiles for the host too, where its tests run.
//!
//! The programs, their maps and the kernel's context live in the binary of this package.

#![cfg_attr(not(test), no_std)]

pub mod arrival;
pub mod decision;
pub mod departure;
pub mod packet;
pub mod response;
