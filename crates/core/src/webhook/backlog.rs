//! Queues the changes for one [webhook](super), and applies the steps of their delivery.
//!
//! A receiver can be down for days, and every node must store the backlog. So the backlog has at
//! most 3 MiB, and drops its oldest changes when it is full. The next message then has a [`Gap`],
//! which says how many are missing.
//!
//! One kind of change must not get lost. Suppose that the receiver got the start of an incident at
//! 10:00, and went down at 10:01. The incident ends at 10:05. If that end were dropped, the
//! receiver would show the incident as open for ever. So the end is *kept*: its long texts are
//! shortened, and it moves to a queue of its own, which is sent first.
//!
//! That queue can overflow too, and the restore of a backup can also lose ends. The gap then has a
//! [*notice*](super::Notice). PagerDuty has no such message, and gets a [`Sweep`] instead.
//!
//! Ends are kept from feature level 8 on.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use super::progress::{Held, Schedule, Sweep};
use super::{Change, Format, Gap, MAX_MESSAGE_CHANGES, Message, Settings, Step};
use crate::feature_level::FeatureLevel;
use crate::types::ids::Name;
use crate::types::time::ClusterTime;

/// A message gets no further change when its changes have this size.
const MAX_MESSAGE_BYTES: u64 = 512 * 1024;
/// The largest size of all changes that wait, including the kept ends.
const MAX_BACKLOG_BYTES: u64 = 3 * 1024 * 1024;
/// The part of the backlog that kept ends can take.
const MAX_KEPT_BYTES: u64 = MAX_BACKLOG_BYTES - MAX_MESSAGE_BYTES;
/// The most changes in a message for PagerDuty. PagerDuty takes only one change in each request,
/// and a new leader repeats all requests of an unfinished message. A short message means few
/// repeated requests.
const MAX_PAGERDUTY_CHANGES: usize = 50;

/// A webhook with its backlog. Its clone is O(1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Webhook {
    /// Its name, which is unique in the cluster.
    pub name: Name,
    /// A number that distinguishes the webhook from an earlier one with the same name. It is the
    /// number under which the cluster has recorded that the webhook was added.
    pub id: u64,
    /// The settings that the administrator has chosen.
    pub settings: Arc<Settings>,
    /// When it was added.
    pub created_at: ClusterTime,
    /// Whether the deliveries are paused. New changes then wait in the backlog.
    pub is_paused: bool,
    /// The number of messages that were sealed.
    pub sequence: u64,
    /// The last sealed message, until it is delivered.
    pub message: Option<Arc<Message>>,
    /// The number of changes that were dropped since it was added.
    pub missed: u64,
    /// When a receiver last accepted a message.
    pub delivered_at: Option<ClusterTime>,
    /// Since when deliveries fail, and the last reason.
    pub failing: Option<(ClusterTime, Arc<str>)>,
    /// The changes that were dropped and are older than those in `waiting`.
    gap: Option<Gap>,
    /// The changes that are in no message yet.
    waiting: Queue,
    /// The kept ends of incidents. The receiver gets them before `gap`.
    #[serde(with = "crate::feature_level::since_8")]
    kept_ends: Queue,
    /// Which incidents are still too young to be sent.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) held: Held,
    /// Set while PagerDuty's alerts are resolved after a notice.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) sweep: Option<Sweep>,
    /// When the outages need the next scan.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) schedule: Schedule,
    /// When the last message that was dropped or refused had been sealed. The receiver may have it
    /// all the same, because the answer to an attempt can get lost.
    #[serde(with = "crate::feature_level::since_14")]
    unconfirmed_at: Option<ClusterTime>,
}

/// Changes in their order, and the sum of their [sizes](Change::cost_bytes).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Queue {
    changes: Vector<Arc<Change>>,
    bytes: u64,
}

impl Queue {
    fn push(&mut self, change: Arc<Change>) {
        self.bytes = self.bytes.saturating_add(change.cost_bytes());
        self.changes.push_back(change);
    }

    fn pop(&mut self) -> Option<Arc<Change>> {
        let oldest = self.changes.pop_front()?;
        self.bytes = self.bytes.saturating_sub(oldest.cost_bytes());
        Some(oldest)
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
            waiting: Queue::default(),
            kept_ends: Queue::default(),
            held: Held::default(),
            sweep: None,
            schedule: Schedule::default(),
            unconfirmed_at: None,
        }
    }

    /// The number of changes that are not delivered yet.
    pub fn backlog(&self) -> usize {
        let sealed = self.message.as_ref().map_or(0, |message| message.changes.len());
        sealed + self.kept_ends.changes.len() + self.waiting.changes.len()
    }

    /// Whether it has a message to seal or to send.
    pub fn is_due(&self) -> bool {
        !self.is_paused && (self.message.is_some() || self.gap.is_some() || self.backlog() > 0)
    }

    /// The ids of the incidents whose starts are not delivered yet.
    pub(crate) fn pending_starts(&self) -> BTreeSet<u64> {
        let sealed = self.message.iter().flat_map(|message| &message.changes);
        let incidents = sealed
            .chain(&self.waiting.changes)
            .filter_map(|change| change.incident());
        let starts = incidents.filter(|incident| incident.ended_at.is_none());
        starts.map(|incident| incident.id).collect()
    }

    /// Adds a change to the backlog. A full backlog drops its oldest changes, because the newest
    /// ones say what is failing now.
    pub(crate) fn push(&mut self, change: Arc<Change>, level: FeatureLevel) {
        self.waiting.push(change);
        while self.waiting.bytes.saturating_add(self.kept_ends.bytes) > MAX_BACKLOG_BYTES
            && let Some(oldest) = self.waiting.pop()
        {
            self.discard(&oldest, self.sent_until(), level);
        }
    }

    /// A time such that the receiver has got no change that happened later. So it cannot have the
    /// start of an incident that began after this time. `None`: nothing was sent at all.
    fn sent_until(&self) -> Option<ClusterTime> {
        let sealed_at = self.message.as_ref().map(|message| message.sealed_at);
        sealed_at.max(self.delivered_at).max(self.unconfirmed_at)
    }

    /// Removes the message, which the receiver has not confirmed.
    fn give_up_message(&mut self, level: FeatureLevel) -> Option<Arc<Message>> {
        let message = self.message.take()?;
        if level.remembers_unconfirmed_messages() {
            self.unconfirmed_at = Some(message.sealed_at);
        }
        Some(message)
    }

    /// Drops a change and counts it in the gap. If it ends an incident whose start the receiver may
    /// have, it goes to the kept ends instead.
    fn discard(&mut self, change: &Change, sent_until: Option<ClusterTime>, level: FeatureLevel) {
        // The receiver *awaits* the end of an incident whose start it may have got.
        let is_awaited = change
            .incident()
            .is_some_and(|incident| incident.ended_at.is_some() && Some(incident.started_at) <= sent_until);
        // An end that is shortened has been kept before, and is dropped this time. So an
        // administrator can get rid of an end that the receiver refuses, by dropping the backlog
        // twice.
        if level.webhooks_follow_incidents() && is_awaited && !change.is_shortened {
            let end = change.shortened();
            if self.kept_ends.bytes.saturating_add(end.cost_bytes()) <= MAX_KEPT_BYTES {
                return self.kept_ends.push(end.into());
            }
        }
        self.missed = self.missed.saturating_add(1);
        // If an awaited end is lost, the gap says so, and then causes a notice.
        let keeps_ends = level.webhooks_follow_incidents() && !is_awaited;
        self.gap = Some(Gap::of(change, keeps_ends).with(self.gap));
    }

    /// Discards all changes that are not delivered, including the sealed ones.
    pub(crate) fn drop_backlog(&mut self, level: FeatureLevel) {
        let sent_until = self.sent_until();
        let message = self.give_up_message(level);
        if let Some(gap) = message.as_ref().and_then(|message| message.gap) {
            self.gap = Some(gap.with(self.gap));
        }
        let queues = [&mut self.kept_ends, &mut self.waiting].map(std::mem::take);
        let sealed = message.iter().flat_map(|message| &message.changes);
        for change in sealed.chain(queues.iter().flat_map(|queue| &queue.changes)) {
            self.discard(change, sent_until, level);
        }
    }

    /// Pauses the webhook after the restore of a backup. The changes between `from` and `to` are
    /// lost, because they came after the backup. So the next message has a notice.
    pub(crate) fn restored(&mut self, from: ClusterTime, to: ClusterTime, level: FeatureLevel) {
        self.is_paused = true;
        let lost = Gap {
            missed: 0,
            from,
            to,
            keeps_ends: false,
            has_restore: level.webhooks_follow_incidents(),
        };
        match self.message.as_mut().map(Arc::make_mut) {
            Some(message) => (message.gap, message.sealed_at) = (Some(lost.with(message.gap)), to),
            None => self.gap = Some(lost.with(self.gap)),
        }
    }

    /// Applies a step of a delivery. The caller applies `Step::Release` and `Step::Swept` itself,
    /// because these steps need the circuits.
    pub(crate) fn deliver(&mut self, step: &Step, now: ClusterTime, level: FeatureLevel) {
        match (step, self.message.clone()) {
            (Step::Seal, None) if self.is_due() => self.seal(now),
            (Step::Delivered, Some(message)) => {
                self.finish(&message, now);
                (self.failing, self.delivered_at) = (None, Some(now));
            }
            // Without a `problem`, or if it has accepted a part of the message, the receiver works.
            (Step::Refused { changes, problem }, Some(message)) => {
                self.give_up_message(level);
                self.finish(&message, now);
                self.missed = self.missed.saturating_add(*changes);
                if problem.is_none() || *changes < message.changes.len() as u64 {
                    (self.failing, self.delivered_at) = (None, Some(now));
                }
                if let Some(problem) = problem {
                    self.fail(problem, now);
                }
            }
            // The message stays, and the leader tries again. A request of a sweep can fail too.
            (Step::Failed(problem), Some(_)) => self.fail(problem, now),
            (Step::Failed(problem), None) if self.sweep.is_some() => self.fail(problem, now),
            _ => {}
        }
    }

    /// Makes the next message of the oldest changes. The kept ends come first, and the gap follows
    /// the last of them.
    fn seal(&mut self, now: ClusterTime) {
        let is_pagerduty = self.settings.format == Format::PagerDuty;
        let max_changes = match is_pagerduty {
            true => MAX_PAGERDUTY_CHANGES,
            false => MAX_MESSAGE_CHANGES,
        };
        let (mut changes, mut bytes) = (Vec::<Arc<Change>>::new(), 0);
        while changes.len() < max_changes && bytes < MAX_MESSAGE_BYTES {
            let queue = match self.kept_ends.changes.is_empty() {
                true => &mut self.waiting,
                false => &mut self.kept_ends,
            };
            // A message for PagerDuty has at most one change of each circuit. A new leader repeats
            // the whole message. If that had both the start and the end of an incident, the
            // repeated start would page somebody again.
            let is_second = |next: &Arc<Change>| changes.iter().any(|change| change.name == next.name);
            if is_pagerduty && queue.changes.front().is_some_and(is_second) {
                break;
            }
            let Some(change) = queue.pop() else { break };
            bytes += change.cost_bytes();
            changes.push(change);
        }
        self.sequence = self.sequence.saturating_add(1);
        self.message = Some(Arc::new(Message {
            sealed_at: now,
            gap: self.gap.take_if(|_| self.kept_ends.changes.is_empty()),
            changes,
        }));
    }

    /// Removes a message that the leader is done with. If it had a notice and the receiver is
    /// PagerDuty, a sweep begins.
    fn finish(&mut self, message: &Message, now: ClusterTime) {
        self.message = None;
        let has_notice = message.gap.is_some_and(|gap| gap.notice().is_some());
        if has_notice && self.settings.format == Format::PagerDuty {
            self.sweep = Some(Sweep::begin(now));
        }
    }

    /// Notes the reason of a failed delivery, and keeps the time of the first failure in a row.
    fn fail(&mut self, problem: &Arc<str>, now: ClusterTime) {
        let since = self.failing.as_ref().map_or(now, |(since, _)| *since);
        self.failing = Some((since, problem.clone()));
    }
}
