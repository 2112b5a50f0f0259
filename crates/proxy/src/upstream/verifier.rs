//! Accepts a certificate of a trusted CA, or one that the file of CAs has itself, as curl does.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and names its host only in the
//! subject. `openssl x509 -req` made version 1 before OpenSSL 3.2. webpki refuses all three.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::ID_CE_SUBJECT_ALT_NAME;
use x509_cert::{Certificate, Version};

#[derive(Debug)]
pub(super) struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    /// The certificates that need no issuer.
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        roots: Arc<RootCertStore>,
        listed: Vec<CertificateDer<'static>>,
    ) -> Result<Self, VerifierBuilderError> {
        let provider = brama_tls::provider();
        Ok(Self {
            algorithms: provider.signature_verification_algorithms,
            chains: WebPkiServerVerifier::builder_with_provider(roots, provider).build()?,
            listed,
        })
    }
}

/// A listed certificate must still be valid now, and name the host.
fn check_listed(der: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let parsed = Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    let fields = parsed.tbs_certificate();
    let [not_before, not_after] = [fields.validity().not_before, fields.validity().not_after]
        .map(|time| UnixTime::since_unix_epoch(time.to_unix_duration()));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext {
            time: now,
            not_before,
        }
        .into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    let has_names =
        (fields.extensions().into_iter().flatten()).any(|it| it.extn_id == ID_CE_SUBJECT_ALT_NAME);
    if has_names {
        return verify_server_name(&ParsedCertificate::try_from(der)?, name);
    }
    let common_names = fields.subject().iter().filter(|it| it.oid == COMMON_NAME);
    let presented: Vec<_> = common_names
        .map(|it| String::from_utf8_lossy(it.value.value()).into_owned())
        .collect();
    if presented.iter().any(|pattern| is_named(name, pattern)) {
        return Ok(());
    }
    let expected = name.to_owned();
    Err(CertificateError::NotValidForNameContext { expected, presented }.into())
}

/// A wildcard stands for the first label of a name, and needs at least two labels after it.
fn is_named(name: &ServerName<'_>, pattern: &str) -> bool {
    let host = name.to_str();
    match (pattern.strip_prefix("*."), name) {
        (Some(domain), ServerName::DnsName(_)) if domain.contains('.') => {
            (host.split_once('.')).is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        _ => host.eq_ignore_ascii_case(pattern),
    }
}

/// The key of a certificate of version 1, from which rustls cannot check a signature itself.
fn key_of_version_1(der: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let version = Certificate::from_der(der).ok()?.tbs_certificate().version();
    brama_tls::public_key(der).ok().filter(|_| version == Version::V1)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self
            .chains
            .verify_server_cert(own, intermediates, name, ocsp, now)
        {
            Err(_) if self.listed.iter().any(|listed| listed == own) => {
                check_listed(own, name, now).map(|()| ServerCertVerified::assertion())
            }
            // It is a self-signed certificate that nobody has listed.
            Err(Error::InvalidCertificate(CertificateError::Other(cause)))
                if matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                Err(CertificateError::UnknownIssuer.into())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = key_of_version_1(certificate) else {
            return self
                .chains
                .verify_tls12_signature(message, certificate, signature);
        };
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme of ECDSA does not name the curve.
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        match algorithms.any(|it| key.verify_signature(*it, message, signature.signature()).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match key_of_version_1(certificate) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms),
            None => self
                .chains
                .verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
