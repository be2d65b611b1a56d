//! States and policies as netlink messages, and back. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use netlink_packet_core::{DecodeError, NlasIterator, Parseable as _, parse_u32};
use netlink_packet_xfrm::{
    Address, AlgAead, EncapTmpl, Id, Mark, ReplayEsn, Selector, UserMapping, UserPolicyInfo,
    UserSaInfo, UserTemplate, XFRM_STATE_ESN, XfrmAttrs, constants,
    policy::ModifyMessage as PolicyMessage, state::ModifyMessage as StateMessage,
};

use crate::xfrm::{
    Policy, PolicyAction, PolicyKey, Rejected, StateId, StateInfo, StateSpec, UdpPorts,
    host::{Effect, PROTOCOL_UDP, Rule},
};

/// The `reqid` of our states: "ovly".
const REQID: u32 = 0x6f76_6c79;

/// Priorities of our policies; the smaller one wins. Other programs are unlikely to choose these numbers.
const ENCRYPT_PRIORITY: u32 = 0x6f76_0001;
const BLOCK_PRIORITY: u32 = 0x6f76_0002;

/// Mask of our part of a mark, and of the whole mark, which includes the peer's number.
const MARK_MASK: u32 = 0xff00_0000;
const FULL_MASK: u32 = u32::MAX;

/// Packets may arrive this many places out of order: the kernel's limit. ESP numbers them before a queue such as `fq_codel`
/// lets one flow overtake another.
const REPLAY_WINDOW: u32 = 4096;

const ALGORITHM: &[u8] = b"rfc4106(gcm(aes))";
const ICV_BITS: u32 = 128;

/// The most bytes that the usual algorithms add to a packet: UDP encapsulation (8), the ESP header (8), an initialisation
/// vector (16), padding and trailer (20) and a check value (32). A tunnel adds an IP header of either family.
const TRANSPORT_OVERHEAD: u32 = 84;
const TUNNEL_OVERHEAD: u32 = TRANSPORT_OVERHEAD + 40;

pub(super) fn state(spec: &StateSpec) -> StateMessage {
    let mut info = UserSaInfo {
        reqid: REQID,
        mode: constants::XFRM_MODE_TRANSPORT,
        flags: XFRM_STATE_ESN,
        id: Id {
            daddr: Address::from_ip(&spec.id.destination),
            spi: spec.id.spi,
            proto: constants::IPPROTO_ESP,
        },
        ..UserSaInfo::default()
    };
    info.source(&spec.source);
    let mut alg_name = [0; 64];
    alg_name[..ALGORITHM.len()].copy_from_slice(ALGORITHM);
    let key = spec.material.key.to_vec();
    let words = REPLAY_WINDOW / u32::BITS;
    let mut nlas = vec![
        XfrmAttrs::EncryptionAlgAead(AlgAead {
            alg_name,
            alg_key_len: 8 * u32::try_from(key.len()).unwrap_or(u32::MAX),
            alg_icv_len: ICV_BITS,
            alg_key: key,
        }),
        XfrmAttrs::ReplayStateEsn(ReplayEsn {
            bmp_len: words,
            replay_window: REPLAY_WINDOW,
            bmp: vec![0; words as usize],
            ..ReplayEsn::default()
        }),
    ];
    if let Some(mark) = spec.mark {
        nlas.push(XfrmAttrs::MarkVal(mark));
        nlas.push(XfrmAttrs::MarkMask(FULL_MASK));
    }
    if let Some(ports) = spec.udp {
        nlas.push(XfrmAttrs::EncapsulationTemplate(EncapTmpl {
            encap_type: constants::UDP_ENCAP_ESPINUDP,
            encap_sport: ports.source,
            encap_dport: ports.destination,
            ..EncapTmpl::default()
        }));
    }
    StateMessage {
        user_sa_info: info,
        nlas,
    }
}

pub(super) fn selector(key: &PolicyKey) -> Selector {
    let mut selector = Selector {
        proto: PROTOCOL_UDP,
        dport: key.port,
        dport_mask: u16::MAX,
        ..Selector::default()
    };
    let any = if key.is_ipv6 {
        IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    } else {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED)
    };
    selector.source_prefix(&any, 0);
    let length = if key.is_ipv6 { 128 } else { 32 };
    selector.destination_prefix(&key.destination.unwrap_or(any), length);
    selector
}

pub(super) fn mark(key: &PolicyKey) -> XfrmAttrs {
    XfrmAttrs::Mark(Mark {
        value: key.mark,
        mask: MARK_MASK,
    })
}

pub(super) fn policy(key: PolicyKey, action: PolicyAction) -> PolicyMessage {
    let (priority, xfrm_action) = match action {
        PolicyAction::Encrypt(_) => (ENCRYPT_PRIORITY, constants::XFRM_POLICY_ALLOW),
        PolicyAction::Block => (BLOCK_PRIORITY, constants::XFRM_POLICY_BLOCK),
    };
    let info = UserPolicyInfo {
        selector: selector(&key),
        priority,
        direction: constants::XFRM_POLICY_OUT,
        action: xfrm_action,
        ..UserPolicyInfo::default()
    };
    let mut nlas = vec![mark(&key)];
    if let (PolicyAction::Encrypt(spi), Some(node)) = (action, key.destination) {
        let template = UserTemplate {
            id: Id {
                daddr: Address::from_ip(&node),
                spi,
                proto: constants::IPPROTO_ESP,
            },
            family: info.selector.family,
            reqid: REQID,
            mode: constants::XFRM_MODE_TRANSPORT,
            aalgos: u32::MAX,
            ealgos: u32::MAX,
            calgos: u32::MAX,
            ..UserTemplate::default()
        };
        nlas.push(XfrmAttrs::Template(vec![template]));
    }
    PolicyMessage {
        user_policy_info: info,
        nlas,
    }
}

fn address(address: Address, family: u16) -> IpAddr {
    if family == constants::AF_INET6 {
        IpAddr::V6(address.to_ipv6())
    } else {
        IpAddr::V4(address.to_ipv4())
    }
}

/// Decodes only what is needed, so that no copy of a key is made.
pub(super) fn decode_state(payload: &[u8]) -> Result<Option<(StateId, StateInfo)>, DecodeError> {
    let info = UserSaInfo::parse(payload)?;
    if info.reqid != REQID || info.id.spi == 0 {
        return Ok(None);
    }
    let rest = payload.get(netlink_packet_xfrm::XFRM_USER_SA_INFO_LEN..);
    let (mut mark, mut udp) = (None, None);
    for attribute in NlasIterator::new(rest.unwrap_or_default()) {
        let attribute = attribute?;
        if attribute.kind() == constants::XFRMA_SET_MARK {
            mark = Some(parse_u32(attribute.value())?);
        } else if attribute.kind() == constants::XFRMA_ENCAP {
            let template = EncapTmpl::parse(attribute.value())?;
            udp = Some(UdpPorts {
                source: template.encap_sport,
                destination: template.encap_dport,
            });
        }
    }
    let id = StateId {
        destination: address(info.id.daddr, info.family),
        spi: info.id.spi,
    };
    let source = address(info.saddr, info.family);
    Ok(Some((id, StateInfo { source, mark, udp })))
}

pub(super) fn decode_packets(payload: &[u8]) -> Result<Option<(StateId, u64)>, DecodeError> {
    let packets = UserSaInfo::parse(payload)?.lifetime_cur.packets;
    Ok(decode_state(payload)?.map(|(id, _)| (id, packets)))
}

pub(super) fn decode_rejected(payload: &[u8]) -> Result<Option<(StateId, Rejected)>, DecodeError> {
    let stats = UserSaInfo::parse(payload)?.stats;
    let rejected = Rejected {
        replay: u64::from(stats.replay_window) + u64::from(stats.replay),
        integrity: stats.integrity_failed.into(),
    };
    Ok(decode_state(payload)?.map(|(id, _)| (id, rejected)))
}

/// Decodes the notification that one of our states has decrypted a packet from an unexpected port of its sender.
pub(in crate::xfrm) fn decode_mapping(payload: &[u8]) -> Option<SocketAddr> {
    let mapping = UserMapping::parse(payload).ok()?;
    let [old, new] =
        [mapping.old_saddr, mapping.new_saddr].map(|it| address(it, mapping.id.family));
    // ESP does not authenticate the address.
    (mapping.reqid == REQID && old == new).then(|| SocketAddr::new(new, mapping.new_sport))
}

pub(super) fn decode_policy(payload: &[u8]) -> Result<Option<Policy>, DecodeError> {
    // The parser does not check the length.
    if payload.len() < netlink_packet_xfrm::XFRM_USER_POLICY_INFO_LEN {
        return Err(DecodeError::from("truncated policy"));
    }
    let PolicyMessage {
        user_policy_info: info,
        nlas,
    } = PolicyMessage::parse(payload)?;
    let is_block = info.action == constants::XFRM_POLICY_BLOCK;
    let is_ours = info.direction == constants::XFRM_POLICY_OUT
        && info.priority
            == if is_block {
                BLOCK_PRIORITY
            } else {
                ENCRYPT_PRIORITY
            };
    if !is_ours {
        return Ok(None);
    }
    let selector = info.selector;
    let mut key = PolicyKey {
        is_ipv6: selector.family == constants::AF_INET6,
        destination: None,
        port: selector.dport,
        mark: 0,
    };
    if selector.prefixlen_d > 0 {
        key.destination = Some(address(selector.daddr, selector.family));
    }
    let mut spi = 0;
    for attribute in nlas {
        if let XfrmAttrs::Mark(mark) = attribute {
            key.mark = mark.value;
        } else if let XfrmAttrs::Template(templates) = attribute {
            spi = templates.first().map_or(0, |template| template.id.spi);
        }
    }
    let action = if is_block {
        PolicyAction::Block
    } else {
        PolicyAction::Encrypt(spi)
    };
    Ok(Some((key, action)))
}

/// Decodes a policy of another program, if it concerns packets to or from the host itself.
pub(super) fn decode_rule(payload: &[u8]) -> Result<Option<Rule>, DecodeError> {
    let info = UserPolicyInfo::parse(payload)?;
    let is_outbound = info.direction == constants::XFRM_POLICY_OUT;
    let is_ours = is_outbound && [ENCRYPT_PRIORITY, BLOCK_PRIORITY].contains(&info.priority);
    if is_ours || !is_outbound && info.direction != constants::XFRM_POLICY_IN {
        return Ok(None);
    }
    let selector = info.selector;
    let prefix = |first, length| {
        IpNet::new(address(first, selector.family), length)
            .map_err(|_too_long| DecodeError::from("invalid prefix length in policy"))
    };
    let mut rule = Rule {
        is_outbound,
        source: prefix(selector.saddr, selector.prefixlen_s)?,
        destination: prefix(selector.daddr, selector.prefixlen_d)?,
        protocol: selector.proto,
        port: (selector.dport, selector.dport_mask),
        mark: 0,
        is_partial: selector.sport_mask != 0 || selector.ifindex != 0,
        priority: info.priority,
        effect: Effect::Pass,
    };
    let rest = payload.get(netlink_packet_xfrm::XFRM_USER_POLICY_INFO_LEN..);
    for attribute in NlasIterator::new(rest.unwrap_or_default()) {
        let attribute = attribute?;
        match attribute.kind() {
            // It only selects packets of an xfrm interface.
            constants::XFRMA_IF_ID if parse_u32(attribute.value())? != 0 => return Ok(None),
            constants::XFRMA_SEC_CTX => rule.is_partial = true,
            // The priority of a sub-policy says nothing about main policies.
            constants::XFRMA_POLICY_TYPE if attribute.value().first() != Some(&0) => {
                (rule.is_partial, rule.priority) = (true, 0);
            }
            constants::XFRMA_MARK | constants::XFRMA_TMPL => {
                let attribute = XfrmAttrs::parse(&attribute)?;
                if let XfrmAttrs::Mark(mark) = attribute {
                    rule.mark = mark.value & mark.mask;
                    rule.is_partial |= mark.mask != 0;
                } else if let XfrmAttrs::Template(templates) = attribute {
                    rule.effect = Effect::Protect(templates.iter().map(overhead).sum());
                }
            }
            _ => {}
        }
    }
    if info.action == constants::XFRM_POLICY_BLOCK {
        rule.effect = Effect::Block;
    }
    Ok(Some(rule))
}

fn overhead(template: &UserTemplate) -> u32 {
    if template.mode == constants::XFRM_MODE_TRANSPORT {
        TRANSPORT_OVERHEAD
    } else {
        TUNNEL_OVERHEAD
    }
}
