//! Creates CAs and certificates.

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    SanType,
};
use time::{Duration, OffsetDateTime};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

pub use crate::authority::Authority;
use crate::authority::parse;
use crate::identity::{Identity, Subject};

/// The longest life of a certificate: 1,000 years.
const MAX_DAYS: u32 = 365_250;
/// The CAs of all releases have such a key.
static CA_ALGORITHM: &rcgen::SignatureAlgorithm = &rcgen::PKCS_ECDSA_P384_SHA384;
/// Clocks differ, so a certificate is valid a little earlier.
const BACKDATED: Duration = Duration::days(1);

/// A certificate and its private key, in PEM format.
pub struct Issued {
    /// Public.
    pub certificate: String,
    /// Secret.
    pub key: String,
}

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IssueError {
    /// The key of the CA cannot be used.
    #[error(
        "the key of the CA is not a private key in PEM format without a password: RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"
    )]
    CaKey,
    /// The certificate of the CA is missing.
    #[error("the key does not belong to the certificate of the CA")]
    OtherCa,
    /// The certificate of the key may not sign others.
    #[error("the certificate of this key is no CA")]
    NoCa,
    /// The certificate would be valid for too long.
    #[error("{0} days are too many, at most {MAX_DAYS} are allowed")]
    Days(u32),
    /// A part of a certificate is malformed.
    #[error("cannot create the certificate: {0}")]
    Encoding(#[from] x509_cert::der::Error),
    /// A host cannot be in a certificate.
    #[error("{0:?} is neither a host name nor an IP address")]
    Host(String),
    /// Any other error of the library.
    #[error("cannot create the certificate: {0}")]
    Other(rcgen::Error),
}

/// Creates a CA. Its key signs the certificates of a cluster.
pub fn ca(days: u32) -> Result<Issued, IssueError> {
    let key = KeyPair::generate_for(CA_ALGORITHM).map_err(IssueError::Other)?;
    let mut params = ca_params(&key);
    limit(&mut params, days)?;
    let certificate = params.self_signed(&key).map_err(IssueError::Other)?;
    Ok(Issued {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Creates a certificate. `ca_key`: the key of a CA that [`ca`] has created. `hosts`: the names and
/// IP addresses by which browsers and other clients know a node.
pub fn certificate(
    ca_key: &str,
    identity: &Identity,
    hosts: &[String],
    days: u32,
) -> Result<Issued, IssueError> {
    let key = KeyPair::from_pem(ca_key).map_err(|_| IssueError::CaKey)?;
    if key.algorithm() != CA_ALGORITHM {
        return Err(IssueError::OtherCa);
    }
    let ca = ca_params(&key).self_signed(&key).map_err(IssueError::Other)?;
    signed_by(&Authority::new(ca_key, &ca.pem())?, identity, hosts, days)
}

/// As [`certificate`], with any CA.
pub fn signed_by(
    ca: &Authority,
    identity: &Identity,
    hosts: &[String],
    days: u32,
) -> Result<Issued, IssueError> {
    let uri = identity.to_string().try_into().map_err(IssueError::Other)?;
    let mut params = CertificateParams::default();
    params.subject_alt_names.push(SanType::URI(uri));
    for host in hosts {
        let name = match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host_name(host)?),
        };
        params.subject_alt_names.push(name);
    }
    let (name, is_node) = match &identity.subject {
        Subject::Node(id) => (format!("node {id}"), true),
        Subject::Client(name) => (name.clone(), false),
    };
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if is_node {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    limit(&mut params, days)?;
    // Each handshake signs with this key, which takes much longer with P-384.
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(IssueError::Other)?;
    Ok(Issued {
        certificate: ca.sign(params, &key)?,
        key: key.serialize_pem(),
    })
}

/// The alternative names of a certificate.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// To whom it belongs.
    pub identity: Option<Identity>,
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
}

impl Names {
    /// The names of the first certificate in a text in PEM format. `None`: there are none.
    pub fn of(text: &str) -> Option<Self> {
        let (_, all) = parse(text)
            .first()?
            .tbs_certificate()
            .get_extension::<SubjectAltName>()
            .ok()??;
        let mut names = Self::default();
        for name in all.0 {
            match name {
                GeneralName::DnsName(host) => names.hosts.push(host.to_string()),
                GeneralName::IpAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
                    let v6 = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
                    names.hosts.extend(v4.or(v6).map(|address| address.to_string()));
                }
                GeneralName::UniformResourceIdentifier(uri) => {
                    names.identity = names.identity.or(uri.as_str().parse().ok());
                }
                _ => {}
            }
        }
        Some(names)
    }
}

fn host_name<T: TryFrom<String>>(host: &str) -> Result<T, IssueError> {
    let mut letters = host.chars();
    let is_name = !host.is_empty() && letters.all(|c| c.is_ascii_alphanumeric() || "-._*".contains(c));
    let name = is_name.then(|| host.to_owned().try_into().ok()).flatten();
    name.ok_or_else(|| IssueError::Host(host.to_owned()))
}

/// The name of the CA follows from its key, so the key is enough to sign. Two CAs never have the
/// same name.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let id = params.key_identifier(key);
    let id: String = id.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Brama CA {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn limit(params: &mut CertificateParams, days: u32) -> Result<(), IssueError> {
    if days > MAX_DAYS {
        return Err(IssueError::Days(days));
    }
    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATED;
    params.not_after = now + Duration::days(days.into());
    Ok(())
}
