//! Whom the proxy trusts as its upstream.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::settings::{Settings, StartError};

/// The connector, and the name that the upstream's certificate must have. It reads the CAs once.
pub(super) fn connector(settings: &Settings) -> Result<(TlsConnector, ServerName<'static>), StartError> {
    let roots = match &settings.upstream_ca {
        Some(path) => roots_in(path).map_err(|source| StartError::CaFile {
            path: path.clone(),
            source,
        })?,
        None => system_roots().ok_or(StartError::NoSystemCas)?,
    };
    let name = ServerName::try_from(settings.upstream.host().to_owned());
    let name = name.map_err(|error| StartError::Tls(error.into()))?;
    #[expect(
        deprecated,
        reason = "ring has no post-quantum algorithms, but needs only a C compiler"
    )]
    let mut config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|error| StartError::Tls(error.into()))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((Arc::new(config).into(), name))
}

fn roots_in(path: &Path) -> Result<RootCertStore, Box<dyn Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(path)? {
        roots.add(certificate?)?;
    }
    match roots.is_empty() {
        true => Err("the file has no certificate in PEM format".into()),
        false => Ok(roots),
    }
}

fn system_roots() -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    (!roots.is_empty()).then_some(roots)
}
