//! Keeps webhooks and their undelivered changes in the replicated state, so that a new leader
//! continues the deliveries of the old one.
//!
//! A *webhook* tells a *receiver*, such as Slack or PagerDuty, about circuits. The leader sends it
//! HTTP requests. A [`Change`] is one piece of news: an operator has set a mode, or an *incident*
//! has begun or ended. An incident is the time in which a circuit is open or otherwise impaired.
//!
//! ```text
//! incident, mode ──► backlog ──Seal──► message ──Delivered──► gone
//! ```
//!
//! A change first waits in the webhook's *backlog*. Before the leader sends a message, it *seals*
//! it with a log entry, which fixes its changes. So every leader sends the same message, until one
//! of them records the delivery.
//!
//! For example, three circuits open, and the leader seals their changes as message 7. It sends the
//! message and dies. The next leader finds message 7 in the state, and sends it again. A fourth
//! change waits for message 8.
//!
//! # Terms
//!
//! - A [`Gap`] tells the receiver that changes were dropped, for example from a full backlog.
//! - An *outage* joins the incidents of a flapping circuit, so that a pager rings once. It ends
//!   when the circuit has had no incident for `resolve_after`.
//! - A *scan* reads the circuits, and adds the changes that time alone has made due: see
//!   [`Step::Release`].
//! - A *sweep* resolves the alerts that PagerDuty may still have open after a gap.
//! - A *level* is a [feature level](crate::feature_level).

mod backlog;
mod change;
pub(crate) mod progress;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::backlog::Webhook;
pub use self::change::{Change, Gap, Notice, Subject};
pub(crate) use self::progress::Outage;
use crate::feature_level::FeatureLevel;
use crate::selector::Selector;
use crate::types::caller::Caller;
use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// The most webhooks of a cluster.
pub const MAX_WEBHOOKS: usize = 16;
/// The longest URL, in bytes.
pub const MAX_URL_BYTES: usize = 2048;
/// The most changes in a message.
pub const MAX_MESSAGE_CHANGES: usize = 1000;
/// The longest routing key, in bytes.
pub const MAX_ROUTING_KEY_BYTES: usize = 255;
/// The longest minimum duration, and the longest `resolve_after`: a day.
pub const MAX_MIN_DURATION_MS: u64 = 24 * 3_600_000;
/// How long a circuit must be without an incident before a pager gets the end of its outage, in
/// milliseconds.
pub const DEFAULT_RESOLVE_AFTER_MS: u64 = 30_000;

/// Where messages go, and their keys. `Debug` shows none of these.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// With `http` or `https`.
    pub url: Arc<str>,
    /// The random key with which the leader signs its requests.
    pub key: [u8; 32],
    /// The integration key of a service of PagerDuty. Only [`Format::PagerDuty`] has one.
    #[serde(with = "crate::feature_level::since_8")]
    pub routing_key: Option<Arc<str>>,
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver").finish_non_exhaustive()
    }
}

/// How messages are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Format {
    /// JSON for programs.
    Json,
    /// For an incoming webhook of Slack.
    Slack,
    /// For the Events API v2 of PagerDuty. It gets no changes of modes.
    PagerDuty,
}

/// What an administrator says about a webhook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Where its messages go.
    pub receiver: Receiver,
    /// How they are written.
    pub format: Format,
    /// The circuits whose changes the receiver gets. It cannot select by state or mode.
    pub selector: Selector,
    /// The receiver gets an incident when that has lasted this long, and nothing of shorter ones.
    #[serde(with = "crate::feature_level::since_8")]
    pub min_duration_ms: u64,
    /// See [`Settings::resolves_after_ms`]. `None`: the default for its format and minimum.
    #[serde(with = "crate::feature_level::since_9")]
    pub resolve_after_ms: Option<u64>,
}

/// See [`Command::Webhook`](crate::Command::Webhook).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WebhookCommand {
    /// The name of the webhook: 1 to 64 letters, digits, dots, dashes and underscores.
    pub name: Name,
    /// What happens to it.
    pub action: Action,
    /// Who sent the request.
    pub caller: Caller,
}

/// What a command does to a webhook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "a command has it in a box")]
pub enum Action {
    /// Adds the webhook. It gets the changes from then on. From level 8 on, it also gets the starts
    /// of the incidents that are going on.
    Add(Settings),
    /// Removes it. Succeeds also if it does not exist.
    Remove,
    /// Stops its deliveries. Changes wait.
    Pause,
    /// Ends a pause.
    Resume {
        /// Replace what is not delivered by a gap. From level 8 on, the end of an incident stays if
        /// the receiver may have its start, so that no alert stays open. A second drop removes such
        /// an end too.
        drop_backlog: bool,
    },
    /// Records a step of the leader in a delivery. It has no effect if `id` or `sequence` is
    /// outdated.
    Progress {
        /// [`Webhook::id`].
        id: u64,
        /// [`Webhook::sequence`], as the leader has read it.
        sequence: u64,
        /// What the leader has done.
        step: Step,
    },
}

/// A step in the delivery of a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step {
    /// Makes the next message of the oldest changes.
    Seal,
    /// The receiver has accepted the message.
    Delivered,
    /// The receiver has not accepted the message, for this reason. The leader will try again.
    Failed(Arc<str>),
    /// The message is done, but the receiver has refused some of its changes for good.
    Refused {
        /// Their number.
        changes: u64,
        /// The reason of the refusal, if the receiver has accepted nothing since.
        problem: Option<Arc<str>>,
    },
    /// Scans the circuits. It adds to the backlog the starts of the incidents that have reached the
    /// minimum duration, and the ends of the outages of recovered circuits. [`Webhook::scan_at`]
    /// says when it is due.
    ///
    /// The stored name means that these changes are let go. It has nothing to do with a release of
    /// Brama.
    Release,
    /// The leader has resolved the alerts of some circuits in a sweep. See
    /// [`Machine::next_of_sweep`](crate::Machine::next_of_sweep).
    Swept {
        /// Where the sweep continues. `None`: it has ended.
        next: Option<CircuitId>,
    },
}

impl Action {
    /// The name of a field whose value needs more than level 7, the first level with webhooks. A
    /// cluster at a lower level names it in its refusal.
    pub(crate) fn newer_field(&self) -> Option<&'static str> {
        match self {
            Self::Add(settings) if settings.resolve_after_ms.is_some() => Some("resolve_after_ms"),
            Self::Add(settings) if settings.format == Format::PagerDuty => Some("format"),
            Self::Add(settings) if settings.receiver.routing_key.is_some() => Some("routing_key"),
            Self::Add(settings) if settings.min_duration_ms > 0 => Some("min_duration_ms"),
            Self::Progress {
                step: Step::Refused { .. } | Step::Release | Step::Swept { .. },
                ..
            } => Some("step"),
            _ => None,
        }
    }

    /// See [`Command::needs`](crate::Command::needs).
    pub(crate) fn needs(&self) -> FeatureLevel {
        match self {
            Self::Add(settings) if settings.resolve_after_ms.is_some() => FeatureLevel::NINTH,
            _ if self.newer_field().is_some() => FeatureLevel::EIGHTH,
            _ => FeatureLevel::SEVENTH,
        }
    }
}

/// The sealed changes that the leader sends next, in as many requests as it needs. Only the restore
/// of a backup changes a sealed message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// When it was sealed.
    pub sealed_at: ClusterTime,
    /// What is missing between the last message and `changes`.
    pub gap: Option<Gap>,
    /// In their order.
    pub changes: Vec<Arc<Change>>,
}

/// All webhooks of a cluster, sorted by name. Its clone is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Webhooks {
    sorted: Arc<Vec<Webhook>>,
}

impl Webhooks {
    /// The webhooks of a snapshot. `None`: they are not sorted, or two have the same name.
    pub(crate) fn restore(sorted: Vec<Webhook>) -> Option<Self> {
        let is_sorted = sorted.is_sorted_by(|first, second| first.name < second.name);
        is_sorted.then(|| Self {
            sorted: sorted.into(),
        })
    }

    /// All webhooks.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Webhook> {
        self.sorted.iter()
    }

    /// The webhook with this name.
    pub fn get(&self, name: &str) -> Option<&Webhook> {
        self.iter().find(|webhook| webhook.name == name)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Webhook> {
        Arc::make_mut(&mut self.sorted).iter_mut()
    }

    /// Adds a webhook whose name is new.
    pub(crate) fn add(&mut self, webhook: Webhook) {
        let position = self.sorted.partition_point(|other| other.name < webhook.name);
        Arc::make_mut(&mut self.sorted).insert(position, webhook);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.sorted).retain(|webhook| webhook.name != name);
    }
}

impl Settings {
    /// How long a circuit must be without an incident to end its outage, in milliseconds. `None`:
    /// the receiver gets each incident.
    pub fn resolves_after_ms(&self, level: FeatureLevel) -> Option<u64> {
        let is_pager = self.format == Format::PagerDuty || self.min_duration_ms > 0;
        let wanted = self
            .resolve_after_ms
            .or(is_pager.then_some(DEFAULT_RESOLVE_AFTER_MS));
        wanted.filter(|_| level.has_outages())
    }
}
