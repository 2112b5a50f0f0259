//! Webhooks, and the changes that wait for them. Part of the replicated state.
//!
//! ```text
//! incident, mode ──► backlog ──Seal──► message ──Delivered──► gone
//! ```
//!
//! The leader seals a message in the log before it sends it. So every leader sends the same
//! changes under the same id, until one records the delivery.

use std::fmt;
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::circuit::Circuit;
use crate::event::{Event, ModeChange};
use crate::ids::{CircuitName, Name};
use crate::incident::Incident;
use crate::mode::Mode;
use crate::selector::Selector;
use crate::shared_metadata::SharedMetadata;
use crate::time::ClusterTime;

/// The most webhooks of a cluster.
pub const MAX_WEBHOOKS: usize = 16;
/// The longest URL, in bytes.
pub const MAX_URL_BYTES: usize = 2048;
/// The most changes in a message.
pub const MAX_MESSAGE_CHANGES: usize = 1000;
/// The size of the changes in a message, and of those that wait. A webhook is one record of a
/// snapshot, so both must fit into one.
const MAX_MESSAGE_BYTES: u64 = 512 * 1024;
const MAX_BACKLOG_BYTES: u64 = 3 * 1024 * 1024;

/// Where messages go, and the key that signs them. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// With `http` or `https`.
    pub url: Arc<str>,
    /// Random.
    pub key: [u8; 32],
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
}

/// What an administrator says about a webhook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Where its messages go.
    pub receiver: Receiver,
    /// How they are written.
    pub format: Format,
    /// The circuits. Without states and modes.
    pub selector: Selector,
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
pub enum Action {
    /// Adds it. It gets the changes from then on.
    Add(Settings),
    /// Removes it. Succeeds also if it does not exist.
    Remove,
    /// Stops its deliveries. Changes wait.
    Pause,
    /// Ends a pause.
    Resume {
        /// Replace all that is not delivered by a gap.
        drop_backlog: bool,
    },
    /// A step of the leader. It has no effect if the webhook or the message is another one by now.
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
    /// It has not, for this reason.
    Failed(Arc<str>),
}

/// What a message says about one circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The revision of its event.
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
}

/// What has changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Subject {
    /// An incident has begun or ended.
    Incident(Incident),
    /// A mode was set or has ended.
    Mode(ModeChange),
}

/// Changes that were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Their number.
    pub missed: u64,
    /// The time of the first one.
    pub from: ClusterTime,
    /// The time of the last one.
    pub to: ClusterTime,
}

/// What is sent in one request. It never changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// When it was sealed.
    pub sealed_at: ClusterTime,
    /// What is missing between the last message and `changes`.
    pub gap: Option<Gap>,
    /// In their order.
    pub changes: Vec<Arc<Change>>,
}

/// A webhook with its backlog. Its clone is O(1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Webhook {
    /// Unique.
    pub name: Name,
    /// The revision of the event that added it.
    pub id: u64,
    /// What the administrator has said.
    pub settings: Arc<Settings>,
    /// When it was added.
    pub created_at: ClusterTime,
    /// Whether nothing is sent.
    pub is_paused: bool,
    /// The number of messages that were sealed.
    pub sequence: u64,
    /// The last of them, until it is delivered.
    pub message: Option<Arc<Message>>,
    /// The number of changes that were dropped since it was added.
    pub missed: u64,
    /// When a receiver last accepted a message.
    pub delivered_at: Option<ClusterTime>,
    /// Since when deliveries fail, and the last reason.
    pub failing: Option<(ClusterTime, Arc<str>)>,
    /// What was dropped before `waiting`.
    gap: Option<Gap>,
    waiting: Vector<Arc<Change>>,
    waiting_bytes: u64,
}

/// All webhooks of a cluster, sorted by name. Its clone is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Webhooks {
    sorted: Arc<Vec<Webhook>>,
}

impl Change {
    /// More than the size of its encoding.
    fn cost_bytes(&self) -> u64 {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        let name = self.name.scope.as_ref().map_or(0, |scope| scope.len()) + self.name.identifier.len();
        let metadata = self
            .metadata
            .iter()
            .map(|(key, value)| key.len() + value.len() + 4);
        let subject = match &self.subject {
            Subject::Incident(incident) => incident.cost_bytes(),
            Subject::Mode(_) => 16,
        };
        (64 + name + metadata.sum::<usize>() + subject + text(&self.reason) + text(&self.actor)) as u64
    }
}

impl Webhook {
    pub(crate) fn new(name: Name, id: u64, settings: Settings, created_at: ClusterTime) -> Self {
        Self {
            name,
            id,
            settings: Arc::new(settings),
            created_at,
            is_paused: false,
            sequence: 0,
            message: None,
            missed: 0,
            delivered_at: None,
            failing: None,
            gap: None,
            waiting: Vector::new(),
            waiting_bytes: 0,
        }
    }

    /// The number of changes that are not delivered yet.
    pub fn backlog(&self) -> usize {
        self.waiting.len() + self.message.as_ref().map_or(0, |message| message.changes.len())
    }

    /// Whether it has a message to seal or to send.
    pub fn is_due(&self) -> bool {
        !self.is_paused && (self.message.is_some() || self.gap.is_some() || !self.waiting.is_empty())
    }

    /// A full backlog drops its oldest changes: the newest ones say what is failing now.
    fn push(&mut self, change: Arc<Change>) {
        self.waiting_bytes = self.waiting_bytes.saturating_add(change.cost_bytes());
        self.waiting.push_back(change);
        while self.waiting_bytes > MAX_BACKLOG_BYTES
            && let Some(oldest) = self.pop()
        {
            self.miss(Gap::of(&oldest));
        }
    }

    fn pop(&mut self) -> Option<Arc<Change>> {
        let oldest = self.waiting.pop_front()?;
        self.waiting_bytes = self.waiting_bytes.saturating_sub(oldest.cost_bytes());
        Some(oldest)
    }

    fn miss(&mut self, gap: Gap) {
        self.missed = self.missed.saturating_add(gap.missed);
        self.gap = Some(gap.with(self.gap));
    }

    pub(crate) fn drop_backlog(&mut self) {
        if let Some(message) = self.message.take() {
            self.gap = message.gap.map(|gap| gap.with(self.gap)).or(self.gap);
            message
                .changes
                .iter()
                .for_each(|change| self.miss(Gap::of(change)));
        }
        while let Some(change) = self.pop() {
            self.miss(Gap::of(&change));
        }
    }

    pub(crate) fn advance(&mut self, step: &Step, now: ClusterTime) {
        match (step, self.message.is_some()) {
            (Step::Seal, false) if self.is_due() => {
                let (mut changes, mut bytes) = (Vec::new(), 0);
                while changes.len() < MAX_MESSAGE_CHANGES
                    && bytes < MAX_MESSAGE_BYTES
                    && let Some(change) = self.pop()
                {
                    bytes += change.cost_bytes();
                    changes.push(change);
                }
                self.sequence = self.sequence.saturating_add(1);
                self.message = Some(Arc::new(Message {
                    sealed_at: now,
                    gap: self.gap.take(),
                    changes,
                }));
            }
            (Step::Delivered, true) => {
                (self.message, self.failing, self.delivered_at) = (None, None, Some(now))
            }
            (Step::Failed(problem), true) => {
                let since = self.failing.as_ref().map_or(now, |(since, _)| *since);
                self.failing = Some((since, problem.clone()));
            }
            _ => {}
        }
    }
}

impl Gap {
    fn of(change: &Change) -> Self {
        Self {
            missed: 1,
            from: change.time,
            to: change.time,
        }
    }

    fn with(self, other: Option<Self>) -> Self {
        other.map_or(self, |other| Self {
            missed: self.missed.saturating_add(other.missed),
            from: self.from.min(other.from),
            to: self.to.max(other.to),
        })
    }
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

    /// Adds the change that an event reports, if it reports one, to the webhooks of its circuit.
    pub(crate) fn notify(&mut self, event: &Event, circuit: &Circuit) {
        let selects = |webhook: &Webhook| circuit.matches(&webhook.settings.selector);
        let Some(details) = event.details.as_deref().filter(|_| self.iter().any(selects)) else {
            return;
        };
        let subject = match (details.incident.as_deref(), details.mode) {
            (Some(incident), _) => Subject::Incident(incident.clone()),
            (None, Some(change)) => Subject::Mode(change),
            (None, None) => return,
        };
        let change = Arc::new(Change {
            revision: event.revision,
            time: event.time,
            name: circuit.name.clone(),
            metadata: circuit.metadata.clone(),
            mode: circuit.mode(),
            subject,
            reason: event.reason.clone(),
            actor: details.caller.actor.clone(),
        });
        for webhook in self.iter_mut().filter(|webhook| selects(webhook)) {
            webhook.push(change.clone());
        }
    }
}
