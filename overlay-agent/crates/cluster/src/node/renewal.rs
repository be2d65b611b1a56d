//! Renews certificates: before they expire, when another authority signs them, and when the node's role changes.

use std::{sync::Arc, time::Duration};

use overlay_model::{RequestId, Role, Roots, chain};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{RenewError, Shared};
use crate::{
    client::ClientError,
    manager::{Manager, ManagerReply, ManagerRequest},
    pki::{
        BundleError, Credentials, RenewalReason, RootDigest, SecretKey, TrustBundle,
        renewal_reason, tls::Tls,
    },
};

/// How often the clock is checked: it may be set.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How long a manager with an invalid certificate waits for the others to renew it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// When the authority changes, nodes spread their requests over at most this time for each node.
const SPREAD: Duration = Duration::from_millis(5);

/// What a node has to do about its certificate, given the managers' authorities.
#[derive(Debug, Eq, PartialEq)]
enum Due {
    /// Get a certificate of the authority that signs now.
    Certificate,
    Trust(Box<TrustBundle>),
    /// Report that its certificate is from this authority.
    Report(String),
    Nothing,
}

fn report(error: &RenewError) {
    warn!(error = chain(error), "certificate update failed; retrying");
}

/// Keeps the node's certificate valid. Never ends.
pub(super) async fn renew(shared: &Shared) {
    let mut view = shared.view.subscribe();
    let mut random = rand::random();
    let mut reported = None;
    let mut applied = Roots::default();
    loop {
        let roots = view.borrow_and_update().roots.clone();
        let own = shared.tls.borrow().credentials().clone();
        let (is_needed, now) = (shared.is_still_needed(), shared.environment.clock.now());
        let role = shared.wanted().filter(|_| !is_needed);
        let reason = renewal_reason(&own.identity(), role, now, random)
            .filter(|why| !is_needed || matches!(why, RenewalReason::Clock(_)));
        let done = if let Some(reason) = reason {
            random = rand::random();
            info!(%reason, "renewing this node's certificate");
            shared.renew_certificate(reason).await
        } else if applied == roots {
            // Until the managers send something or the clock must be checked.
            if let Ok(Err(_ended)) = timeout(CHECK_INTERVAL, view.changed()).await {
                sleep(CHECK_INTERVAL).await;
            }
            continue;
        } else {
            match due(&own, &roots, reported.as_deref()) {
                Ok(Due::Certificate) => shared.renew_with_the_others().await,
                Ok(Due::Trust(bundle)) => shared.trust(*bundle),
                Ok(Due::Report(authority)) => {
                    let result = shared.report(&authority).await;
                    reported = Some(authority).filter(|_| result.is_ok());
                    result
                }
                Ok(Due::Nothing) => {
                    applied = roots;
                    continue;
                }
                Err(error) => Err(error.into()),
            }
        };
        if let Err(error) = &done {
            report(error);
            sleep(RETRY_INTERVAL).await;
        } else if matches!(reason, Some(RenewalReason::Role(_))) {
            // The managers may not know the node's role yet.
            drop(timeout(RETRY_INTERVAL, view.changed()).await);
        }
    }
}

impl Shared {
    /// Whether this node is no longer to be a manager, but the others still need its vote for that. Until then it keeps
    /// its manager's certificate: the others accept votes only with one, and a renewal would give it a worker's.
    fn is_still_needed(&self) -> bool {
        self.wanted() == Some(Role::Worker) && self.local.borrow().is_manager
    }

    async fn renew_with_the_others(&self) -> Result<(), RenewError> {
        let nodes = u32::try_from(self.view.borrow().members.len()).unwrap_or(u32::MAX);
        let part = f64::from(rand::random::<u32>()) / f64::from(u32::MAX);
        sleep(SPREAD.saturating_mul(nodes).mul_f64(part)).await;
        self.renew_certificate(RenewalReason::Age).await
    }

    /// Gets a new certificate, with the role that the managers have for it, and uses it.
    async fn renew_certificate(&self, reason: RenewalReason) -> Result<(), RenewError> {
        let own = self.tls.borrow().credentials().clone();
        let managing = self.managing.borrow().clone();
        let credentials = match (reason, managing) {
            (RenewalReason::Clock(_), Some(managing)) => {
                self.issue_own_certificate(&managing.manager, &own).await?
            }
            (RenewalReason::Clock(_) | RenewalReason::Role(_) | RenewalReason::Age, _) => {
                self.ask_for_certificate(&own).await?
            }
        };
        self.environment.disk.certificates().save(&credentials)?;
        self.use_from_now_on(credentials)?;
        info!("renewed this node's certificate");
        Ok(())
    }

    /// If the certificate has expired and the others do not respond, a manager issues its own: the others may need this
    /// manager for their renewal. A new manager cannot do that: it gets the log from the others, for which it needs a
    /// valid certificate.
    async fn issue_own_certificate(
        &self,
        manager: &Manager,
        own: &Credentials,
    ) -> Result<Credentials, RenewError> {
        if !self.is_still_needed()
            && let Ok(Ok(credentials)) = timeout(TIMEOUT, self.ask_for_certificate(own)).await
        {
            return Ok(credentials);
        }
        match manager.certify(own) {
            Ok(credentials) => Ok(credentials),
            Err(error) => {
                info!(
                    error = chain(&error),
                    "could not issue a certificate locally; requesting one from the other managers"
                );
                self.ask_for_certificate(own).await
            }
        }
    }

    async fn ask_for_certificate(&self, own: &Credentials) -> Result<Credentials, RenewError> {
        // The old key may lie in cleartext on a disk that autolock protects by now.
        let key = SecretKey::generate()?;
        let renewed = self.client.renew(key.request()?).await?;
        if let Some(autolock) = &renewed.autolock {
            self.environment.disk.set_lock(autolock)?;
        }
        let new = Credentials::new(key, &renewed.certificate, renewed.bundle)?;
        let (old, now) = (own.identity().validity, self.environment.clock.now());
        if new.identity().validity.may_replace(old, now) {
            Ok(new)
        } else {
            Err(RenewError::Clock)
        }
    }

    fn trust(&self, bundle: TrustBundle) -> Result<(), RenewError> {
        let credentials = self.tls.borrow().credentials().with_bundle(bundle)?;
        self.environment.disk.certificates().save(&credentials)?;
        self.use_from_now_on(credentials)?;
        info!("updated the trusted root CAs");
        Ok(())
    }

    fn use_from_now_on(&self, credentials: Credentials) -> Result<(), RenewError> {
        let tls = Tls::new(credentials, self.environment.clock.clone())?;
        self.tls.send_replace(Arc::new(tls));
        Ok(())
    }

    async fn report(&self, authority: &str) -> Result<(), RenewError> {
        let id = RequestId::from_random(rand::random());
        let report = ManagerRequest::ReportCertificate {
            authority: authority.to_owned(),
        };
        let result: Result<ManagerReply, ClientError> = self.client.request(id, &report).await;
        result
            .map(drop)
            .map_err(|error| RenewError::Report(Box::new(error)))
    }
}

/// A node's certificate is always from the newest authority that it trusts, because it gets both together. So a node
/// that trusts the current authority and has a certificate of another one is ahead of the view.
fn due(own: &Credentials, roots: &Roots, reported: Option<&str>) -> Result<Due, BundleError> {
    if roots.bundle.is_empty() {
        return Ok(Due::Nothing);
    }
    let trusted = TrustBundle::from_pem(&roots.bundle)?;
    let signer = own.bundle().signer_of(&own.certificate());
    if signer.is_none_or(|signer| signer.to_string() != roots.signer) {
        let knows_more = own.bundle().roots().iter().any(|root| {
            let digest = RootDigest::of(root);
            digest.to_string() == roots.signer
        });
        return Ok(if knows_more {
            Due::Nothing
        } else {
            Due::Certificate
        });
    }
    if trusted != *own.bundle() {
        return Ok(Due::Trust(Box::new(trusted)));
    }
    let is_under_way = trusted.roots().len() > 1;
    if is_under_way && reported != Some(roots.signer.as_str()) {
        return Ok(Due::Report(roots.signer.clone()));
    }
    Ok(Due::Nothing)
}

#[cfg(test)]
mod tests {
    use overlay_model::{ClusterId, NodeId};

    use super::*;
    use crate::pki::{Authority, LIFETIME, SecretKey};

    const NOW: u64 = 1_800_000_000;

    fn credentials(signer: &Authority, bundle: &TrustBundle) -> Credentials {
        let key = SecretKey::generate().unwrap();
        let node = NodeId::from_random(7);
        let request = key.request().unwrap();
        let certificate = signer.issue(&request, node, Role::Worker, NOW, LIFETIME);
        Credentials::new(key, &certificate.unwrap(), bundle.clone()).unwrap()
    }

    fn roots(signer: &Authority, bundle: &TrustBundle) -> Roots {
        Roots {
            signer: signer.digest().to_string(),
            bundle: bundle.to_pem(),
        }
    }

    #[test]
    fn a_node_follows_a_rotation_step_by_step() {
        let old = Authority::create(ClusterId::from_random(1), NOW).unwrap();
        let rotation = old.rotate(&old.bundle(), NOW).unwrap();
        let (new, both) = (rotation.authority, rotation.bundle);
        let before = credentials(&old, &old.bundle());
        let after = credentials(&new, &both);
        let calm = roots(&old, &old.bundle());
        let under_way = roots(&new, &both);
        let name = new.digest().to_string();
        let finished = roots(&new, &new.bundle());

        let due = |own: &Credentials, roots: &Roots, reported: Option<&str>| {
            due(own, roots, reported).unwrap()
        };
        assert_eq!(due(&before, &Roots::default(), None), Due::Nothing);
        assert_eq!(due(&before, &calm, None), Due::Nothing);
        assert_eq!(due(&before, &under_way, None), Due::Certificate);
        assert_eq!(due(&after, &under_way, None), Due::Report(name.clone()));
        assert_eq!(due(&after, &under_way, Some(&name)), Due::Nothing);
        let only = Due::Trust(Box::new(new.bundle()));
        assert_eq!(due(&after, &finished, Some(&name)), only);
        let done = after.with_bundle(new.bundle()).unwrap();
        assert_eq!(due(&done, &finished, None), Due::Nothing);
    }

    #[test]
    fn a_node_with_a_new_certificate_does_not_go_back_for_an_old_view() {
        let old = Authority::create(ClusterId::from_random(1), NOW).unwrap();
        let rotation = old.rotate(&old.bundle(), NOW).unwrap();
        let after = credentials(&rotation.authority, &rotation.bundle);

        let due = due(&after, &roots(&old, &old.bundle()), None).unwrap();
        assert_eq!(due, Due::Nothing);
    }

    #[test]
    fn a_rotation_that_overtakes_another_is_reported_too() {
        let first = Authority::create(ClusterId::from_random(1), NOW).unwrap();
        let second = first.rotate(&first.bundle(), NOW).unwrap();
        let third = second.authority.rotate(&second.bundle, NOW).unwrap();
        let own = credentials(&second.authority, &second.bundle);
        let reported = second.authority.digest().to_string();
        let roots = roots(&third.authority, &third.bundle);

        assert_eq!(
            due(&own, &roots, Some(&reported)).unwrap(),
            Due::Certificate
        );
        let own = credentials(&third.authority, &third.bundle);
        let name = third.authority.digest().to_string();
        assert_eq!(
            due(&own, &roots, Some(&reported)).unwrap(),
            Due::Report(name)
        );
    }
}
