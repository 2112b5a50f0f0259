//! Whom the proxy trusts as its upstream, and the certificate that it presents.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use brama_tls::{PemFile, SUPPORTED_KEYS, TlsError, provider};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::settings::{Settings, StartError};
use crate::upstream::encrypted::Encrypted;
use crate::upstream::verifier::Verifier;

/// Encrypts the connections to one upstream. Each uses the files as they are then.
pub(crate) struct Tls {
    /// What the upstream's certificate must name.
    name: ServerName<'static>,
    files: Arc<Files>,
}

/// The CAs of the system. They are read at their first use, and all dependencies share them.
#[derive(Default)]
pub(crate) struct SystemRoots(Option<Arc<RootCertStore>>);

struct Files {
    ca: Option<PathBuf>,
    own: Option<(PathBuf, PathBuf)>,
    /// Empty if there is a file of CAs.
    system_roots: Arc<RootCertStore>,
    current: Mutex<Current>,
}

struct Current {
    config: Arc<ClientConfig>,
    /// The files at the last look, whether they could be used or not. `None`: one was unreadable.
    seen: Option<Contents>,
}

#[derive(Clone, PartialEq)]
struct Contents {
    ca: Option<PemFile>,
    own: Option<(PemFile, PemFile)>,
}

impl Tls {
    /// Reads files, so it blocks. `None`: the upstream has no TLS.
    pub(crate) fn load(settings: &Settings, system: &mut SystemRoots) -> Result<Option<Self>, StartError> {
        if !settings.upstream.is_tls {
            return Ok(None);
        }
        let (ca, own) = (settings.upstream_ca.clone(), settings.client_certificate.clone());
        let contents = Contents::read(ca.as_ref(), own.as_ref())?;
        let system_roots = match ca {
            Some(_) => RootCertStore::empty().into(),
            None => system.get()?,
        };
        let current = Mutex::new(Current {
            config: contents.config(&system_roots)?,
            seen: Some(contents),
        });
        let name = ServerName::try_from(settings.upstream.host().to_owned());
        Ok(Some(Self {
            name: name.map_err(|error| StartError::Tls(error.into()))?,
            files: Arc::new(Files {
                ca,
                own,
                system_roots,
                current,
            }),
        }))
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> io::Result<Encrypted> {
        if self.files.ca.is_some() || self.files.own.is_some() {
            let files = self.files.clone();
            tokio::task::spawn_blocking(move || files.refresh()).await?;
        }
        let config = self.files.current.lock().config.clone();
        let connected = TlsConnector::from(config)
            .connect(self.name.clone(), stream)
            .await;
        connected.map(Encrypted).map_err(with_advice)
    }
}

/// Explains the errors of a handshake that curl would have completed.
fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::Other(cause)))
            if matches!(cause.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion)) =>
        {
            "Its certificate has version 1, which is accepted only if the file in upstream_ca has that very certificate".to_owned()
        }
        Some(Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        )) => return io::Error::other(format!("its certificate has an unsupported signature, such as one with SHA-1. {SUPPORTED_KEYS}")),
        Some(Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            format!("It may want a client certificate, or have only CBC ciphers or an unsupported key. {SUPPORTED_KEYS}")
        }
        _ => return error,
    };
    io::Error::other(format!("{error}. {advice}"))
}

impl Files {
    /// A certificate and its key are not replaced at the same moment. So files that cannot be used
    /// change nothing.
    fn refresh(&self) {
        let read = Contents::read(self.ca.as_ref(), self.own.as_ref());
        if read.as_ref().ok() == self.current.lock().seen.as_ref() {
            return;
        }
        let seen = read.as_ref().ok().cloned();
        let config = read
            .map_err(StartError::from)
            .and_then(|it| it.config(&self.system_roots));
        let mut current = self.current.lock();
        current.seen = seen;
        match config {
            Ok(config) => current.config = config,
            Err(error) => tracing::warn!(%error, "the proxy keeps the certificates that it has read before"),
        }
    }
}

impl Contents {
    fn read(ca: Option<&PathBuf>, own: Option<&(PathBuf, PathBuf)>) -> Result<Self, TlsError> {
        Ok(Self {
            ca: ca.map(|path| PemFile::read(path)).transpose()?,
            own: own.map(PemFile::read_pair).transpose()?,
        })
    }

    fn config(&self, system_roots: &Arc<RootCertStore>) -> Result<Arc<ClientConfig>, StartError> {
        let verifier = match &self.ca {
            Some(ca) => Verifier::new(ca.roots()?, ca.certificates()?),
            None => Verifier::new(system_roots.clone(), Vec::new()),
        };
        let verifier = verifier.map_err(|error| StartError::Tls(error.into()))?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| StartError::Tls(error.into()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.own {
            Some((certificate, key)) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
                certificate.with_key_unverified(key)?,
            ))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config.into())
    }
}

impl SystemRoots {
    fn get(&mut self) -> Result<Arc<RootCertStore>, StartError> {
        let roots = self.0.get_or_insert_with(|| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots.into()
        });
        match roots.is_empty() {
            true => Err(StartError::NoSystemCas),
            false => Ok(roots.clone()),
        }
    }
}
