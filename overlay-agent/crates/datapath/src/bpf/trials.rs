//! Small programs that show what the kernel can do. Its release does not: distributions backport features.

use std::{io, os::unix::net::UnixDatagram};

use nix::{
    libc,
    sys::socket::{getsockopt, sockopt},
};

use super::syscall::{load_program, run_program};

// From `include/uapi/linux/bpf.h`: types of programs, helpers, and their flags.
const TC: u32 = 3;
const XDP: u32 = 6;
const XDP_HAS_FRAGS: u32 = 1 << 5;
const SET_TUNNEL_KEY: i32 = 21;
const ADJUST_ROOM: i32 = 50;
const ROOM_MAC: i32 = 1;
const ENCAP_L3_IPV4: i32 = 1 << 1;
const ENCAP_L4_UDP: i32 = 1 << 4;
const ENCAP_L2_ETH: i32 = 1 << 6;
const DECAP_L3_IPV6: i32 = 1 << 8;

// Operations on 64 bits.
const ADD: u8 = 0x07;
const LOAD_WIDE: u8 = 0x18;
const READ: u8 = 0x79;
const WRITE: u8 = 0x7a;
const CALL: u8 = 0x85;
const SET: u8 = 0xb7;
const COPY: u8 = 0xbf;
const EXIT: u64 = 0x95;

/// The register that points to the end of the stack.
const STACK: u8 = 10;

/// The outer headers of VXLAN over IPv4, bytes.
const OUTER: i32 = 50;

fn instruction(operation: u8, (target, source): (u8, u8), offset: i16, value: i32) -> u64 {
    u64::from(operation)
        | u64::from(target | source << 4) << 8
        | u64::from(offset.cast_unsigned()) << 16
        | u64::from(value.cast_unsigned()) << 32
}

fn set(register: u8, value: i32) -> u64 {
    instruction(SET, (register, 0), 0, value)
}

fn clear_stack(offset: i16) -> u64 {
    instruction(WRITE, (STACK, 0), offset, 0)
}

fn call(helper: i32) -> u64 {
    instruction(CALL, (0, 0), 0, helper)
}

/// Whether programs may read stack that they have not written, as they do when they copy padding.
pub(super) fn unwritten_stack() -> io::Result<bool> {
    let read = instruction(READ, (0, STACK), -8, 0);
    loads(TC, 0, &[clear_stack(-16), read, set(0, 0), EXIT])
}

pub(super) fn ethernet_encapsulation() -> io::Result<bool> {
    const ETHERNET_LENGTH: i32 = 14 << 24;
    let flags = ENCAP_L3_IPV4 | ENCAP_L4_UDP | ENCAP_L2_ETH;
    adjusts_room(OUTER, [flags, ETHERNET_LENGTH])
}

pub(super) fn decapsulation_across_families() -> io::Result<bool> {
    adjusts_room(-OUTER, [DECAP_L3_IPV6, 0])
}

/// Whether `struct bpf_tunnel_key` has a source address, and so 44 bytes.
pub(super) fn tunnel_source() -> io::Result<bool> {
    let mut program: Vec<u64> = (1..=6).map(|word| clear_stack(-8 * word)).collect();
    let key = [
        instruction(COPY, (2, STACK), 0, 0),
        instruction(ADD, (2, 0), 0, -48),
    ];
    program.extend(key);
    program.extend([set(3, 44), set(4, 0), call(SET_TUNNEL_KEY), EXIT]);
    succeeds(&program)
}

pub(super) fn multi_buffer_xdp() -> io::Result<bool> {
    loads(XDP, XDP_HAS_FRAGS, &[set(0, 0), EXIT])
}

#[derive(Clone, Copy, Debug)]
struct NetnsCookie;

nix::getsockopt_impl!(
    NetnsCookie,
    libc::SOL_SOCKET,
    libc::SO_NETNS_COOKIE,
    u64,
    sockopt::GetStruct<u64>
);

pub(super) fn namespace_cookies() -> bool {
    UnixDatagram::unbound().is_ok_and(|socket| getsockopt(&socket, NetnsCookie).is_ok())
}

/// `flags`: their low and their high 32 bits.
fn adjusts_room(bytes: i32, [low, high]: [i32; 2]) -> io::Result<bool> {
    succeeds(&[
        set(2, bytes),
        set(3, ROOM_MAC),
        instruction(LOAD_WIDE, (4, 0), 0, low),
        instruction(0, (0, 0), 0, high),
        call(ADJUST_ROOM),
        EXIT,
    ])
}

fn loads(kind: u32, flags: u32, program: &[u64]) -> io::Result<bool> {
    match load_program(kind, flags, program) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EINVAL)) => {
            Ok(false)
        }
        loaded => loaded.map(|_| true),
    }
}

/// Whether a TC program returns 0 for an IPv4 packet.
fn succeeds(program: &[u64]) -> io::Result<bool> {
    let mut frame = [0; 128];
    frame[12..15].copy_from_slice(&[0x08, 0x00, 0x45]);
    Ok(run_program(&load_program(TC, 0, program)?, &frame)? == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn what_every_supported_kernel_has_is_found() {
        assert!(unwritten_stack().unwrap());
        assert!(ethernet_encapsulation().unwrap());
        assert!(namespace_cookies());
    }

    #[test]
    #[ignore = "needs root"]
    fn an_unknown_flag_and_a_refused_program_are_no_errors() {
        assert!(!adjusts_room(OUTER, [1 << 30, 0]).unwrap());
        assert!(!loads(XDP, 1 << 30, &[set(0, 0), EXIT]).unwrap());
        assert!(!loads(TC, 0, &[EXIT]).unwrap());
    }
}
