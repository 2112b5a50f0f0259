//! Reads certificates, keys and CAs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use brama_text::Flaw;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::CertifiedKey;
use x509_cert::Certificate;
use x509_cert::der::{self, Decode as _, Encode as _};

use crate::error::{TlsError, explain};

/// A sentence for errors that an unsupported key can cause.
pub const SUPPORTED_KEYS: &str =
    "Keys must be RSA with at least 2,048 bits, P-256, P-384 or Ed25519; P-521 is not supported";

/// The files of a node, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificates of the CAs that are trusted. One or more, so that a CA can be replaced.
    pub ca: PathBuf,
    /// The certificate, followed by intermediate ones if there are any.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// Another certificate and its private key, for clients that ask for one of its host names.
    pub public: Option<(PathBuf, PathBuf)>,
}

/// A file as it was read.
#[derive(Clone, PartialEq, Eq)]
pub struct PemFile {
    pub(crate) path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    /// Reads a file.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        match read_pem(path) {
            Ok(text) => Ok(Self {
                path: path.to_owned(),
                bytes: text.into_bytes(),
            }),
            Err(source) => Err(TlsError::Read {
                path: path.to_owned(),
                source,
            }),
        }
    }

    /// Reads a certificate and its key.
    pub fn read_pair((certificate, key): &(PathBuf, PathBuf)) -> Result<(Self, Self), TlsError> {
        Ok((Self::read(certificate)?, Self::read(key)?))
    }

    pub(crate) fn unusable(&self, problem: impl ToString) -> TlsError {
        TlsError::Unusable {
            path: self.path.clone(),
            problem: problem.to_string(),
        }
    }

    /// All certificates in the file; at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.bytes).collect();
        let certificates = certificates.map_err(|error| self.unusable(error))?;
        if certificates.is_empty() {
            return Err(self.missing("certificate"));
        }
        Ok(certificates)
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // The errors of the parser can contain parts of the file.
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|_| self.missing("private key"))
    }

    /// The certificates in this file, with the private key of the first one.
    ///
    /// # Errors
    /// A file lacks its part, or the two do not belong together.
    pub fn with_key(&self, key: &Self) -> Result<Arc<CertifiedKey>, TlsError> {
        match CertifiedKey::from_der(self.certificates()?, key.key()?, &provider()) {
            Ok(certified) => Ok(certified.into()),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(key.unusable(format!("it is not the key of {}", self.path.display())))
            }
            Err(error @ rustls::Error::InvalidCertificate(_)) => Err(self.unusable(explain(&error))),
            Err(error) => Err(key.unusable(error)),
        }
    }

    /// As [`PemFile::with_key`], for a certificate that only another program judges. It can have
    /// version 1 or any extension, which rustls cannot parse.
    ///
    /// # Errors
    /// A file lacks its part, the key has an unsupported type, or the two do not belong together.
    pub fn with_key_unverified(&self, key: &Self) -> Result<Arc<CertifiedKey>, TlsError> {
        // Each of the two parsers refuses some certificates that the other one reads.
        if let Ok(certified) = self.with_key(key) {
            return Ok(certified);
        }
        let (chain, signer) = (
            self.certificates()?,
            provider().key_provider.load_private_key(key.key()?),
        );
        let signer = signer.map_err(|error| key.unusable(format!("{error}. {SUPPORTED_KEYS}")))?;
        let certified = public_key(&chain[0]).map_err(|error| self.unusable(error))?;
        if signer.public_key().is_some_and(|own| own != certified) {
            return Err(key.unusable(format!("it is not the key of {}", self.path.display())));
        }
        Ok(CertifiedKey::new(chain, signer).into())
    }

    /// The CAs in the file.
    pub fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.unusable(error))?;
        }
        Ok(roots.into())
    }

    fn missing(&self, expected: &'static str) -> TlsError {
        TlsError::Missing {
            path: self.path.clone(),
            expected,
        }
    }
}

/// The public key of a certificate of any version.
pub fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, der::Error> {
    let parsed = Certificate::from_der(certificate)?;
    Ok(parsed
        .tbs_certificate()
        .subject_public_key_info()
        .to_der()?
        .into())
}

/// The text of a file in PEM format.
///
/// # Errors
/// The file cannot be read, or its encoding hides its blocks.
pub fn read_pem(path: &Path) -> io::Result<String> {
    let text = match brama_text::decode(&std::fs::read(path)?) {
        Ok(text) => text,
        Err(error) if error.flaw == Flaw::Nul && !error.lossy.contains("-----BEGIN") => {
            return Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string()));
        }
        // PEM allows any bytes between its blocks, such as the names that OpenSSL writes there.
        Err(error) => error.lossy,
    };
    // Joined files have further marks, and the parser would silently skip the block after each.
    Ok(text.replace('\u{feff}', ""))
}

/// The cryptography of all connections.
#[expect(deprecated, reason = "the alternative needs CMake on some systems")]
pub fn provider() -> Arc<CryptoProvider> {
    ring::default_provider().into()
}
