//! Tests whether the kernel supports the encryption.

use std::net::{IpAddr, Ipv4Addr};

use zeroize::Zeroizing;

use super::{Error, Kernel as _, KeyMaterial, StateId, StateSpec, XfrmSocket};

/// Adds a state that nothing uses and removes it. Call it in a separate namespace.
pub fn probe() -> Result<(), Error> {
    let mut kernel = XfrmSocket::open()?;
    let spi = 0x100;
    let spec = StateSpec {
        id: StateId {
            destination: IpAddr::V4(Ipv4Addr::LOCALHOST),
            spi,
        },
        source: IpAddr::V4(Ipv4Addr::LOCALHOST),
        mark: Some(1),
        udp: None,
        material: KeyMaterial {
            key: Zeroizing::new(rand::random()),
            spi,
        },
    };
    kernel.add(&spec)?;
    kernel.remove(spec.id)
}
