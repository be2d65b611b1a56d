//! The log entry that is being applied.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::Vni;

use super::history::Touch;

/// Its context, and what it has changed so far in the nodes' view.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Entry {
    /// Its position in the log.
    pub(super) index: u64,
    /// When it was requested, seconds since 1970.
    pub(super) at: u64,
    /// Preferred virtual addresses, by network.
    pub(super) vips: BTreeMap<Vni, Vec<IpAddr>>,
    /// Whether an earlier release proposed it, whose rules for services refused it.
    pub(super) has_former_rules: bool,
    /// See `Request::has_dnsrr_ports`.
    pub(super) has_dnsrr_ports: bool,
    /// See `Request::overlaps_ingress`.
    pub(super) overlaps_ingress: bool,
    pub(super) touched: Vec<Touch>,
    /// Whether earlier views can no longer be updated by changes.
    pub(super) breaks_history: bool,
}

impl Entry {
    pub(super) fn new(index: u64, at: u64) -> Self {
        Self {
            index,
            at,
            vips: BTreeMap::new(),
            has_former_rules: false,
            has_dnsrr_ports: false,
            overlaps_ingress: false,
            touched: Vec::new(),
            breaks_history: false,
        }
    }

    pub(super) fn touch(&mut self, touched: impl IntoIterator<Item = Touch>) {
        self.touched.extend(touched);
    }
}
