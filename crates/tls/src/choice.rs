//! Chooses the certificate that a node shows to a client.
//!
//! A client that asks for a host name of the public certificate gets that one, unless it is known
//! to trust the CA of the cluster.

use std::sync::Arc;

use rustls::DistinguishedName;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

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
        (!self.is_trusted_by(hello)).then_some(public)
    }

    fn is_trusted_by(&self, hello: &ClientHello<'_>) -> bool {
        let mut trusted = hello.certificate_authorities().into_iter().flatten();
        trusted.any(|ca| self.issuers.iter().any(|issuer| issuer.as_ref() == ca.as_ref()))
    }
}

impl ResolvesServerCert for Choice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.public_for(&hello).unwrap_or(&self.own).clone())
    }
}
