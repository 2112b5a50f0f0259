//! Keeps webhooks and their undelivered changes in the replicated state, so that deliveries survive
//! the loss of a node.
//!
//! A *webhook* tells a *receiver*, such as Slack or PagerDuty, about circuits by HTTP requests.
//! Only the leader sends these requests. A [`Change`] is one piece of news: an operator has set a
//! mode, or an [incident](crate::event::incident) has begun or ended.
//!
//! A change is delivered in three steps:
//!
//! 1. It waits in the webhook's *backlog*.
//! 2. The leader *seals* a message: it writes a log entry that moves the oldest changes of the
//!    backlog into that message. The content of the message is then fixed.
//! 3. The leader sends the message. When the receiver has accepted it, another log entry removes
//!    it.
//!
//! For example, three circuits open, and the leader seals their changes as message 7. It sends the
//! message and dies. The next leader finds message 7 in the state, and sends it again. A fourth
//! change waits for message 8.
//!
//! # Terms
//!
//! - A [`Gap`] tells the receiver that changes were dropped, for example from a full backlog.
//! - An *outage* is a series of incidents of one circuit that follow each other closely. A pager
//!   gets the series as one incident, so that it rings once. The outage ends when the circuit has
//!   had no incident for a time, the setting `resolve_after`.
//! - A *scan* finds the changes that become due just because time passes, such as the end of an
//!   outage. It reads the circuits, and adds these changes to the backlog.
//! - A *sweep* repairs PagerDuty's alerts after ends of incidents were lost. The leader goes
//!   through the circuits, and resolves the alert of each one that has no incident.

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
/// The longest [`Receiver::routing_key`], in bytes.
pub const MAX_ROUTING_KEY_BYTES: usize = 255;
/// The largest value of [`Settings::min_duration_ms`] and of [`Settings::resolve_after_ms`]: a day.
pub const MAX_MIN_DURATION_MS: u64 = 24 * 3_600_000;
/// How long a circuit must be without an incident before a pager gets the end of its outage, in
/// milliseconds.
pub const DEFAULT_RESOLVE_AFTER_MS: u64 = 30_000;

/// The address of a receiver, and the secrets for requests to it. `Debug` shows no field, because
/// the URL can be a secret too.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// The URL of the receiver, which begins with `http` or `https`.
    pub url: Arc<str>,
    /// The random key with which the leader signs its requests.
    pub key: [u8; 32],
    /// The key that tells PagerDuty which of its services gets the alerts. PagerDuty calls it the
    /// integration key. Only a webhook with [`Format::PagerDuty`] has one.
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
    /// For the Events API v2 of PagerDuty. Such a webhook sends only incidents, and no changes of
    /// modes.
    PagerDuty,
}

/// The settings of a webhook, which an administrator chooses when adding it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Where its messages go.
    pub receiver: Receiver,
    /// How its messages are written.
    pub format: Format,
    /// Selects the circuits whose changes the receiver gets. The selector must not have a condition
    /// on the state or the mode of a circuit.
    pub selector: Selector,
    /// The *minimum duration*, in milliseconds. The receiver is told of an incident only when it
    /// has lasted this long. It never hears of a shorter incident.
    #[serde(with = "crate::feature_level::since_8")]
    pub min_duration_ms: u64,
    /// How long a circuit must be without an incident before its outage ends, in milliseconds.
    /// `None`: the administrator has not set it, and [`Settings::resolves_after_ms`] chooses a
    /// default.
    #[serde(with = "crate::feature_level::since_9")]
    pub resolve_after_ms: Option<u64>,
}

/// A command that changes one webhook. The log has it as
/// [`Command::Webhook`](crate::Command::Webhook).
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
    /// Adds the webhook. The receiver gets all later changes. From feature level 8 on, it also gets
    /// the starts of the incidents that are going on.
    Add(Settings),
    /// Removes the webhook. The command succeeds even if the webhook does not exist.
    Remove,
    /// Pauses the deliveries. New changes wait in the backlog.
    Pause,
    /// Ends a pause.
    Resume {
        /// Whether to drop all undelivered changes. The receiver then gets a gap instead.
        ///
        /// From feature level 8 on, the end of an incident is not dropped if the receiver may have
        /// got its start. Otherwise the receiver's alert would stay open. But an end is spared only
        /// once, so a second command with this flag drops it too.
        drop_backlog: bool,
    },
    /// Records a step that the leader has taken in a delivery. The command has no effect if `id` or
    /// `sequence` no longer matches the webhook.
    Progress {
        /// The id of the webhook. A later webhook with the same name has another id.
        id: u64,
        /// The number of messages that were sealed, as the leader has read it before this step.
        sequence: u64,
        /// What the leader has done.
        step: Step,
    },
}

/// A step in the delivery of a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step {
    /// Moves the oldest changes of the backlog into the next message.
    Seal,
    /// The receiver has accepted the message.
    Delivered,
    /// The receiver has not accepted the message, for this reason. The leader will try again.
    Failed(Arc<str>),
    /// The leader is done with the message, but the receiver has refused some of its changes. The
    /// leader does not send these changes again.
    Refused {
        /// The number of refused changes.
        changes: u64,
        /// The reason of the refusal, if the receiver has accepted nothing since.
        problem: Option<Arc<str>>,
    },
    /// Runs a scan, which releases the changes that were held back. [`Webhook::scan_at`] says when
    /// the next one is due.
    Release,
    /// The leader has resolved the alerts of some circuits in a sweep. See
    /// [`Machine::next_of_sweep`](crate::Machine::next_of_sweep).
    Swept {
        /// The circuit at which the sweep continues. `None`: the sweep has ended.
        next: Option<CircuitId>,
    },
}

impl Action {
    /// The name of a field whose value a cluster at feature level 7 does not support. `None`: the
    /// action has no such field. If a cluster's level is too low for the action, its error names
    /// this field.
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

    /// The lowest feature level at which a cluster can apply this action.
    pub(crate) fn needs(&self) -> FeatureLevel {
        match self {
            Self::Add(settings) if settings.resolve_after_ms.is_some() => FeatureLevel::NINTH,
            _ if self.newer_field().is_some() => FeatureLevel::EIGHTH,
            _ => FeatureLevel::SEVENTH,
        }
    }
}

/// The sealed changes that the leader sends next. It can split one message into several HTTP
/// requests. A sealed message does not change, except that the restore of a backup adds a gap to
/// it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// When it was sealed.
    pub sealed_at: ClusterTime,
    /// The changes that were dropped between the last message and this one.
    pub gap: Option<Gap>,
    /// The changes, the oldest first.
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
    /// How long a circuit must be without an incident before its outage ends, in milliseconds.
    /// `None`: the webhook forms no outages, so the receiver gets each incident separately.
    ///
    /// If the administrator has set no time, a webhook for PagerDuty or with a minimum duration
    /// uses 30 s, and any other forms no outages. Below feature level 9, no webhook forms outages.
    pub fn resolves_after_ms(&self, level: FeatureLevel) -> Option<u64> {
        let is_pager = self.format == Format::PagerDuty || self.min_duration_ms > 0;
        let wanted = self
            .resolve_after_ms
            .or(is_pager.then_some(DEFAULT_RESOLVE_AFTER_MS));
        wanted.filter(|_| level.has_outages())
    }
}
