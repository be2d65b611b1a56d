//! Hosts that protect all their traffic with `IPsec` of their own.

use overlay_tests::{Pair, esp, eventually};

use super::{
    TIMEOUT, exchange_messages,
    external_keys::{ESP, protocols},
};

pub(crate) fn the_hosts_own_ipsec_carries_a_plain_network(pair: &Pair) {
    esp::between(pair.machines()).expect("states and policies");
    for (host, other) in [(&pair.a, 1), (&pair.b, 0)] {
        let other = pair.machines()[other].address();
        let inbound = format!("xfrm policy add src {other} dir in tmpl proto esp");
        host.namespace().ip(&[inbound]).expect("a policy");
        let is_noticed = || {
            host.status()
                .is_ok_and(|status| status["encap"] == "device")
        };
        eventually(TIMEOUT, "is noticed", is_noticed);
    }

    // The containers still have the MTU from before, and send packets of that size.
    let seen = protocols(pair, || exchange_messages(pair));

    assert_eq!(seen, [ESP]);
}
