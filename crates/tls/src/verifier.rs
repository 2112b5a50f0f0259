//! Checks the certificates of servers.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use crate::files::provider;

/// A list with more CAs is a bundle of public ones. Those of operating systems have over 100.
const MAX_PRIVATE_CAS: usize = 32;

/// Accepts the certificates of some CAs. [`Connector`](crate::Connector) checks to whom they
/// belong, after the handshake and before anything is sent.
#[derive(Debug)]
pub(crate) struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    /// The names of the CAs, by which a node chooses its certificate. `None`: they are public.
    private_cas: Option<Vec<DistinguishedName>>,
}

impl ChainVerifier {
    pub(crate) fn new(roots: Arc<RootCertStore>) -> Self {
        Self {
            private_cas: (roots.len() <= MAX_PRIVATE_CAS).then(|| roots.subjects()),
            roots,
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// For public CAs, however few they are.
    pub(crate) fn public(roots: Arc<RootCertStore>) -> Self {
        Self {
            private_cas: None,
            ..Self::new(roots)
        }
    }

    /// Whether strangers get certificates from these CAs. They vouch only for host names.
    pub(crate) fn is_public(&self) -> bool {
        self.private_cas.is_none()
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, at, algorithms)
    }

    /// When the first certificate of a chain expires. The end of a CA is not checked, here and in
    /// handshakes.
    ///
    /// # Errors
    /// If the chain is not valid now.
    pub(crate) fn valid_until(&self, chain: &[CertificateDer<'_>]) -> Result<SystemTime, Error> {
        let (certificate, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let now = UnixTime::now();
        self.verify(certificate, intermediates, now)?;
        let parsed = chain.iter().filter_map(|der| Certificate::from_der(der).ok());
        let ends = parsed.map(|each| {
            each.tbs_certificate().validity().not_after.to_unix_duration() + Duration::from_secs(1)
        });
        // A file can have intermediate CAs that the chain does not need.
        let ends = ends.filter(|end| {
            let at = UnixTime::since_unix_epoch(*end);
            at > now && self.verify(certificate, intermediates, at).is_err()
        });
        Ok(UNIX_EPOCH + ends.min().ok_or(CertificateError::BadEncoding)?)
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.private_cas.as_deref()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
