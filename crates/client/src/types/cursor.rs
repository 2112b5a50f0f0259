//! Positions in the event log.

use std::fmt;

/// The position of a subscriber in the event log.
///
/// It is opaque, and valid on every node of its cluster. A program can store it and continue from
/// it after a restart, see [`From::After`](crate::From::After).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cursor(String);

impl Cursor {
    /// The text to store. [`Cursor::from`] reads it again.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<T: Into<String>> From<T> for Cursor {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
