//! What the messages of a [webhook](super) say: changes of circuits, and gaps where changes are
//! missing.
//!
//! A receiver keeps a list of ongoing incidents: one [`Change`] starts an incident, and another
//! ends it. Changes get lost if the receiver is down until the backlog overflows, or if the cluster
//! is restored from a backup. The next message then has a [`Gap`], such as "120 changes between
//! 10:00 and 10:20 are missing". There are two cases:
//!
//! - The receiver still gets the end of each incident in its list. So the list stays valid. After
//!   the gap, the receiver also gets the lost starts of the incidents that still last.
//! - The end of an incident in its list may be lost, so that incident could stay there for ever.
//!   The gap then has a [`Notice`]: the receiver must empty its list. It then gets the starts of
//!   all incidents that still last.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::event::ModeChange;
use crate::event::incident::Incident;
use crate::status::mode::Mode;
use crate::types::ids::CircuitName;
use crate::types::metadata::Metadata;
use crate::types::shared_metadata::SharedMetadata;
use crate::types::text::cut;
use crate::types::time::ClusterTime;

/// The longest reason and the longest value of metadata in a shortened change, in bytes.
const MAX_SHORT_TEXT_BYTES: usize = 64;

/// What a message says about one circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The number of its event in the event log.
    pub revision: u64,
    /// The time of its event.
    pub time: ClusterTime,
    /// The circuit.
    pub name: CircuitName,
    /// The metadata of the circuit.
    pub metadata: SharedMetadata,
    /// The mode of the circuit after the change.
    pub mode: Mode,
    /// What has changed.
    pub subject: Subject,
    /// The reason of its event.
    pub reason: Option<Arc<str>>,
    /// Who caused it, if a command did.
    pub actor: Option<Arc<str>>,
    /// Whether [`Change::shortened`] has cut its long texts, so that it takes less room in a full
    /// backlog.
    #[serde(with = "crate::feature_level::since_8")]
    pub is_shortened: bool,
}

/// What has changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Subject {
    /// An incident has begun or ended.
    Incident(Incident),
    /// A mode was set or has ended.
    Mode(ModeChange),
}

/// A period whose changes are missing, because they were dropped, or because they came after a
/// backup that was then restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The number of dropped changes. The changes that a restore has lost are not included, because
    /// their number is unknown.
    pub missed: u64,
    /// The time of the first missing change, or the start of the lost time.
    pub from: ClusterTime,
    /// The time of the last missing change, or the end of the lost time.
    pub to: ClusterTime,
    /// Whether the receiver still gets the end of each incident whose start it has.
    #[serde(with = "crate::feature_level::since_8")]
    pub keeps_ends: bool,
    /// Whether the restore of a backup has caused all or a part of this gap.
    #[serde(with = "crate::feature_level::since_8")]
    pub has_restore: bool,
}

/// Why a receiver must forget its open incidents. It then gets the starts of those that still last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The cluster was restored from a backup, or recovered from the data of a surviving node.
    Restore,
    /// Ends of incidents may have been dropped.
    Gap,
}

impl Change {
    /// The incident that begins or ends with this change. `None`: it is a change of the mode.
    pub fn incident(&self) -> Option<&Incident> {
        match &self.subject {
            Subject::Incident(incident) => Some(incident),
            Subject::Mode(_) => None,
        }
    }

    /// A copy of this change with its reasons cut to 64 bytes. Entries of the metadata whose values
    /// are longer than that are left out.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let short = |text: &Option<Arc<str>>| Some(cut(text.as_ref()?, MAX_SHORT_TEXT_BYTES).into());
        let entries = self.metadata.iter();
        let metadata: Metadata = entries
            .filter(|(_, value)| value.len() <= MAX_SHORT_TEXT_BYTES)
            .collect();
        let mut change = Self {
            metadata: metadata.into(),
            reason: short(&self.reason),
            is_shortened: true,
            ..self.clone()
        };
        if let Subject::Incident(incident) = &mut change.subject {
            incident.reason = short(&incident.reason);
        }
        change
    }

    /// The bytes that the change counts for in the size of a backlog. The estimate is always above
    /// the size of the encoded change.
    pub(crate) fn cost_bytes(&self) -> u64 {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        let name = self.name.scope.as_ref().map_or(0, |scope| scope.len()) + self.name.identifier.len();
        let metadata = self
            .metadata
            .iter()
            .map(|(key, value)| key.len() + value.len() + 4);
        let subject = self.incident().map_or(16, Incident::cost_bytes);
        (64 + name + metadata.sum::<usize>() + subject + text(&self.reason) + text(&self.actor)) as u64
    }
}

impl Gap {
    /// The gap that results if this one change is dropped.
    pub fn of(change: &Change, keeps_ends: bool) -> Self {
        Self {
            missed: 1,
            from: change.time,
            to: change.time,
            keeps_ends,
            has_restore: false,
        }
    }

    /// Why the receiver must forget its open incidents after this gap. `None`: it can keep them,
    /// because it will get the end of each.
    pub fn notice(&self) -> Option<Notice> {
        // A cluster that still uses the storage format of feature level 7 stores neither
        // `has_restore` nor `keeps_ends`. There, a restore shows as a gap with 0 missed changes.
        if self.has_restore || self.missed == 0 {
            return Some(Notice::Restore);
        }
        (!self.keeps_ends).then_some(Notice::Gap)
    }

    /// One gap that covers this gap and `other`.
    #[must_use]
    pub fn with(self, other: Option<Self>) -> Self {
        other.map_or(self, |other| Self {
            missed: self.missed.saturating_add(other.missed),
            from: self.from.min(other.from),
            to: self.to.max(other.to),
            keeps_ends: self.keeps_ends && other.keeps_ends,
            has_restore: self.has_restore || other.has_restore,
        })
    }
}
