//! The list of all requests, in the order of docs/reference/api.md.

#[cfg(test)]
use super::tests::reference::Reference;
use super::types;

/// Every [`Call`](super::Call) needs this, so the agent cannot answer a request that the page lacks.
#[diagnostic::on_unimplemented(note = "add `{Self}` to `list.rs` of the crate overlay-api")]
pub trait Listed {}

macro_rules! list {
    ($($subject:literal: $($call:ident),+;)+) => {
        $($(impl Listed for types::$call {})+)+

        #[cfg(test)]
        pub(crate) fn describe(reference: &mut Reference) {
            $($(reference.call::<types::$call>($subject);)+)+
        }
    };
}

list! {
    "Networks":
        ListNetworks, NetworkCreate, GetNetwork, NetworkUpdate, NetworkRemove, NetworkPrune, Migration, MigrationStep;
    "Endpoints":
        ListEndpoints, ListAllEndpoints, AttachRequest, DockerAttach, NetworkConnect, EndpointUpdate, Drain, Detach;
    "Services":
        ListServices, ServiceCreate, GetService, ServiceUpdate, ServiceRemove, ListTasks, TaskAttach;
    "Nodes":
        ListNodes, GetNode, NodeUpdate, NodeRemove, ListNodeEndpoints;
    "Swarm":
        SwarmSetup, SwarmInit, SwarmJoin, SwarmUpdate, SwarmRelocate, SwarmLeave, BackupOptions, SwarmRestore;
    "Tokens and keys":
        GetJoinToken, RotateJoinToken, GetRootCa, RotateRootCa, GetGossipKeys, RotateGossipKeys, GetUnlockKey,
        RotateUnlockKey, SwarmUnlock;
    "Troubleshooting":
        GetStatus, GetStats, GetTraffic, ListFlows, Diagnose, Explain, Audit;
}
