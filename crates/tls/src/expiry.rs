//! When certificates expire.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::UnixTime;

/// The end of a certificate that a node depends on. It is displayed as a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// What expires, such as "the certificate of this node".
    pub what: &'static str,
    /// The file that contains it.
    pub path: PathBuf,
    /// The first moment at which it is not valid.
    pub at: SystemTime,
    /// The whole time for which it is valid. For a CA, at least that of the node's certificate,
    /// which it should outlast.
    pub life: Duration,
}

impl Expiry {
    /// The time until then. `None`: it has expired.
    pub fn left(&self) -> Option<Duration> {
        self.at.duration_since(SystemTime::now()).ok()
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, path) = (self.what, self.path.display());
        match self.left() {
            Some(left) if left.as_secs() < 2 * 3600 => write!(f, "{what} expires within 2 hours ({path})"),
            Some(left) if left.as_secs() < 86_400 => {
                write!(f, "{what} expires in {} hours ({path})", left.as_secs() / 3600)
            }
            Some(left) => write!(f, "{what} expires in {} days ({path})", left.as_secs() / 86_400),
            None => write!(
                f,
                "{what} has expired at {} ({path})",
                humantime::format_rfc3339_seconds(self.at)
            ),
        }
    }
}

/// A time of a certificate, as in RFC 3339.
pub(crate) fn date(time: UnixTime) -> impl fmt::Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}
