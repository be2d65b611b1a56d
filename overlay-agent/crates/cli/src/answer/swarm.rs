//! `overlay swarm …`.

use std::time::Duration;

use overlay_api::{
    Client,
    types::{
        GetGossipKeys, GetJoinToken, GetRootCa, GetUnlockKey, RootCa, RotateGossipKeys,
        RotateJoinToken, RotateRootCa, RotateUnlockKey, SwarmInit, SwarmJoin, SwarmLeave,
        SwarmRelocate, SwarmUnlock, SwarmUnlockKey, SwarmUpdate, UnlockKey,
    },
};

use super::{Answer, backup};
use crate::{
    arguments::swarm::SwarmCommand,
    format::Format,
    output::{self, OutputError},
    secret_input,
};

/// A node that enters a swarm loads the eBPF programs, which a slow and busy machine may verify for more than a minute.
const LONGEST_START: Duration = Duration::from_mins(3);

pub(super) async fn swarm(
    client: &Client,
    verb: SwarmCommand,
    format: &Format,
) -> anyhow::Result<Answer> {
    let patient = || client.clone().with_timeout(LONGEST_START);
    let text = match verb {
        SwarmCommand::Init(typed) if !typed.restore.is_empty() => {
            return backup::restore(&patient(), typed, format).await;
        }
        SwarmCommand::Init(typed) => {
            let made = patient().send(SwarmInit::from(typed)).await?;
            return Ok(Answer {
                text: output::document(&made, format, output::swarm_initialized)?,
                warnings: made.warnings,
                ..Answer::default()
            });
        }
        SwarmCommand::Backup {
            force,
            replace,
            file,
        } => return backup::backup(client, &file, force, replace, format).await,
        SwarmCommand::Join(typed) => {
            let joined = patient().send(SwarmJoin::from(typed)).await?;
            return Ok(Answer {
                text: output::document(&joined, format, output::swarm_joined)?,
                warnings: joined.warnings,
                ..Answer::default()
            });
        }
        SwarmCommand::Relocate { node, manager } => {
            let request = SwarmRelocate {
                addresses: node.into(),
                managers: manager,
            };
            let relocated = client.send(request).await?;
            output::document(&relocated, format, output::swarm_relocated)?
        }
        SwarmCommand::Leave { force } => {
            let left = client.send(SwarmLeave { force }).await?;
            return Ok(Answer {
                text: done("Node left the swarm.", format)?,
                warnings: left.map(|left| left.warnings).unwrap_or_default(),
                ..Answer::default()
            });
        }
        SwarmCommand::JoinToken {
            role,
            rotate,
            quiet,
        } => {
            let role = role.to_string();
            let info = if rotate {
                client.send(RotateJoinToken { role }).await?
            } else {
                client.send(GetJoinToken { role }).await?
            };
            if quiet {
                format!("{}\n", info.token.reveal())
            } else {
                output::document(&info, format, |info| output::join_info(info, rotate))?
            }
        }
        SwarmCommand::Ca { rotate } => return ca(client, rotate, format).await,
        SwarmCommand::Keys { rotate } => {
            let keys = if rotate {
                client.send(RotateGossipKeys {}).await?
            } else {
                client.send(GetGossipKeys {}).await?
            };
            output::document(&keys, format, output::gossip_keys)?
        }
        SwarmCommand::Unlock => {
            let unlock_key = UnlockKey::new(secret_input::ask("unlock key")?);
            patient().send(SwarmUnlock { unlock_key }).await?;
            output::document(&(), format, |()| String::new())?
        }
        SwarmCommand::UnlockKey { rotate, quiet } => {
            unlock_key(client, rotate, quiet, format).await?
        }
        SwarmCommand::Update(typed) => update(client, typed.try_into()?, format).await?,
    };
    Ok(text.into())
}

async fn unlock_key(
    client: &Client,
    rotate: bool,
    quiet: bool,
    format: &Format,
) -> anyhow::Result<String> {
    let (key, rotated) = if rotate {
        let key = client.send(RotateUnlockKey {}).await?;
        (key, "Successfully rotated manager unlock key.\n\n")
    } else {
        (client.send(GetUnlockKey {}).await?, "")
    };
    if quiet {
        return Ok(format!("{}\n", key.unlock_key.reveal()));
    }
    let text = |key: &SwarmUnlockKey| rotated.to_owned() + &output::unlock_key(&key.unlock_key);
    Ok(output::document(&key, format, text)?)
}

async fn update(client: &Client, request: SwarmUpdate, format: &Format) -> anyhow::Result<String> {
    client.send(request).await?;
    if request.autolock != Some(true) {
        return Ok(done("Swarm updated.", format)?);
    }
    let key = client.send(GetUnlockKey {}).await?;
    let text =
        |key: &SwarmUnlockKey| format!("Swarm updated.\n{}", output::unlock_key(&key.unlock_key));
    Ok(output::document(&key, format, text)?)
}

/// Prints only a confirmation; in JSON, `null`.
fn done(text: &str, format: &Format) -> Result<String, OutputError> {
    output::document(&(), format, |()| format!("{text}\n"))
}

/// Prints only the certificate to standard output, so that it can be piped.
async fn ca(client: &Client, rotate: bool, format: &Format) -> anyhow::Result<Answer> {
    let root = if rotate {
        client.send(RotateRootCa {}).await?
    } else {
        client.send(GetRootCa {}).await?
    };
    let mut warnings = Vec::new();
    if root.outdated_nodes > 0 && matches!(format, Format::Table) {
        warnings.push(format!(
            "root CA rotation is in progress; nodes still waiting for a new certificate: {}",
            root.outdated_nodes
        ));
        warnings.extend(root.absent.iter().map(|absent| {
            format!(
                "node {absent} is unreachable and blocks the rotation until it returns; if it is permanently lost, \
                 run `overlay node rm {absent}`"
            )
        }));
    }
    Ok(Answer {
        text: output::document(&root, format, |root: &RootCa| root.pem.clone())?,
        warnings,
        ..Answer::default()
    })
}
