//! The stored form of events, which must stay compatible with the feature levels below 15.
//!
//! Those levels store only the twelve kinds of the first release. An event of any later kind is
//! stored as one of the twelve, mostly `Configured`, and has its real kind in a second field. In
//! memory, [`Event::kind`] is always the real kind, and [`Event::legacy_kind`] remembers the other
//! one. So an event keeps its bytes, its hash and its type in the protocol when the cluster's level
//! is raised later.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Cause, Event, EventDetails, EventKind};
use crate::feature_level::FeatureLevel;
use crate::status::state::StateName;
use crate::types::ids::{CircuitName, PermitId};
use crate::{ClusterTime, SharedMetadata};

/// The position of the first kind that was added after the first release.
const FIRST_ADDED: u8 = EventKind::ClusterUpgraded as u8;

impl EventKind {
    /// Whether the kind was added after the first release.
    pub fn is_added(self) -> bool {
        self as u8 >= FIRST_ADDED
    }
}

impl Event {
    /// Prepares a new event for the event log of a cluster with this feature level.
    pub(crate) fn set_legacy_kind(&mut self, level: FeatureLevel) {
        if self.kind.is_added() && !level.has_all_event_types() {
            self.legacy_kind = Some(match self.counts_as() {
                kind if kind.is_added() => EventKind::Configured,
                kind => kind,
            });
        }
    }

    pub(crate) fn stored_kind(&self) -> EventKind {
        self.legacy_kind.unwrap_or(self.kind)
    }

    /// The position of the real kind among the added ones, if the stored kind is another one.
    pub(crate) fn stored_subkind(&self) -> Option<u8> {
        self.legacy_kind.and((self.kind as u8).checked_sub(FIRST_ADDED))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Event")]
struct Stored {
    revision: u64,
    time: ClusterTime,
    name: Option<CircuitName>,
    #[serde(getter = "Event::stored_kind")]
    kind: EventKind,
    previous_state: Option<StateName>,
    new_state: Option<StateName>,
    failure_count: u32,
    cause: Cause,
    reason: Option<Arc<str>>,
    metadata: SharedMetadata,
    generation: u64,
    count: u64,
    expires_at: Option<ClusterTime>,
    permit: Option<PermitId>,
    openings_in_a_row: u32,
    #[serde(getter = "Event::stored_subkind", with = "crate::feature_level::since_2")]
    subkind: Option<u8>,
    #[serde(with = "crate::feature_level::since_3")]
    details: Option<Box<EventDetails>>,
}

impl From<Stored> for Event {
    fn from(stored: Stored) -> Self {
        let added = &EventKind::ALL[usize::from(FIRST_ADDED)..];
        let real_kind = stored.subkind.and_then(|at| added.get(usize::from(at)));
        Self {
            revision: stored.revision,
            time: stored.time,
            name: stored.name,
            kind: real_kind.copied().unwrap_or(stored.kind),
            previous_state: stored.previous_state,
            new_state: stored.new_state,
            failure_count: stored.failure_count,
            cause: stored.cause,
            reason: stored.reason,
            metadata: stored.metadata,
            generation: stored.generation,
            count: stored.count,
            expires_at: stored.expires_at,
            permit: stored.permit,
            openings_in_a_row: stored.openings_in_a_row,
            details: stored.details,
            legacy_kind: stored.subkind.map(|_| stored.kind),
            subkind: None,
        }
    }
}

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Stored::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let event = Stored::deserialize(deserializer)?;
        if event.legacy_kind == Some(event.kind) {
            return Err(de::Error::custom("the subkind of an event is unknown"));
        }
        Ok(event)
    }
}
