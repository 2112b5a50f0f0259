//! Checks the files of a node as other nodes would, and makes the configurations of TLS from them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, DistinguishedName, RootCertStore, ServerConfig};
use webpki::EndEntityCert;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::ext::pkix::ExtendedKeyUsage;
use x509_cert::time::Validity;

use crate::choice::Choice;
use crate::client::client_config;
use crate::error::{TlsError, explain};
use crate::expiry::Expiry;
use crate::files::{CertificateFiles, PemFile, provider};
use crate::identity::{Identity, describe};
use crate::verifier::ChainVerifier;

/// The files of a node as they were read.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    ca: PemFile,
    certificate: PemFile,
    key: PemFile,
    public: Option<(PemFile, PemFile)>,
}

impl Contents {
    pub(crate) fn read(files: &CertificateFiles) -> Result<Self, TlsError> {
        Ok(Self {
            ca: PemFile::read(&files.ca)?,
            certificate: PemFile::read(&files.certificate)?,
            key: PemFile::read(&files.key)?,
            public: files.public.as_ref().map(PemFile::read_pair).transpose()?,
        })
    }
}

/// What new connections of a node use.
pub(crate) struct NodeCertificates {
    pub(crate) contents: Contents,
    pub(crate) for_clients: Arc<ServerConfig>,
    pub(crate) for_nodes: Arc<ServerConfig>,
    pub(crate) to_nodes: Arc<ClientConfig>,
    pub(crate) expiries: Vec<Expiry>,
    /// Why other nodes refuse the connections of this one.
    refused_by_nodes: Option<String>,
    /// Why clients refuse the public certificate.
    refused_by_clients: Option<&'static str>,
}

impl NodeCertificates {
    /// # Errors
    /// If the node can accept no connection with these files.
    pub(crate) fn new(contents: Contents, expected: &Identity) -> Result<Self, TlsError> {
        let Contents {
            ca,
            certificate,
            key,
            public,
        } = &contents;
        let roots = ca.roots()?;
        let chain = certificate.certificates()?;
        let found = chain.first().and_then(Identity::of);
        if found.as_ref() != Some(expected) {
            let found = found.as_ref().map_or("no node".to_owned(), describe);
            let problem = format!(
                "it belongs to {found}, and this is {} ({expected})",
                describe(expected)
            );
            return Err(certificate.unusable(problem));
        }
        let verifier = ChainVerifier::new(roots.clone());
        let valid_until = verifier.valid_until(&chain).map_err(|error| {
            let ca = ca.path.display();
            certificate.unusable(format!("the CAs in {ca} do not accept it: {}", explain(&error)))
        })?;
        let expiry = |what, file: &PemFile, at, life| Expiry {
            what,
            path: file.path.clone(),
            at,
            life,
        };
        let life = life_of_chain(&chain, valid_until);
        let mut expiries = vec![expiry(
            "the certificate of this node",
            certificate,
            valid_until,
            life,
        )];
        let of_ca = validity_of_ca(ca.certificates()?, &chain);
        expiries.extend(of_ca.map(|own| {
            expiry(
                "the certificate of the CA",
                ca,
                end_of(own),
                life_of(own).max(life),
            )
        }));

        let (mut public_key, mut refused_by_clients) = (None, None);
        if let Some((file, key)) = public {
            let certified = file.with_key(key)?;
            let parsed = Certificate::from_der(&certified.cert[0]).map_err(|error| file.unusable(error))?;
            let validity = *parsed.tbs_certificate().validity();
            expiries.push(expiry(
                "the public certificate",
                file,
                end_of(validity),
                life_of(validity),
            ));
            refused_by_clients = flaw_of_public(&certified.cert[0], &parsed);
            public_key = Some(certified);
        }

        let verifiers = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let of_nodes = verifiers.clone().build().map_err(|error| ca.unusable(error))?;
        let of_clients = verifiers
            .allow_unauthenticated()
            .build()
            .map_err(|error| ca.unusable(error))?;
        let as_client = of_nodes.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
        let own = certificate.with_key(key)?;
        let choice = |public| Choice {
            own: own.clone(),
            issuers: issuers(&chain),
            public,
        };
        Ok(Self {
            for_clients: server_config(of_clients, choice(public_key), &[b"h2", b"http/1.1"]),
            for_nodes: server_config(of_nodes, choice(None), &[b"h2"]),
            to_nodes: client_config(verifier, Some(own)),
            expiries,
            refused_by_nodes: as_client.err().as_ref().map(explain),
            refused_by_clients,
            contents,
        })
    }

    /// Whether these CAs accept the certificate of `other` now.
    pub(crate) fn accept(&self, other: &Self) -> bool {
        match (
            self.contents.ca.roots(),
            other.contents.certificate.certificates(),
        ) {
            (Ok(roots), Ok(chain)) => ChainVerifier::new(roots).valid_until(&chain).is_ok(),
            _ => false,
        }
    }

    /// Checks that others accept the certificates. A public one that is `in_use` already passes, so
    /// that it does not hold up the renewal of the node's own.
    pub(crate) fn check(&self, in_use: Option<&Contents>) -> Result<(), TlsError> {
        let Contents {
            certificate, public, ..
        } = &self.contents;
        if let Some(why) = &self.refused_by_nodes {
            return Err(certificate.unusable(format!("other nodes refuse it: {why}")));
        }
        match (public, self.refused_by_clients) {
            (Some((file, _)), Some(why)) if in_use.is_none_or(|old| old.public != *public) => {
                Err(file.unusable(format!("clients refuse it: {why}")))
            }
            _ => Ok(()),
        }
    }
}

fn end_of(validity: Validity) -> SystemTime {
    validity.not_after.to_system_time()
}

fn life_of(validity: Validity) -> Duration {
    (validity.not_after.to_unix_duration()).saturating_sub(validity.not_before.to_unix_duration())
}

/// The life of the certificate with which a chain expires.
fn life_of_chain(chain: &[CertificateDer<'_>], valid_until: SystemTime) -> Duration {
    let parsed = chain.iter().filter_map(|der| Certificate::from_der(der).ok());
    let ended = parsed
        .map(|each| *each.tbs_certificate().validity())
        .filter(|each| end_of(*each) < valid_until);
    ended
        .max_by_key(|each| end_of(*each))
        .map_or(Duration::MAX, life_of)
}

/// Of the last to expire of the CAs that accept this chain. A renewed CA can be there twice.
fn validity_of_ca(cas: Vec<CertificateDer<'_>>, chain: &[CertificateDer<'_>]) -> Option<Validity> {
    let accepting = |ca: CertificateDer<'_>| {
        let validity = *Certificate::from_der(&ca).ok()?.tbs_certificate().validity();
        let mut alone = RootCertStore::empty();
        alone.add(ca).ok()?;
        ChainVerifier::new(alone.into()).valid_until(chain).ok()?;
        Some(validity)
    };
    cas.into_iter()
        .filter_map(accepting)
        .max_by_key(|each| end_of(*each))
}

fn issuers(chain: &[CertificateDer<'_>]) -> Vec<DistinguishedName> {
    let parsed = chain.iter().filter_map(|der| EndEntityCert::try_from(der).ok());
    parsed
        .map(|certificate| DistinguishedName::in_sequence(certificate.issuer()))
        .collect()
}

/// What every client refuses. The node does not know which CAs they trust.
fn flaw_of_public(der: &CertificateDer<'_>, parsed: &Certificate) -> Option<&'static str> {
    let (validity, now) = (*parsed.tbs_certificate().validity(), SystemTime::now());
    let usages = parsed
        .tbs_certificate()
        .get_extension::<ExtendedKeyUsage>()
        .ok()
        .flatten();
    let has_host = EndEntityCert::try_from(der).is_ok_and(|names| names.valid_dns_names().next().is_some());
    if validity.not_after.to_system_time() < now {
        Some("it has expired")
    } else if validity.not_before.to_system_time() > now {
        Some("it is not valid yet")
    } else if usages.is_some_and(|(_, usages)| !usages.0.contains(&ID_KP_SERVER_AUTH)) {
        Some("it lacks the extended key usage serverAuth")
    } else if !has_host {
        Some("it has no host name among its alternative names")
    } else {
        None
    }
}

fn server_config(
    clients: Arc<dyn ClientCertVerifier>,
    choice: Choice,
    protocols: &[&[u8]],
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions of TLS")
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(choice));
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    // A resumed session checks no certificate and gives a new ticket, so it outlives the expiry.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.into()
}
