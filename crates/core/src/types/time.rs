//! Cluster time: the only clock of the state machine.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The time of the cluster, in microseconds since the Unix epoch.
///
/// The leader sets it in each log entry. It never goes back. It is close to the wall clocks of the
/// nodes, but does not depend on any of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterTime(u64);

impl ClusterTime {
    /// The time before the first log entry.
    pub const ZERO: Self = Self(0);

    /// The time `micros` microseconds after the Unix epoch.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Microseconds since the Unix epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// The time `ms` milliseconds later. Saturates at the latest possible time.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1000)))
    }

    /// The duration since `earlier`. Zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// The milliseconds until `later`, rounded up: waiting for this time never ends too early.
    pub const fn ms_until(self, later: Self) -> u64 {
        later.0.saturating_sub(self.0).div_ceil(1000)
    }
}

/// An optional time that takes no more memory than a time: there are many circuits. Its encoding is
/// that of an [`Option`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OptionalTime(ClusterTime);

impl OptionalTime {
    /// Stored as the latest possible time, which no cluster reaches.
    pub(crate) const NONE: Self = Self(ClusterTime(u64::MAX));

    pub(crate) fn get(self) -> Option<ClusterTime> {
        (self != Self::NONE).then_some(self.0)
    }
}

impl Default for OptionalTime {
    fn default() -> Self {
        Self::NONE
    }
}

impl From<ClusterTime> for OptionalTime {
    fn from(time: ClusterTime) -> Self {
        Self(time)
    }
}

impl Serialize for OptionalTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.get().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for OptionalTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let time = Option::deserialize(deserializer)?;
        Ok(time.map_or(Self::NONE, Self))
    }
}

impl fmt::Display for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}
