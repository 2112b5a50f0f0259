//! Chooses the certificate that a node shows to a client.
//!
//! A client that asks for a host name of the public certificate gets that one, unless it is known
//! to trust the CA of the cluster.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, SignatureScheme};

/// Nodes and clients offer this protocol after `h2`. No server selects it: it tells them from those
/// of Brama 0.5 and 0.6.
pub(crate) const MARKER_PROTOCOL: &[u8] = b"brama";
/// What nodes and clients of Brama 0.5 and 0.6 offer, in this order.
const EARLIER_SCHEMES: [SignatureScheme; 9] = [
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA256,
];

/// The certificates of a port.
#[derive(Debug)]
pub(crate) struct Choice {
    pub(crate) own: Arc<CertifiedKey>,
    /// The names of the CAs in the chain of `own`.
    pub(crate) issuers: Vec<DistinguishedName>,
    pub(crate) public: Option<Arc<CertifiedKey>>,
}

impl Choice {
    fn public_for(&self, hello: &ClientHello<'_>) -> Option<&Arc<CertifiedKey>> {
        let public = self.public.as_ref()?;
        let name = ServerName::try_from(hello.server_name()?).ok()?;
        let certificate = ParsedCertificate::try_from(public.cert.first()?).ok()?;
        verify_server_name(&certificate, &name).ok()?;
        (!self.is_trusted_by(hello) && !is_earlier_release(hello)).then_some(public)
    }

    fn is_trusted_by(&self, hello: &ClientHello<'_>) -> bool {
        let mut trusted = hello.certificate_authorities().into_iter().flatten();
        trusted.any(|ca| self.issuers.iter().any(|issuer| issuer.as_ref() == ca.as_ref()))
    }
}

/// These releases reach a node by any name, and do not say which CAs they trust.
fn is_earlier_release(hello: &ClientHello<'_>) -> bool {
    let only_http2 = hello
        .alpn()
        .is_some_and(|protocols| protocols.eq([b"h2".as_slice()]));
    only_http2 && hello.signature_schemes() == EARLIER_SCHEMES
}

impl ResolvesServerCert for Choice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.public_for(&hello).unwrap_or(&self.own).clone())
    }
}
