//! Certificates, keys, and encrypted networks.

use overlay_api::types::EncryptionStatus;

use crate::{Certificates, family::Family};

pub(super) fn certificates(certificates: &Certificates) -> Vec<Family> {
    let ends = [
        ("node", Some(certificates.node_ends)),
        ("root", certificates.root_ends),
    ];
    let ends = ends
        .into_iter()
        .filter_map(|(certificate, ends)| Some((certificate, ends?)));
    let mut families = vec![
        Family::by(
            "certificate",
            "overlay_certificate_expiry_timestamp_seconds",
            "Expiry time of a certificate, in seconds since the Unix epoch",
            ends,
        ),
        Family::single(
            "overlay_certificate_start_timestamp_seconds",
            "Time this node's certificate becomes valid, in seconds since the Unix epoch",
            certificates.node_begins,
        ),
    ];
    if let Some(rotated) = certificates.keys_rotated {
        families.push(Family::single(
            "overlay_key_rotation_timestamp_seconds",
            "Time the gossip and network encryption keys were last rotated, in seconds since the Unix epoch",
            rotated,
        ));
    }
    families
}

pub(super) fn encryption(status: &EncryptionStatus) -> Vec<Family> {
    let mut families = vec![
        Family::single(
            "overlay_encryption_available",
            "Whether the kernel supports encrypted networks",
            status.available,
        ),
        Family::single(
            "overlay_encryption_peers",
            "Peers with which this node exchanges encrypted traffic",
            status.partners,
        ),
        Family::single(
            "overlay_encryption_settled_peers",
            "Encryption peers for which both sides use the latest keys",
            status.converged,
        ),
        Family::single(
            "overlay_encryption_repairs_total",
            "Repaired xfrm states and policies",
            status.repaired_total,
        ),
        Family::by(
            "reason",
            "overlay_encryption_rejected_packets_total",
            "Incoming packets that ESP has rejected",
            [
                ("replay", status.rejected_replay_total),
                ("integrity", status.rejected_integrity_total),
            ],
        ),
    ];
    if let Some(generation) = status.generation {
        families.push(Family::single(
            "overlay_key_generation",
            "Key generation that this node encrypts with",
            u64::from(generation),
        ));
    }
    families
}
