//! Joins a swarm.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use overlay_model::RequestId;
use zeroize::Zeroizing;

use super::{Client, ClientError, ClientOptions, Source, answer};
use crate::{
    pki::{Clock, Credentials, JoinToken, SecretKey, tls::first_contact},
    server::{COMMANDS, Host, JoinRequest, Joined, Path, TypedToken},
    state::Autolock,
};

/// A host's request to join.
#[derive(Debug)]
pub struct Join {
    /// The same for every attempt with the same key: together they create one node.
    pub id: RequestId,
    /// Authorises the join, and identifies the root to trust.
    pub token: JoinToken,
    pub key: SecretKey,
    pub host: Host,
}

#[derive(Debug)]
pub struct NewNode {
    pub credentials: Credentials,
    pub managers: Vec<SocketAddr>,
    /// The address at which the manager sees this host.
    pub seen: IpAddr,
    /// For a manager, if autolock is on.
    pub autolock: Option<Autolock>,
}

/// Joins through any of these managers. The token is sent only to a server that proves to be a manager of the token's
/// cluster.
///
/// # Errors
/// This host is not a node. The managers may have created a node that no host uses; joining again with the same
/// identifier and key continues as that node.
pub async fn join(
    join: Join,
    managers: Vec<SocketAddr>,
    clock: Clock,
    options: ClientOptions,
) -> Result<NewNode, ClientError> {
    let Join {
        id,
        token,
        key,
        host,
    } = join;
    let tls = Source::Token(first_contact(token.digest(), clock)?);
    let client = Client::with_source(tls, managers, options);
    let request = JoinRequest {
        id,
        token: TypedToken::from(&token),
        csr: key.request()?,
        host,
        commands: COMMANDS,
    };
    let body = serde_json::to_vec(&request).map_err(ClientError::Encode)?;
    let body = Bytes::from_owner(Zeroizing::new(body));
    let (manager, answer) = client.ask_any(Path::Join, body).await?;
    let Joined {
        node,
        certificate,
        bundle,
        managers,
        seen,
        autolock,
    } = answer::parse(manager, &answer)?;
    if !bundle.has(token.digest()) {
        let what = "a trust bundle without the join token's root CA";
        return Err(ClientError::UnexpectedCredentials { manager, what });
    }
    let credentials = Credentials::new(key, &certificate, bundle)
        .map_err(|source| ClientError::Unusable { manager, source })?;
    if credentials.identity().node != node {
        let what = "a certificate for a different node";
        return Err(ClientError::UnexpectedCredentials { manager, what });
    }
    Ok(NewNode {
        credentials,
        managers,
        seen,
        autolock,
    })
}
