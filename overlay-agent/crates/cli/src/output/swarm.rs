//! Output of `overlay swarm`, in Docker's words where it has the same command.

use overlay_api::types::{
    GOSSIP_PORT, GossipKeys, JoinInfo, SwarmInitialized, SwarmJoined, SwarmRelocated, UnlockKey,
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
        "To unlock a manager after it restarts, run `overlay swarm unlock` on it and provide the following \
         key:\n\n    {}\n\nDo not store this key on a manager. If all managers are locked and the key is lost, the \
         cluster can only be restored from a backup.\n",
        key.reveal()
    )
}

pub(crate) fn swarm_joined(joined: &SwarmJoined) -> String {
    format!("This node joined a swarm as a {}.\n", joined.role)
}

pub(crate) fn swarm_relocated(relocated: &SwarmRelocated) -> String {
    let SwarmRelocated { address, data_path } = relocated;
    if address.ip() == *data_path {
        format!("This node now advertises {address}.\n")
    } else {
        format!("This node now advertises {address} and uses {data_path} for data path traffic.\n")
    }
}

/// The join command; `rotated` says that the token is new.
pub(crate) fn join_info(info: &JoinInfo, rotated: bool) -> String {
    let role = info.role;
    let command = join_command(role, info.token.reveal(), &info.address, info.gossip_port);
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
            "send and receive"
        } else {
            "receive only"
        };
        vec![number.to_string(), used.to_owned()]
    });
    format!(
        "{}\nlast rotated {}, rotation interval {}\n",
        table(["GENERATION", "USE"], rows),
        time::seconds(keys.rotated),
        quantity::duration(keys.period_s)
    )
}
