//! The requests for each route, and who may send them.

use std::net::IpAddr;

use overlay_cluster::{consensus::RaftCall, server::Path};
use overlay_model::NodeId;
use serde_json::{Value, json};

use super::{Caller, LEADER, MANAGER, NAMES, OTHER, Scene, VICTIM};

/// Who gets past the door.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum For {
    Tokens,
    /// Members, even with an expired certificate.
    Renewing,
    /// Members and former members.
    Leaving,
    Members,
    Managers,
}

/// A request, who may send it, and the status that they get. Wherever it can, it names another node.
pub(super) struct Row {
    pub(super) body: Body,
    is_for: For,
    status: u16,
}

pub(super) enum Body {
    Json(Value),
    Bytes(Vec<u8>),
}

fn row(body: Value, is_for: For, status: u16) -> Row {
    let body = Body::Json(body);
    Row {
        body,
        is_for,
        status,
    }
}

/// The status that a caller must get; 0: the handshake fails.
pub(super) fn expected(caller: Caller, row: &Row) -> u16 {
    use Caller::{
        Expired, ExpiredAndRemoved, Manager, NoCertificate, OtherSwarm, Removed, Token, Worker,
    };
    match (caller, row.is_for) {
        (OtherSwarm, _) => 0,
        (Token(_), For::Tokens)
        | (Expired, For::Renewing)
        | (Removed, For::Leaving)
        | (Worker, For::Renewing | For::Leaving | For::Members)
        | (Manager, For::Renewing | For::Leaving | For::Members | For::Managers) => row.status,
        (Worker | Manager, For::Tokens) => 409,
        (Removed, _) | (Worker, For::Managers) | (ExpiredAndRemoved, For::Renewing) => 403,
        (NoCertificate | Token(_) | Expired | ExpiredAndRemoved, _) => 401,
    }
}

impl Scene {
    /// What a host says of itself, but with this data-path address.
    fn host(&self, place: usize, data_path: IpAddr) -> Value {
        let own = self.swarm[place].machine().address();
        json!({
            "hostname": NAMES[place], "data_path": data_path, "gossip": format!("{own}:7946"), "control": format!("{own}:2377"),
            "node": self.ids[VICTIM],
        })
    }

    pub(super) fn rows(&self, path: Path, place: usize) -> Vec<Row> {
        let (victim, csr) = (self.ids[VICTIM], &self.csr);
        let at = |place: usize| self.swarm[place].machine().address();
        match path {
            Path::Join => {
                let join = |id, address| json!({"id": id, "node": id, "role": "manager", "csr": csr, "host": self.host(OTHER, address), "commands": overlay_cluster::server::COMMANDS});
                let free = || IpAddr::from([198, 18, rand::random(), rand::random()]);
                let mut rows: Vec<Row> = self.ids[..OTHER]
                    .iter()
                    .map(|id| row(join(*id, free()), For::Tokens, 200))
                    .collect();
                rows.extend(
                    [LEADER, VICTIM]
                        .map(|holder| row(join(self.ids[OTHER], at(holder)), For::Tokens, 409)),
                );
                rows
            }
            Path::Renew => vec![row(
                json!({"csr": csr, "node": self.ids[LEADER]}),
                For::Renewing,
                200,
            )],
            Path::Release => vec![row(
                json!({"holds_log": true, "node": self.ids[LEADER]}),
                For::Leaving,
                200,
            )],
            Path::Relocate => vec![
                row(self.host(place, at(VICTIM)), For::Members, 409),
                row(self.host(place, at(place)), For::Members, 200),
            ],
            Path::Watch | Path::Health => vec![row(json!({}), For::Members, 200)],
            Path::Backup => vec![row(json!({"after": 0}), For::Members, 200)],
            Path::ReturnBackup => vec![row(json!({"node": victim}), For::Members, 404)],
            Path::Request => self.requests(place),
            Path::Raft(call) => {
                // Version, epoch, a vote for the leader in term 0, and empty fields.
                let mut bytes = [[1].as_slice(), &[0; 8], &[0]].concat();
                let mut node = self.ids[LEADER].bits();
                while node >= 0x80 {
                    bytes.push(node as u8 | 0x80);
                    node >>= 7;
                }
                let empty = match call {
                    RaftCall::Vote => 1,
                    RaftCall::Append => 3,
                    RaftCall::Snapshot => 8,
                };
                bytes.push(node as u8);
                bytes.extend(vec![0; 1 + empty]);
                vec![Row {
                    body: Body::Bytes(bytes),
                    is_for: For::Managers,
                    status: 409,
                }]
            }
        }
    }

    /// A manager may change everything, so its changes name nobody, or change nothing.
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub(super) fn requests(&self, place: usize) -> Vec<Row> {
        let (network, address, victim) = (&self.network, self.address, self.ids[VICTIM]);
        let is_manager = place == MANAGER;
        let node = if is_manager { self.ids[OTHER] } else { victim };
        let (nothing, secret, block) = (self.ids[OTHER], [7; 32], format!("{address}/32"));
        let wanted = if is_manager {
            "192.0.2.77".parse().expect("an address")
        } else {
            address
        };
        let authority = json!({"name": "", "certificate": "", "material": ""});
        let new_network = |attachable| {
            json!({
                "id": network, "name": "red", "subnets": [], "ranges": [], "gateways": [], "kept": [], "families": ["Ipv4"],
                "internal": false, "attachable": attachable, "labels": {}, "options": {}, "host_routes": [], "creator": victim,
            })
        };
        let mut join = self.host(VICTIM, self.swarm[VICTIM].machine().address());
        (join["node"], join["role"], join["down"]) = (json!(node), json!("manager"), json!([]));
        let changes = [
            (
                "Init",
                json!({"cluster": nothing, "pools": [], "data_path_port": 4789, "authority": authority, "worker_token": "w", "manager_token": "m", "gossip_secret": secret}),
                409,
            ),
            ("ForceNewCluster", json!({"node": node}), 404),
            ("Join", join, 409),
            (
                "Leave",
                json!({"node": node, "force": true, "down": []}),
                404,
            ),
            (
                "SetRole",
                json!({"node": node, "role": "manager", "down": []}),
                404,
            ),
            (
                "SetAvailability",
                json!({"node": node, "availability": "drain"}),
                404,
            ),
            (
                "SetLabels",
                json!({"node": node, "add": {"a": "b"}, "remove": []}),
                404,
            ),
            (
                "RemoveNode",
                json!({"node": node, "force": true, "is_down": true, "secret": secret}),
                404,
            ),
            ("RotateToken", json!({"role": "manager", "secret": ""}), 400),
            (
                "StartAuthorityRotation",
                json!({"next": authority, "bundle": ""}),
                400,
            ),
            (
                "ReportCertificate",
                json!({"node": node, "authority": "x"}),
                404,
            ),
            ("FinishAuthorityRotation", json!({"force": true}), 409),
            ("RotateKeys", json!({"secret": secret}), 200),
            ("RetireKeys", json!({"oldest": 0}), 200),
            ("CreateNetwork", new_network(false), 409),
            (
                "RemoveNetwork",
                json!({"network": nothing, "endpoints": 0}),
                404,
            ),
            (
                "LeaseBlocks",
                json!({"node": node, "network": network, "families": ["Ipv4"]}),
                404,
            ),
            (
                "LeaseAddress",
                json!({"node": node, "network": network, "address": address}),
                404,
            ),
            (
                "GiveBack",
                json!({"node": node, "network": network, "blocks": [block]}),
                404,
            ),
            ("Reap", json!({"after": 3600}), 200),
            ("SetTimes", json!({}), 200),
            (
                "CreateService",
                json!({"id": nothing, "name": "s", "networks": [nothing], "mode": "vip", "ports": [], "drain_s": 0, "labels": {}, "options": {}}),
                404,
            ),
            (
                "UpdateService",
                json!({"service": nothing, "edit": overlay_cluster::state::ServiceEdit::default()}),
                404,
            ),
            ("RemoveService", json!({"service": nothing}), 404),
            ("SetWorkerNetworks", json!({"limit": 64}), 200),
            ("SetAutolock", json!({"key": null}), 200),
            (
                "UpdateNetwork",
                json!({"network": nothing, "options": {}}),
                404,
            ),
        ];
        let own = [
            (
                "LeaseBlocks",
                json!({"node": victim, "network": network, "families": ["Ipv4"]}),
                200,
            ),
            (
                "LeaseAddress",
                json!({"node": victim, "network": network, "address": wanted}),
                if is_manager { 400 } else { 409 },
            ),
            (
                "GiveBack",
                json!({"node": victim, "network": network, "blocks": [block]}),
                404,
            ),
            (
                "ReportCertificate",
                json!({"node": victim, "authority": "x"}),
                200,
            ),
            ("Change", json!({"CreateNetwork": new_network(true)}), 409),
            ("Promote", json!({"node": victim, "token": "x"}), 403),
            // Last, because the caller is no member afterwards.
            ("Leave", json!({"node": victim, "force": true}), 200),
        ];
        let changes = changes.map(|(name, change, status)| {
            (json!({"Change": {name: change}}), For::Managers, status)
        });
        let own = own.map(|(name, request, status)| (json!({name: request}), For::Members, status));
        let numbered = changes
            .into_iter()
            .chain([(json!({"Invite": {"secrets": []}}), For::Managers, 200)])
            .chain(own)
            .map(|(request, is_for, status)| {
                // The victim has used its own identifier for such a request.
                let is_taken = request.get("LeaseBlocks").is_some();
                let id = if is_taken {
                    victim
                } else {
                    NodeId::from_random(rand::random())
                };
                row(json!({"id": id, "request": request}), is_for, status)
            });
        numbered.collect()
    }
}
