//! The ports of packets that may be fragments.

use overlay_common::{flow::Fragment, reason::Reason};
use overlay_ebpf::packet::{
    flow, transport,
    transport::{FragmentKind, Ports},
};

use crate::{
    map::{
        fragment::{ports_of, remember_ports},
        work::Work,
    },
    program::TcFrame,
};

/// The ports of a packet; for a later fragment those of the first one, if that was seen.
#[inline(always)]
pub(in crate::program) fn ports(frame: &TcFrame, work: &mut Work) -> Result<Option<Ports>, Reason> {
    if work.transport.fragment != FragmentKind::Later {
        return transport::ports(frame, &work.transport).map(Some);
    }
    work.fragment = flow::fragment_key(frame, work.vni, &work.transport)?;
    Ok(ports_of(&work.fragment).map(|fragment| flow::ports_of_fragment(&fragment)))
}

/// Stores the ports of a first fragment for the later ones.
#[inline(always)]
pub(in crate::program) fn expect_fragments(
    frame: &TcFrame,
    ports: &Ports,
    work: &mut Work,
) -> Result<(), Reason> {
    if work.transport.fragment != FragmentKind::First {
        return Ok(());
    }
    work.fragment = flow::fragment_key(frame, work.vni, &work.transport)?;
    let fragment: Fragment = flow::fragment(ports);
    remember_ports(&work.fragment, &fragment);
    Ok(())
}
