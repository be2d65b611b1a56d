//! Creates a new cluster: its authority, its first node, and the first entries of its log.

use ipnet::IpNet;
use overlay_model::{ClusterId, NetworkId, NodeId, Role};

use super::{Manager, TrustError, join::join_of, random_bits, trust};
use crate::{
    lock::Key,
    pki::{Authority, Credentials, CredentialsError, JoinToken, KeyError, LIFETIME, SecretKey},
    server::{Host, ServerError},
    state::{Change, Init, Pool, Secret, Trust},
};

/// Settings of a new cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    pub host: Host,
    /// Pools for networks without a subnet; a family without a pool gets its default.
    pub pools: Vec<Pool>,
    /// UDP port of VXLAN.
    pub data_path_port: u16,
    /// Subnets that its first host is in.
    pub host_routes: Vec<IpNet>,
    /// Whether its managers encrypt their files.
    pub autolock: bool,
}

/// A new cluster before its first log entry.
#[derive(Debug)]
pub struct Bootstrap {
    pub credentials: Credentials,
    /// The unlock key, if autolock is on.
    pub unlock_key: Option<Key>,
    /// The first entries of the log.
    changes: Vec<Change>,
}

/// The cluster could not be created; nothing is left of it.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    #[error("could not create the cluster's certificate authority")]
    Trust(#[from] TrustError),
    #[error("could not generate the node's key")]
    Key(#[from] KeyError),
    #[error("could not use the node's certificate")]
    Credentials(#[from] CredentialsError),
}

/// Generates the secrets and identifiers of a new cluster. `now` is in seconds since 1970.
pub fn begin(spec: NewCluster, now: u64) -> Result<Bootstrap, BeginError> {
    let cluster = ClusterId::from_random(random_bits());
    let node = NodeId::from_random(random_bits());
    let authority = Authority::create(cluster, now).map_err(TrustError::from)?;
    let key = SecretKey::generate()?;
    let certificate = authority
        .issue(&key.request()?, node, Role::Manager, now, LIFETIME)
        .map_err(TrustError::from)?;
    let credentials = Credentials::new(key, &certificate, authority.bundle())?;
    let token = || {
        let token = JoinToken::from_random(authority.digest(), random_bits());
        Secret::new(token.reveal().to_string())
    };
    let stored = trust::to_stored(&authority);
    let name = stored.name.clone();
    let init = Init {
        cluster,
        pools: spec.pools,
        data_path_port: spec.data_path_port,
        authority: stored,
        worker_token: token(),
        manager_token: token(),
        gossip_secret: Secret::new(rand::random()),
        ingress: Some(NetworkId::from_random(random_bits())),
        host_routes: spec.host_routes,
    };
    let join = join_of(node, Role::Manager, spec.host);
    let report = Change::ReportCertificate {
        node,
        authority: name,
    };
    let mut changes = vec![
        Change::Init(Box::new(init)),
        Change::Join(Box::new(join)),
        report,
    ];
    let unlock_key = spec.autolock.then(|| Key::new(rand::random()));
    if unlock_key.is_some() {
        let key = unlock_key.clone();
        changes.push(Change::SetAutolock { key });
    }
    Ok(Bootstrap {
        credentials,
        unlock_key,
        changes,
    })
}

impl Manager {
    /// Writes the first entries of a cluster's log.
    pub async fn init(&self, bootstrap: &Bootstrap) -> Result<(), ServerError> {
        for change in &bootstrap.changes {
            self.propose(random_bits(), change.clone()).await?;
        }
        Ok(())
    }
}

/// The change that introduces a new certificate authority, and the authority's name. `trust` is the current state,
/// `now` is in seconds since 1970.
pub(super) fn next_authority(trust: &Trust, now: u64) -> Result<(Change, String), TrustError> {
    let rotation = trust::signer(trust)?.rotate(&trust::bundle(trust)?, now)?;
    let next = trust::to_stored(&rotation.authority);
    let name = next.name.clone();
    let bundle = rotation.bundle.to_pem();
    Ok((Change::StartAuthorityRotation { next, bundle }, name))
}

/// The change that replaces a role's join token, and the new token. `present` is any token of the swarm.
pub fn rotated_token(role: Role, present: &JoinToken) -> (Change, JoinToken) {
    let token = JoinToken::from_random(present.digest(), random_bits());
    let secret = Secret::new(token.reveal().to_string());
    (Change::RotateToken { role, secret }, token)
}
