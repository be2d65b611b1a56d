//! Keys and entries as the agent knows them ↔ as the maps hold them. Each file has the name of the module of
//! overlay-common that declares the other form.

mod endpoint;
mod interface;
mod network;
mod node;
mod peer;
mod policy;
mod reply;
mod route;
mod service;
mod socket;
mod switch;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use overlay_common::{
    address::{Address, Mac},
    service::{Ring, Slots},
};
use overlay_model::{BackendId, MacAddress, PeerId, RingSpan, Vni};

/// A key or an entry that maps hold in another form. It survives the round trip, which is what lets an audit compare
/// what it reads with what was planned.
pub(super) trait Codec: Copy {
    /// The other form.
    type Encoded;

    /// As the map holds it.
    fn encode(self) -> Self::Encoded;

    /// As the agent knows it; nothing for what no agent would write.
    fn decode(encoded: Self::Encoded) -> Option<Self>;
}

/// Declares codecs that take one expression each way.
macro_rules! codecs {
    ($($type:ty => $encoded:ty: $encode:expr, $decode:expr;)+) => {$(
        impl Codec for $type {
            type Encoded = $encoded;

            fn encode(self) -> $encoded {
                let encode: fn(Self) -> $encoded = $encode;
                encode(self)
            }

            fn decode(encoded: $encoded) -> Option<Self> {
                let decode: fn($encoded) -> Option<Self> = $decode;
                decode(encoded)
            }
        }
    )+};
}

codecs! {
    // The only key of a map with one entry.
    () => u32: |()| 0, |index| (index == 0).then_some(());
    u32 => u32: |number| number, Some;
    u64 => u64: |number| number, Some;
    PeerId => u32: |peer| peer.0, |number| Some(PeerId(number));
    BackendId => u32: |backend| backend.0, |number| (number != 0).then_some(BackendId(number));
    Vni => u32: u32::from, |number| Vni::try_from(number).ok();
    IpAddr => Address: Address::from, |address| Some(address.into());
    Option<IpAddr> => Address:
        |address| address.map_or(Address::UNSPECIFIED, Address::from),
        |address| Some((!address.is_unspecified()).then(|| address.into()));
    Option<MacAddress> => Mac:
        |mac| mac.map_or([0; 6], |mac| mac.0),
        |mac| Some((mac != [0; 6]).then_some(MacAddress(mac)));
    overlay_model::Slots => Slots: |backends| Slots { backends }, |slots| Some(slots.backends);
    RingSpan => Ring:
        |Self { first, size }| Ring { first, size },
        |Ring { first, size }| Some(Self { first, size });
}

/// For the maps that have entries of the probes, too.
fn network_or_probes(number: u32) -> Option<Vni> {
    Vni::decode(number).or((number == u32::from(Vni::PROBES)).then_some(Vni::PROBES))
}

/// A flag that is set, or none.
fn flag<T: Default>(is_set: bool, flag: T) -> T {
    if is_set { flag } else { T::default() }
}
