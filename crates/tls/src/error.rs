//! Why certificates cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use rustls::{AlertDescription as Alert, CertificateError as Invalid, Error};

use crate::expiry::date;

/// Why certificates, keys or CAs cannot be used. Each message begins with the path of the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{} cannot be read: {source}", path.display())]
    Read {
        /// The path as given.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file is empty, or contains something else.
    #[error("{} has no {expected} in PEM format", path.display())]
    Missing {
        /// The path as given.
        path: PathBuf,
        /// What the file must contain.
        expected: &'static str,
    },
    /// The content of a file is damaged, does not fit the other files, or has expired.
    #[error("{} cannot be used: {problem}", path.display())]
    Unusable {
        /// The path as given.
        path: PathBuf,
        /// What is wrong, and what to do.
        problem: String,
    },
}

impl TlsError {
    /// The file with the problem.
    pub fn path(&self) -> &Path {
        match self {
            Self::Read { path, .. } | Self::Missing { path, .. } | Self::Unusable { path, .. } => path,
        }
    }
}

/// The error of TLS that has ended a connection, if it was one.
pub(crate) fn tls_cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Why a certificate is refused, by this side or by the other one. "It" is the certificate.
pub(crate) fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(Invalid::ExpiredContext { not_after, .. }) => {
            format!("it has expired at {}", date(*not_after))
        }
        Error::InvalidCertificate(Invalid::NotValidYetContext { not_before, .. }) => {
            format!("it is not valid before {}", date(*not_before))
        }
        Error::AlertReceived(Alert::CertificateExpired) => "it has expired, or is not valid yet".to_owned(),
        Error::InvalidCertificate(Invalid::UnknownIssuer | Invalid::BadSignature)
        | Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "no trusted CA has signed it (unknown issuer)".to_owned()
        }
        Error::InvalidCertificate(Invalid::InvalidPurpose | Invalid::InvalidPurposeContext { .. })
        | Error::AlertReceived(Alert::UnsupportedCertificate) => {
            "it, or an intermediate CA, lacks an extended key usage: nodes need serverAuth and clientAuth, \
             and clients need clientAuth"
                .to_owned()
        }
        other => other.to_string(),
    }
}
