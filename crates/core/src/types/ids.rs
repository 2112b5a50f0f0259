//! Ids and names of clusters, circuits and permits.

use std::fmt;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A random 128-bit id of a cluster. Cursors, data directories and peers of other clusters are
/// rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A random 128-bit id of a probe's permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PermitId(pub u128);

/// The number that a circuit gets when it is registered. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CircuitId(pub u64);

/// A scope or an identifier: 1 to 255 bytes of UTF-8 without control characters. Its clone is O(1)
/// and allocates nothing.
pub type Name = SmolStr;

/// The name of a circuit: a pair, never a joined string, so that `("a", "b:c")` is not
/// `("a:b", "c")`.
///
/// Names are sorted by scope, then by identifier. Names without a scope come first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CircuitName {
    /// `None` is different from every scope.
    pub scope: Option<Name>,
    /// Unique within its scope.
    pub identifier: Name,
}

impl fmt::Display for CircuitName {
    /// For people: `identifier`, or `scope / identifier`. Never parsed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.scope {
            Some(scope) => write!(f, "{scope} / {}", self.identifier),
            None => f.write_str(&self.identifier),
        }
    }
}
