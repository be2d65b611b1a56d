//! The certificate authority, and the secrets in join tokens.

use overlay_model::{NodeId, Role, Roots};
use serde::{Deserialize, Serialize};

use super::{Authority, ChangeRefusal, Cluster, Init, Secret};

/// What the managers know about certificates and tokens.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Trust {
    authority: Authority,
    next: Option<Authority>,
    bundle: String,
    worker_token: Secret<String>,
    manager_token: Secret<String>,
}

impl Trust {
    pub(super) fn new(init: &Init) -> Result<Self, ChangeRefusal> {
        let trust = Self {
            authority: init.authority.clone(),
            next: None,
            bundle: init.authority.certificate.clone(),
            worker_token: init.worker_token.clone(),
            manager_token: init.manager_token.clone(),
        };
        trust.check_token(Role::Worker, &init.worker_token)?;
        Ok(trust)
    }

    /// The authority that signed before the current rotation.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The authority that replaces it, during a rotation.
    pub fn next(&self) -> Option<&Authority> {
        self.next.as_ref()
    }

    /// The authority that signs new certificates.
    pub fn signer(&self) -> &Authority {
        self.next.as_ref().unwrap_or(&self.authority)
    }

    /// The certificates that are trusted, PEM.
    pub fn bundle(&self) -> &str {
        &self.bundle
    }

    /// The secret of the token that grants a role.
    pub fn token(&self, role: Role) -> &Secret<String> {
        match role {
            Role::Worker => &self.worker_token,
            Role::Manager => &self.manager_token,
        }
    }

    /// The part that all nodes know.
    pub(super) fn roots(&self) -> Roots {
        Roots {
            signer: self.signer().name.clone(),
            bundle: self.bundle.clone(),
        }
    }

    pub(super) fn rotate_token(
        &mut self,
        role: Role,
        secret: Secret<String>,
    ) -> Result<(), ChangeRefusal> {
        self.check_token(role, &secret)?;
        match role {
            Role::Worker => self.worker_token = secret,
            Role::Manager => self.manager_token = secret,
        }
        Ok(())
    }

    pub(super) fn start_rotation(
        &mut self,
        next: Authority,
        bundle: String,
    ) -> Result<(), ChangeRefusal> {
        if next.name.is_empty() || next.name == self.authority.name {
            return Err(ChangeRefusal::SameAuthority);
        }
        // Without one of them, nodes with certificates of that authority would be disconnected.
        if !sections(&self.bundle).all(|section| bundle.contains(section)) {
            return Err(ChangeRefusal::AuthorityOvertaken);
        }
        self.next = Some(next);
        self.bundle = bundle;
        Ok(())
    }

    /// With equal secrets, a worker's token would also grant the manager role.
    fn check_token(&self, role: Role, secret: &Secret<String>) -> Result<(), ChangeRefusal> {
        let other = match role {
            Role::Worker => &self.manager_token,
            Role::Manager => &self.worker_token,
        };
        let is_empty = secret.expose().is_empty() || other.expose().is_empty();
        if is_empty || secret == other {
            let role = role.to_string();
            return Err(ChangeRefusal::WeakToken { role });
        }
        Ok(())
    }
}

/// The certificates of a PEM text.
fn sections(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----")
        .map(str::trim)
        .filter(|section| !section.is_empty())
}

impl Cluster {
    /// Nodes whose certificate is not from the authority that signs now, or was never reported.
    pub(super) fn uncertified(&self) -> impl Iterator<Item = NodeId> {
        let signer = self.trust.signer().name.as_str();
        self.members
            .iter()
            .filter(|(_, record)| record.is_present())
            .filter(move |(_, record)| record.certified_by.as_deref() != Some(signer))
            .map(|(node, _)| *node)
    }

    pub(super) fn report_certificate(
        &mut self,
        node: NodeId,
        authority: String,
    ) -> Result<(), ChangeRefusal> {
        self.record_mut(node)?.certified_by = Some(authority);
        Ok(())
    }

    pub(super) fn finish_authority_rotation(&mut self, force: bool) -> Result<(), ChangeRefusal> {
        let Some(next) = self.trust.next.clone() else {
            return Err(ChangeRefusal::NoAuthorityRotation);
        };
        let mut waiting = self.uncertified();
        if let Some(node) = waiting.next().filter(|_| !force) {
            let count = 1 + waiting.count();
            return Err(ChangeRefusal::AuthorityRotationUnfinished { count, node });
        }
        drop(waiting);
        self.trust.bundle.clone_from(&next.certificate);
        self.trust.authority = next;
        self.trust.next = None;
        Ok(())
    }
}
