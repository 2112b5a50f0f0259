//! The CA and the certificate of a client.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tower_service::Service as _;

use crate::connector::{Connector, Expected, Source, tcp_connector};
use crate::error::{TlsError, explain, tls_cause};
use crate::files::{PemFile, provider};
use crate::refusal::{HTTP_2_PREFACE, SETTINGS};
use crate::verifier::ChainVerifier;

/// The files of a client, in PEM format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The certificates of the CAs that are trusted.
    pub ca: PathBuf,
    /// The certificate of the client and its private key. `None`: it has none.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// The CA and the certificate of a client. Each new connection uses the files as they are then.
/// Cheap to clone.
#[derive(Clone)]
pub struct ClientTls {
    files: Arc<ClientFiles>,
    /// If set, they are trusted in place of `files.ca`.
    system_roots: Option<Arc<RootCertStore>>,
    current: Arc<ArcSwap<Current>>,
}

struct Current {
    contents: Contents,
    config: Arc<ClientConfig>,
    trusts_public_cas: bool,
}

/// The files as they were read.
#[derive(PartialEq, Eq)]
struct Contents {
    ca: Option<PemFile>,
    own: Option<(PemFile, PemFile)>,
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.files.fmt(f)
    }
}

impl ClientTls {
    /// Reads the files.
    pub fn load(files: ClientFiles) -> Result<Self, TlsError> {
        Self::new(files, None)
    }

    /// Trusts the CAs of the operating system, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR`
    /// name. The certificate of a server must then name its host. `certificate`: as in
    /// [`ClientFiles`].
    ///
    /// # Errors
    /// [`TlsError`], also if the system has no CAs.
    pub fn with_system_roots(certificate: Option<(PathBuf, PathBuf)>) -> Result<Self, TlsError> {
        let found = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        let ca = PathBuf::from("the system's list of CAs");
        if roots.is_empty() {
            let problem = found
                .errors
                .first()
                .map_or("it is empty".to_owned(), ToString::to_string);
            return Err(TlsError::Unusable { path: ca, problem });
        }
        Self::new(ClientFiles { ca, certificate }, Some(roots.into()))
    }

    fn new(files: ClientFiles, system_roots: Option<Arc<RootCertStore>>) -> Result<Self, TlsError> {
        let contents = Contents::read(&files, system_roots.is_none())?;
        let current = Current::new(contents, system_roots.clone())?;
        Ok(Self {
            system_roots,
            files: files.into(),
            current: Arc::new(ArcSwap::from_pointee(current)),
        })
    }

    /// Connects to nodes.
    pub fn connector(&self) -> Connector<HttpConnector> {
        self.connector_over(tcp_connector())
    }

    /// [`ClientTls::connector`] on the TCP connections of another connector.
    pub fn connector_over<C>(&self, inner: C) -> Connector<C> {
        Connector::new(inner, Source::Client(self.clone()), false)
    }

    /// Asks the server at `address` whether it refuses the certificate of this client, and returns
    /// a sentence with the cause. The caller limits the time.
    ///
    /// In TLS 1.3 the refusal follows the handshake, so a request sees only a broken connection.
    pub async fn refusal(&self, address: Uri) -> Option<String> {
        let (certificate, _) = self.files.certificate.as_ref()?;
        let mut connector = self.connector();
        std::future::poll_fn(|cx| connector.poll_ready(cx)).await.ok()?;
        let mut stream = connector.call(address).await.ok()?.into_inner();
        // A server that accepts the certificate responds to this. Another may have closed its side.
        let _ = stream.write_all(&[HTTP_2_PREFACE, SETTINGS].concat()).await;
        let _ = stream.flush().await;
        let error = stream.read_u8().await.err()?;
        let alert = tls_cause(&error).filter(|cause| matches!(cause, rustls::Error::AlertReceived(_)))?;
        Some(format!(
            "the node refuses the certificate {}: {}",
            certificate.display(),
            explain(alert)
        ))
    }

    /// The configuration for a new connection, and who must answer. If the files cannot be used any
    /// more, those of the last connection.
    pub(crate) async fn client_config(&self) -> (Arc<ClientConfig>, Expected) {
        let this = self.clone();
        let reload = tokio::task::spawn_blocking(move || {
            if let Ok(contents) = Contents::read(&this.files, this.system_roots.is_none())
                && contents != this.current.load().contents
                && let Ok(current) = Current::new(contents, this.system_roots)
            {
                this.current.store(current.into());
            }
        });
        // Fails only if the runtime is ending.
        let _ = reload.await;
        let current = self.current.load();
        let expected = match current.trusts_public_cas {
            true => Expected::Host,
            false => Expected::Server,
        };
        (current.config.clone(), expected)
    }
}

impl Contents {
    fn read(files: &ClientFiles, has_ca: bool) -> Result<Self, TlsError> {
        Ok(Self {
            ca: has_ca.then(|| PemFile::read(&files.ca)).transpose()?,
            own: files.certificate.as_ref().map(PemFile::read_pair).transpose()?,
        })
    }
}

impl Current {
    fn new(contents: Contents, system_roots: Option<Arc<RootCertStore>>) -> Result<Self, TlsError> {
        let verifier = match &contents.ca {
            Some(ca) => ChainVerifier::new(ca.roots()?),
            None => ChainVerifier::public(system_roots.unwrap_or_else(|| RootCertStore::empty().into())),
        };
        let own = contents
            .own
            .as_ref()
            .map(|(certificate, key)| certificate.with_key(key));
        Ok(Self {
            trusts_public_cas: verifier.is_public(),
            config: client_config(verifier, own.transpose()?),
            contents,
        })
    }
}

/// The configuration of a side that connects. `own`: its certificate and key.
pub(crate) fn client_config(verifier: ChainVerifier, own: Option<Arc<CertifiedKey>>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions of TLS")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    // A resumed session does not check whether the certificate of the server has expired.
    config.resumption = Resumption::disabled();
    config.into()
}
