//! The receive path, for `from_underlay` and `from_tunnel`. These hooks differ in who removes the outer headers: the program
//! itself, or the kernel's vxlan device.

use overlay_common::{
    address::Address,
    endpoint::{
        ENDPOINT_ENCRYPTED, ENDPOINT_PASSES_HOST_END, ENDPOINT_REVERSE_NAT, Endpoint, EndpointKey,
    },
    marks::{MARK_BORROWED, MARK_OTHER_HOLDER},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::switch::Sources,
    decision::{
        cache::Hints,
        protection::Protection,
        verdict::{Delivery, Verdict},
    },
    packet::copy::copy,
};

use super::{
    TcFrame,
    forward::{
        deliver,
        encapsulate::{self, Tunnel},
        group::{self, Fanout},
        next_hop, oversize, path, sources, stamp,
    },
    mesh,
    origin::Origin,
    outlined::{outlined, outlined_into},
    respond, service,
};
use crate::map::{
    self,
    endpoint::Copied,
    state::{Slot, barrier},
};

#[derive(Default)]
pub(crate) struct Slots {
    origin: Slot<Origin>,
    step: Slot<Step>,
    sources: Slot<Sources>,
    fanout: Slot<Fanout>,
    mesh: mesh::Slots,
}

/// What is left to do after a hook has classified a packet.
// A narrower tag makes LLVM copy the fields through misaligned stack.
#[repr(u64)]
pub(super) enum Step {
    Done(Verdict),
    /// The packet is decapsulated, and this endpoint has its IP destination.
    Endpoint(Copied),
    /// The packet is decapsulated, and is for the next hop behind this host end.
    NextHop(u32),
    /// The packet is no VXLAN, or belongs to the ingress network.
    Mesh,
    /// The frame is for the listeners of this group.
    Group(Address),
}

/// What a hook fills in while it classifies a packet.
pub(super) struct Received<'a> {
    /// At first, that of a client's packet.
    pub(super) origin: &'a mut Origin,
    /// At first, [`Step::Mesh`].
    pub(super) step: &'a mut Step,
    pub(super) sources: &'a mut Slot<Sources>,
}

/// Lets the hook classify a packet, and takes the step that it names. The hook is `from_tunnel` unless `IS_UNDERLAY`.
/// `verdict` must be [`Verdict::PASS`] at first.
#[inline(always)]
pub(super) fn decide<const IS_UNDERLAY: bool>(
    frame: &mut TcFrame,
    slots: &mut Slots,
    hints: &mut Hints,
    verdict: &mut Verdict,
    classify: impl FnOnce(&mut TcFrame, Received<'_>) -> Result<(), Reason>,
) -> Result<(), Reason> {
    let (origin, step) = (slots.origin.zeroed(), slots.step.set(Step::Mesh));
    let sources = &mut slots.sources;
    outlined((), || {
        let received = Received {
            origin,
            step,
            sources,
        };
        classify(frame, received)
    })?;
    barrier();
    let mesh = &mut slots.mesh;
    match step {
        Step::Done(decided) => {
            copy(decided, verdict);
            return Ok(());
        }
        Step::Endpoint(endpoint) => {
            outlined_into(verdict, || {
                to_endpoint::<IS_UNDERLAY>(frame, origin, endpoint, sources)
            })?;
            check_holder(frame, origin, endpoint, hints)?;
            if endpoint.flags & ENDPOINT_REVERSE_NAT == 0 {
                return Ok(());
            }
        }
        Step::NextHop(ifindex) => *verdict = next_hop::to_endpoint(frame, *ifindex)?,
        Step::Mesh => {
            let is_from_client = IS_UNDERLAY && origin.peer == 0;
            if is_from_client {
                path::learn_mtu(frame);
            }
            mesh::inbound(frame, origin, is_from_client, mesh, hints, verdict)?;
            barrier();
            if IS_UNDERLAY && verdict.delivery == Delivery::Pass {
                oversize::prepare_for_host(frame)?;
            }
            return Ok(());
        }
        // The kernel removes the outer headers, and `from_tunnel` sends the copies.
        Step::Group(_) if IS_UNDERLAY => {
            *verdict = Verdict::pass_to_kernel(Walk::LeftToKernel);
            return Ok(());
        }
        Step::Group(address) => {
            let fanout = slots.fanout.set(Fanout::new(origin.vni, *address));
            return outlined_into(verdict, || group::from_peer(frame, fanout));
        }
    }
    let slots = (&mut mesh.parsed, &mut mesh.nat);
    service::reply::to_client(frame, origin.vni, slots, hints, verdict)
}

/// The flow cache would lose the mark of a packet from another holder.
#[inline(never)]
fn check_holder(
    frame: &mut TcFrame,
    origin: &Origin,
    endpoint: &Endpoint,
    hints: &mut Hints,
) -> Result<(), Reason> {
    let may_have_policy = endpoint.flags & ENDPOINT_PASSES_HOST_END != 0;
    stamp::receive(frame, origin.vni, may_have_policy)?;
    barrier();
    hints.is_uncacheable |= matches!(frame.0.mark(), MARK_OTHER_HOLDER | MARK_BORROWED);
    Ok(())
}

/// Whether an endpoint's packets must be encrypted. Fails if they must, and this one was not.
#[inline(always)]
pub(super) fn check_encryption(origin: &Origin, endpoint: &Endpoint) -> Result<Protection, Reason> {
    let required = Protection::from_flag(endpoint.flags & ENDPOINT_ENCRYPTED != 0);
    if required == Protection::Encrypted && origin.protection == Protection::Plain {
        return Err(Reason::Cleartext);
    }
    Ok(required)
}

#[inline(always)]
fn to_endpoint<const IS_UNDERLAY: bool>(
    frame: &mut TcFrame,
    origin: &Origin,
    endpoint: &Endpoint,
    slot: &mut Slot<Sources>,
) -> Result<Verdict, Reason> {
    let walk = if check_encryption(origin, endpoint)? == Protection::Encrypted {
        if !sources::read(frame, slot).is_ok_and(|sources| sources::are_of_peer(sources, origin)) {
            return Err(Reason::ForeignSender);
        }
        Walk::Decrypted
    } else if IS_UNDERLAY && origin.is_in_lane {
        Walk::DirectReceived
    } else if IS_UNDERLAY {
        Walk::Decapsulated
    } else {
        Walk::Tunnelled
    };
    let mut verdict = deliver::into_container(frame, endpoint, walk)?;
    if IS_UNDERLAY && origin.protection == Protection::Encrypted {
        frame.0.unmark();
        // Before Linux 6.15, `redirect_peer` keeps the packet's xfrm states, and the container's kernel would drop it.
        verdict.delivery = Delivery::ThroughHostEnd;
    }
    Ok(verdict)
}

impl Received<'_> {
    /// Responds to a peer's ARP request or neighbour solicitation, whose Ethernet header is at `AT`. Only peers with the kernel's
    /// own VXLAN send them. False if no endpoint of this node has the address `target`.
    #[inline(always)]
    pub(super) fn respond<const AT: usize>(
        &mut self,
        frame: &mut TcFrame,
        target: &Address,
    ) -> Result<bool, Reason> {
        let vni = self.origin.vni;
        let Some(endpoint) = map::endpoint::get(&EndpointKey::new(vni, *target)) else {
            return Ok(false);
        };
        let protection = check_encryption(self.origin, &endpoint)?;
        let peer = map::peer::get(self.origin.peer).ok_or(Reason::NoPeer)?;
        let walk = respond::neighbour::<AT>(frame, target, endpoint.mac)?;
        *self.step = Step::Done(if AT == 0 {
            encapsulate::prepare_device(frame, Tunnel { vni, protection }, peer, walk)?
        } else {
            encapsulate::replace_outer::<AT>(frame, vni, peer)?;
            Verdict::to_peer(peer, walk)
        });
        Ok(true)
    }
}
