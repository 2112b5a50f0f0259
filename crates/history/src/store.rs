//! What history needs of a store: an ordered map of bytes for each day.
//!
//! Nothing else in this crate knows sled, so another store can replace it.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use crate::time::Day;

/// The database of a day. Dropping it closes it.
pub(crate) trait Database: Send + Sync {
    /// Writes all of this, or nothing. `None` removes a key.
    fn append(&self, writes: Vec<Write>) -> Result<(), StoreError>;

    /// Calls `visit` with the keys from `from` up to, but without, `to`, and their values, until it
    /// breaks.
    fn range_while(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError>;

    /// As [`Database::range_while`], to the end.
    fn range(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), StoreError> {
        self.range_while(from, to, &mut |key, value| {
            visit(key, value);
            ControlFlow::Continue(())
        })
    }

    /// As [`Database::range`]. If `visit` returns `None`, the day is damaged as `problem` says.
    fn range_checked(
        &self,
        (from, to): (&[u8], &[u8]),
        problem: &str,
        visit: &mut Decode<'_>,
    ) -> Result<(), StoreError> {
        let mut is_damaged = false;
        self.range(from, to, &mut |key, value| {
            is_damaged |= visit(key, value).is_none()
        })?;
        match is_damaged {
            true => Err(StoreError::Damaged(problem.to_owned())),
            false => Ok(()),
        }
    }

    /// Gives everything that was written to the operating system.
    fn flush(&self) -> Result<(), StoreError>;
}

/// Gets a key and its value, and says whether it wants the next one.
pub(crate) type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Gets a key and its value. `None`: they cannot be decoded.
pub(crate) type Decode<'a> = dyn FnMut(&[u8], &[u8]) -> Option<()> + 'a;

/// A key and its new value.
pub(crate) type Write = (Vec<u8>, Option<Vec<u8>>);

/// The days by which the entries of a folder are named, in their order.
pub(crate) fn days_in(folder: &Path) -> Result<Vec<Day>, StoreError> {
    let entries = match fs::read_dir(folder).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries.map_err(StoreError::io("list", folder))?,
    };
    let days = entries
        .iter()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut days: Vec<Day> = days.collect();
    days.sort_unstable();
    Ok(days)
}

/// For `or_else`: it is no error that a file to remove or to move does not exist.
pub(crate) fn ignore_missing(error: io::Error) -> io::Result<()> {
    match error.kind() {
        ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    }
}

/// Errors of the system that the content of a day's folder causes. Others, such as a lack of file
/// descriptors, memory or rights, say nothing about the data.
const DAMAGE: [ErrorKind; 6] = [
    ErrorKind::UnexpectedEof,
    ErrorKind::InvalidData,
    ErrorKind::InvalidInput,
    ErrorKind::NotFound,
    ErrorKind::IsADirectory,
    ErrorKind::NotADirectory,
];

/// Why history cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The operating system returned an error.
    #[error("could not {action} {}: {source}", .path.display())]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The database returned an error.
    #[error("the database reports: {0}")]
    Database(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The database panicked, as sled does with some damaged files.
    #[error("the database panicked: {0}")]
    Panicked(String),
    /// The node is stopping.
    #[error("the history is closed")]
    Closed,
    /// The database did not open in time.
    #[error("the database did not open in time")]
    TimedOut,
    /// What was read is not what was written.
    #[error("the data is damaged: {0}")]
    Damaged(String),
}

impl StoreError {
    /// Whether a write failed for lack of space. Then the data is not damaged.
    pub fn is_disk_full(&self) -> bool {
        matches!(
            self.io_kind(),
            Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        )
    }

    fn io_kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Io { source, .. } => Some(source.kind()),
            Self::Database(source) => match source.downcast_ref::<sled::Error>()? {
                sled::Error::Io(source) => Some(source.kind()),
                _ => None,
            },
            // sled unwraps some results of the system.
            Self::Panicked(message) => {
                let (code, _) = message.split_once("Os { code: ")?.1.split_once(',')?;
                Some(io::Error::from_raw_os_error(code.parse().ok()?).kind())
            }
            _ => None,
        }
    }

    /// Whether the files are not what was written. Otherwise a later attempt can succeed.
    pub(crate) fn means_damage(&self) -> bool {
        !matches!(self, Self::Closed | Self::TimedOut)
            && self.io_kind().is_none_or(|kind| DAMAGE.contains(&kind))
    }

    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}
