//! The kernel's lists of a network namespace's sockets.

use std::{
    fs::{self, File},
    io::Read as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// The calling thread's namespace; `/proc/self` shows that of the main thread.
const LISTS: &str = "/proc/thread-self/net";

/// The kernel fills a page with whole lines for each read. So a shorter part of a list is its last.
const PAGE: usize = 4096;
const LONGEST_LINE: usize = 256;

/// A list of the calling thread's namespace, such as `tcp6`; empty if there is none.
pub(crate) fn read(name: &str) -> String {
    let file = |name| fs::read_to_string(format!("{LISTS}/{name}")).unwrap_or_default();
    // To list even no socket, the kernel walks the hash table of all namespaces, for up to 10 ms. Few containers use IPv6.
    let is_empty = |counts: String| {
        counts
            .lines()
            .any(|line| line == format!("{}: inuse 0", name.to_uppercase()))
    };
    if matches!(name, "tcp6" | "udp6") && is_empty(file("sockstat6")) {
        return String::new();
    }
    let Ok(mut list) = File::open(format!("{LISTS}/{name}")) else {
        return String::new();
    };
    // Each read walks that table again, also one that only finds the end.
    let (mut text, mut part) = (String::new(), [0; PAGE]);
    loop {
        let length = list.read(&mut part).unwrap_or(0);
        text.push_str(&String::from_utf8_lossy(&part[..length]));
        if length < PAGE - LONGEST_LINE {
            return text;
        }
    }
}

/// The number of bound UDP sockets in the calling thread's namespace. That is much cheaper than their list.
pub(crate) fn count_udp() -> Option<u32> {
    let count = |file: &str, prefix: &str| -> Option<u32> {
        let counts = fs::read_to_string(format!("{LISTS}/{file}")).ok()?;
        let line = counts.lines().find_map(|line| line.strip_prefix(prefix))?;
        line.split(' ').next()?.parse().ok()
    };
    // A kernel may lack IPv6.
    Some(count("sockstat", "UDP: inuse ")? + count("sockstat6", "UDP6: inuse ").unwrap_or(0))
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ListedSocket<'a> {
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    /// The local and remote address, as the kernel formats them.
    pub(crate) ends: [&'a str; 2],
    /// Two hexadecimal digits.
    pub(crate) state: &'a str,
    /// 0 if no process has the socket.
    pub(crate) inode: u64,
}

/// The sockets in a list, `proc_net_tcp` in the kernel's documentation.
pub(crate) fn sockets(list: &str) -> impl Iterator<Item = ListedSocket<'_>> {
    list.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (_number, local, remote, state) =
            (words.next()?, words.next()?, words.next()?, words.next()?);
        Some(ListedSocket {
            local: read_end(local)?,
            peer: read_end(remote)?,
            ends: [local, remote],
            state,
            // It follows the queues, the timer, the retransmissions, the user and the timeout.
            inode: words.nth(5).and_then(|it| it.parse().ok()).unwrap_or(0),
        })
    })
}

fn read_end(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    Some(SocketAddr::new(
        read_address(address)?,
        u16::from_str_radix(port, 16).ok()?,
    ))
}

/// Words of 32 bits in the machine's byte order, each as a number.
fn read_address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| {
        let digits = text.get(at * 8..at * 8 + 8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes())
    };
    match text.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let words = [word(0)?, word(1)?, word(2)?, word(3)?];
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            Some(Ipv6Addr::from(bytes).to_canonical())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use overlay_kernel::netlink::Namespace;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_list_of_several_pages_is_read_to_its_end() {
        let count_all = || {
            let mut bound = Vec::new();
            for _ in 0..100 {
                bound.push(UdpSocket::bind("0.0.0.0:0").unwrap());
                assert_eq!(sockets(&read("udp")).count(), bound.len());
            }
        };

        Namespace::create().unwrap().run(count_all).unwrap();
    }

    #[test]
    fn a_line_of_a_list_is_read() {
        let list = "  sl  local_address rem_address   st tx_queue rx_queue\n  \
                    312: 00000000:12B5 00000000:0000 07 00000000:00000000 00:00000000 00000000     \
                    0        0 23456 2 0000000000000000 0";

        let found: Vec<_> = sockets(list)
            .map(|it| (it.local, it.state, it.inode))
            .collect();

        assert_eq!(found, [(([0; 4], 4789).into(), "07", 23_456)]);
        for (text, expected) in [
            ("0100007F:0050", "127.0.0.1:80"),
            ("0000000000000000FFFF00000100007F:0050", "127.0.0.1:80"),
            ("00000000000000000000000001000000:0050", "[::1]:80"),
        ] {
            assert_eq!(read_end(text), expected.parse().ok());
        }
    }
}
