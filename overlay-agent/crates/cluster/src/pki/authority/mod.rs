//! The certificate authority of a cluster.

#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

use overlay_model::{ClusterId, NodeId, Role, base36};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams,
    DistinguishedName, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SerialNumber, date_time_ymd,
};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use zeroize::Zeroizing;

use super::{KeyError, RootDigest, SecretKey, TrustBundle, identity::with_parsed, pem, subject};

/// Default lifetime of a node's certificate.
pub const LIFETIME: Duration = Duration::from_hours(24 * 90);

/// Lifetime of a root certificate: 20 years.
const ROOT_LIFETIME: Duration = Duration::from_hours(24 * 365 * 20 + 24 * 5);

/// Certificates are valid from at least an hour ago, because clocks differ.
const BACKDATED: Duration = Duration::from_hours(1);

/// Node certificates are backdated by this part of their lifetime. Clocks differ most after a long time without power,
/// which is when all managers renew their own certificates at once and must accept each other's.
const BACKDATED_PART: u32 = 10;

/// Maximum size of a request. One for a P-256 key has about 300 bytes.
const LONGEST_REQUEST: usize = 8 << 10;

/// The year 9000: certificates cannot express dates after 9999.
const LATEST: u64 = 221_845_392_000;

/// A root certificate with its key. A host that has it can create any node.
#[derive(Clone)]
pub struct Authority {
    cluster: ClusterId,
    root: CertificateDer<'static>,
    key: SecretKey,
}

/// A new authority, and the roots that nodes trust until all of them have its certificates.
#[derive(Clone, Debug)]
pub struct Rotation {
    /// The authority that signs from now on. Tokens contain its digest.
    pub authority: Authority,
    /// All previous roots and the new one. [`TrustBundle::only`] ends the rotation.
    pub bundle: TrustBundle,
}

/// Why a certificate could not be issued, or an authority not created.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("could not use the CA key")]
    Key(#[from] KeyError),
    #[error(
        "invalid certificate request: expected PEM-encoded PKCS #10 of at most {LONGEST_REQUEST} bytes"
    )]
    NotARequest,
    /// The request is not signed with its own key.
    #[error("could not verify the certificate request")]
    Request(#[source] rcgen::Error),
    #[error("unsupported key type in the certificate request: expected EC P-256")]
    OtherKey,
    #[error("could not sign a certificate")]
    Sign(#[source] rcgen::Error),
    #[error(
        "invalid certificate authority: expected a cluster's PEM-encoded root certificate and its key"
    )]
    NotAnAuthority,
}

impl Authority {
    /// Creates the first authority of a cluster: a root for 20 years. `now` is in seconds since 1970.
    pub fn create(cluster: ClusterId, now: u64) -> Result<Self, IssueError> {
        let key = SecretKey::generate()?;
        let pair = key.pair()?;
        let params = root_params(cluster, &pair, now);
        let root = params.self_signed(&*pair).map_err(IssueError::Sign)?;
        Ok(Self {
            cluster,
            root: root.into(),
            key,
        })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The digest that tokens contain.
    pub fn digest(&self) -> RootDigest {
        RootDigest::of(&self.root)
    }

    /// The roots that nodes trust if the authority never changed.
    pub fn bundle(&self) -> TrustBundle {
        TrustBundle::of(self.root.clone())
    }

    /// Issues a node certificate (PEM) for the key of `request` (PEM). Everything else in the request is ignored. The
    /// certificate is valid until `lifetime` after `now`, in seconds since 1970, and from a tenth of that before it,
    /// because clocks differ. The end of the root certificate does not matter: it is trusted because it is known.
    ///
    /// # Errors
    /// The request is damaged, or is not signed with its own key.
    pub fn issue(
        &self,
        request: &str,
        node: NodeId,
        role: Role,
        now: u64,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let (der, request) = read_request(request)?;
        let before = (lifetime / BACKDATED_PART).max(BACKDATED);
        let mut params = params(now, before, lifetime);
        params.distinguished_name = subject::node(node, role, self.cluster);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match role {
            Role::Worker => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Role::Manager => vec![
                ExtendedKeyUsagePurpose::ClientAuth,
                ExtendedKeyUsagePurpose::ServerAuth,
            ],
        };
        params.serial_number = Some(serial(&[
            &der,
            &node.bits().to_be_bytes(),
            subject::unit(role).as_bytes(),
            &now.to_be_bytes(),
        ]));
        let pair = self.key.pair()?;
        let issued = params.signed_by(&request.public_key, &self.issuer(&pair)?);
        Ok(issued.map_err(IssueError::Sign)?.pem())
    }

    /// Creates a new authority. The old and the new root sign each other, so a node that knows only one of them can
    /// verify certificates of the other. The old key is not needed any more. `trusted` is the current bundle: a
    /// rotation may start before the last one has ended.
    pub fn rotate(&self, trusted: &TrustBundle, now: u64) -> Result<Rotation, IssueError> {
        let next = Self::create(self.cluster, now)?;
        let crosses = [self.cross_sign(&next, now)?, next.cross_sign(self, now)?];
        Ok(Rotation {
            bundle: trusted.with(next.root.clone(), crosses.map(Into::into)),
            authority: next,
        })
    }

    /// Root certificate and key in PEM, for the managers' store.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let (root, key) = (pem::certificate(&self.root), self.key.to_pem());
        let mut text = Zeroizing::new(String::with_capacity(root.len() + key.len()));
        text.push_str(&root);
        text.push_str(&key);
        text
    }

    /// Reads the output of [`Authority::to_pem`].
    pub fn from_pem(text: &str) -> Result<Self, IssueError> {
        let key = SecretKey::from_pem(text)?;
        let root = pem::read_certificate(text).ok_or(IssueError::NotAnAuthority)?;
        let public = key.public()?;
        let cluster = with_parsed(&root, |root| {
            let is_ours = root.is_ca() && *root.public_key().subject_public_key.data == *public;
            subject::parts(root.subject())
                .organization
                .filter(|_cluster| is_ours)?
                .parse()
                .ok()
        });
        Ok(Self {
            cluster: cluster.flatten().ok_or(IssueError::NotAnAuthority)?,
            root,
            key,
        })
    }

    fn cross_sign(&self, other: &Self, now: u64) -> Result<Certificate, IssueError> {
        let subject = other.key.pair()?;
        let mut params = root_params(other.cluster, &subject, now);
        // Valid for ever: it links the two roots, and is removed when the rotation ends. A node that does not know of
        // the rotation may have another clock than the manager that started it.
        params.not_before = date_time_ymd(1970, 1, 1);
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(LATEST);
        params.serial_number = Some(serial(&[&self.root, &other.root]));
        let pair = self.key.pair()?;
        params
            .signed_by(&*subject, &self.issuer(&pair)?)
            .map_err(IssueError::Sign)
    }

    fn issuer<'a>(&self, pair: &'a KeyPair) -> Result<Issuer<'static, &'a KeyPair>, IssueError> {
        Issuer::from_ca_cert_der(&self.root, pair).map_err(IssueError::Sign)
    }
}

impl fmt::Debug for Authority {
    /// Does not print the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("cluster", &self.cluster)
            .field("digest", &self.digest())
            .finish_non_exhaustive()
    }
}

/// The public key of a certificate request (PEM) that is signed with this key.
pub(crate) fn requested_key(request: &str) -> Result<Vec<u8>, IssueError> {
    let (_, request) = read_request(request)?;
    Ok(request.public_key.der_bytes().to_vec())
}

fn read_request(
    request: &str,
) -> Result<
    (
        CertificateSigningRequestDer<'static>,
        CertificateSigningRequestParams,
    ),
    IssueError,
> {
    let der = Some(request)
        .filter(|request| request.len() <= LONGEST_REQUEST)
        .and_then(pem::read_request)
        .ok_or(IssueError::NotARequest)?;
    let request = CertificateSigningRequestParams::from_der(&der).map_err(IssueError::Request)?;
    if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
        return Err(IssueError::OtherKey);
    }
    Ok((der, request))
}

fn root_params(cluster: ClusterId, pair: &KeyPair, now: u64) -> CertificateParams {
    let mut params = params(now, BACKDATED, ROOT_LIFETIME);
    let key = digest(&SHA256, pair.public_key_raw());
    let key = base36::encode(Zeroizing::new(key.as_ref().to_vec()), 10);
    params.distinguished_name = subject::root(cluster, &key);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(serial(&[pair.public_key_raw()]));
    params
}

fn params(now: u64, before: Duration, lifetime: Duration) -> CertificateParams {
    let now = Duration::from_secs(now.min(LATEST));
    let (begin, end) = (
        now.saturating_sub(before),
        now.saturating_add(lifetime)
            .min(Duration::from_secs(LATEST)),
    );
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = date_time_ymd(1970, 1, 1) + begin;
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    params.use_authority_key_identifier_extension = true;
    params
}

/// RFC 5280, section 4.1.2.2: positive, at most 20 bytes, and unique for every certificate.
fn serial(of: &[&[u8]]) -> SerialNumber {
    let hash = digest(&SHA256, &of.concat());
    let mut bytes = hash.as_ref()[..16].to_vec();
    bytes[0] = bytes[0] & 0x3f | 0x40;
    SerialNumber::from(bytes)
}
