//! Manual ESP between two hosts, with the agent's cipher, key length and replay window.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, bail};

use crate::{Machine, Namespace};

/// Whether the kernel has ESP with this cipher. Leaves a state in `scratch`.
pub fn is_supported(scratch: &Namespace) -> bool {
    let address = Ipv4Addr::LOCALHOST.into();
    scratch.ip(&[state(address, address, 0x1001, "")]).is_ok()
}

/// The arguments of `ip` that add the state with which `source` encrypts and `destination` decrypts, the same on
/// both; `further` follows them.
pub fn state(source: IpAddr, destination: IpAddr, spi: u32, further: &str) -> String {
    let key = format!("{spi:08x}").repeat(9);
    format!(
        "xfrm state add src {source} dst {destination} proto esp spi {spi} reqid 1 mode transport flag esn \
         replay-window 1024 aead rfc4106(gcm(aes)) 0x{key} 128 {further}"
    )
}

/// Encrypts all traffic between two machines. Packets that cannot be encrypted are dropped.
pub fn between(machines: &[Machine]) -> Result<()> {
    let [a, b] = machines else {
        bail!("ESP is between two machines, not {}", machines.len());
    };
    for (this, other) in [(a, b), (b, a)] {
        let (own, other) = (this.address(), other.address());
        this.namespace.ip(&[
            state(a.address(), b.address(), 0x1001, ""),
            state(b.address(), a.address(), 0x1002, ""),
            format!(
                "xfrm policy add src {own} dst {other} dir out tmpl src {own} dst {other} proto esp reqid 1 mode \
                 transport"
            ),
        ])?;
    }
    Ok(())
}
