//! The cluster as a whole, in Docker's words.

use overlay_api::types::{
    GOSSIP_PORT, GossipKeys, JoinWay, SwarmInitialized, SwarmJoined, SwarmRelocated, UnlockKey,
};
use overlay_model::Role;

use super::{quantity, table, time};

pub(crate) fn swarm_initialized(made: &SwarmInitialized) -> String {
    let id = made.node_id;
    let command = join_command(
        Role::Worker,
        made.worker_token.reveal(),
        &made.address,
        made.gossip_port,
    );
    let key = made.unlock_key.as_ref();
    let key = key.map_or_else(String::new, |key| format!("\n{}", unlock_key(key)));
    format!(
        "Swarm initialized: current node ({id}) is now a manager.\n\n{command}\nTo add a manager to \
         this swarm, run 'overlay swarm join-token manager' and follow the instructions.\n{key}"
    )
}

pub(crate) fn unlock_key(key: &UnlockKey) -> String {
    format!(
        "After a restart, a manager is locked. Run `overlay swarm unlock` there, and enter this key:\n\n    {}\n\n\
         Keep the key away from the managers. If all of them are locked and the key is lost, only a backup helps.\n",
        key.reveal()
    )
}

pub(crate) fn swarm_joined(joined: &SwarmJoined) -> String {
    format!("This node joined a swarm as a {}.\n", joined.role)
}

pub(crate) fn swarm_relocated(relocated: &SwarmRelocated) -> String {
    let SwarmRelocated { address, data_path } = relocated;
    if address.ip() == *data_path {
        format!("This node is found at {address}.\n")
    } else {
        format!(
            "This node is found at {address}, and containers' packets leave from {data_path}.\n"
        )
    }
}

/// How nodes get in; `rotated` says that the token is new.
pub(crate) fn join_way(way: &JoinWay, rotated: bool) -> String {
    let role = way.role;
    let command = join_command(role, way.token.reveal(), &way.address, way.gossip_port);
    if rotated {
        format!("Successfully rotated {role} join token.\n\n{command}")
    } else {
        command
    }
}

pub(super) fn join_command(
    role: Role,
    token: &str,
    address: &impl ToString,
    gossip_port: u16,
) -> String {
    let address = address.to_string();
    let option = if gossip_port == GOSSIP_PORT {
        String::new()
    } else {
        format!("--gossip-port {gossip_port} ")
    };
    format!(
        "To add a {role} to this swarm, run the following command:\n\n    overlay swarm join {option}--token \
         {token} {address}\n"
    )
}

pub(crate) fn gossip_keys(keys: &GossipKeys) -> String {
    let rows = keys.accepted.iter().map(|number| {
        let used = if *number == keys.primary {
            "sends and receives"
        } else {
            "receives"
        };
        vec![number.to_string(), used.to_owned()]
    });
    format!(
        "{}\nrotated {}, every {}\n",
        table(["GENERATION", "USE"], rows),
        time::seconds(keys.rotated),
        quantity::duration(keys.period_s)
    )
}
