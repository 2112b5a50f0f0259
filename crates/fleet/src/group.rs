//! Delays the reports of clients for a moment, so that many share one entry of the Raft log.
//!
//! Each log entry costs a write to the disks of a majority. A node that gets 300 reports a second
//! would need up to 300 entries. If each report waits for up to 100 ms, about ten entries are
//! enough. The reports that wait together are a [`Group`]. [`crate::pace`] chooses their delay, and
//! the node's report queue *proposes* the group, which means that it hands the group to Raft.
//!
//! An *urgent* report cannot wait, for example because its failure may open a circuit. It takes the
//! delayed reports along, and follows them. The order matters for [samples](crate::sampling), the
//! random calls that count for failures in a row: if sampled failures overtook sampled successes,
//! they would look consecutive.
//!
//! A *quiet* report comes from a large fleet in which nothing is failing, so no decision waits for
//! it. Each quiet report restarts the delay of its group, up to 250 ms in all. That loses no time:
//! while reports keep coming, a failure would come just as soon, and take the group along. When any
//! node has counted a failure, [`Group::hurry`] ends that extra time.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::access::TokenId;
use brama_core::command::{ReportBatch, ReportItem};

use crate::pace::MAX_DELAY;

/// The size of a group, in bytes, from which its reports are proposed at once.
const MAX_GROUP_BYTES: usize = 128 * 1024;
/// The longest delay of a quiet report. Its client sends nothing else meanwhile.
pub(crate) const MAX_QUIET_DELAY: Duration = Duration::from_millis(250);
/// The number of reports from which a group gets no extra time. In an outage, the answers to its
/// reports would delay the opening.
const MAX_QUIET_REPORTS: usize = 20;

/// What a request says about its batch, which is the outcomes that it reports.
pub struct BatchOptions {
    /// Whether the batch may wait for others.
    pub can_wait: bool,
    /// The size of the request, in bytes.
    pub bytes: usize,
    /// The token of the caller.
    pub token: Option<TokenId>,
    /// When the caller gives up.
    pub deadline: Instant,
}

/// What a report can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// The report changes totals and rates. An overloaded node refuses such reports first.
    Regular,
    /// The report has sampled successes, which can end a run of failures.
    Sampled,
    /// The report can cause a transition, or a caller waits for it.
    Urgent,
}

impl Priority {
    pub(crate) fn of(batch: &ReportBatch, can_wait: bool) -> Self {
        let mut sampled = batch.items.iter().filter_map(ReportItem::sampled);
        if !can_wait
            || sampled.clone().any(|calls| calls.failures > 0)
            || batch.items.iter().any(|item| item.permit.is_some())
        {
            Self::Urgent
        } else if sampled.any(|calls| calls.successes > 0) {
            Self::Sampled
        } else {
            Self::Regular
        }
    }
}

/// A batch that [`FleetLogic::on_batch`](crate::FleetLogic::on_batch) has counted, and given a
/// priority and a delay.
pub struct Report {
    /// The batch, as it goes into the log.
    pub batch: ReportBatch,
    /// What the request says about the batch.
    pub options: BatchOptions,
    /// What the report can change.
    pub priority: Priority,
    /// How long the report waits for others, unless it is urgent.
    pub delay: Duration,
    /// Whether the report comes from a healthy fleet, and so can wait for longer than `delay`.
    pub is_quiet: bool,
}

/// A report that waits for its log entry.
pub struct Queued<C> {
    /// The report.
    pub report: Report,
    /// Who gets the answer.
    pub caller: C,
    /// When the report arrived, plus the time for which it was delayed on purpose.
    pub due_at: Instant,
}

/// The reports that wait for one log entry. `C` is whoever gets the answer to a report.
pub struct Group<C> {
    reports: Vec<Queued<C>>,
    bytes: usize,
    /// When the group is proposed, unless its reports are quiet.
    due_at: Instant,
    /// The latest time at which the group is proposed. Once the group has to hurry, this is
    /// `due_at` or earlier.
    latest_at: Instant,
    /// When the group is proposed if nothing else happens.
    pub proposes_at: Instant,
}

impl<C> Group<C> {
    /// An empty group. `delay`: the delay of its first report.
    pub fn new(delay: Duration, now: Instant) -> Self {
        Self {
            reports: Vec::new(),
            bytes: 0,
            due_at: now + delay.min(MAX_DELAY),
            latest_at: now + delay.max(MAX_QUIET_DELAY),
            proposes_at: now,
        }
    }

    /// Adds a report, and moves `proposes_at`.
    pub fn add(&mut self, queued: Queued<C>, now: Instant) {
        let report = &queued.report;
        self.bytes += report.options.bytes;
        // A report for calm circuits, on which nothing fails, has a delay above `MAX_DELAY`. A
        // later report with a sample must not inherit that.
        if self
            .reports
            .first()
            .is_some_and(|first| first.report.delay > MAX_DELAY)
        {
            self.due_at = self.due_at.min(now + report.delay);
        }
        if report.priority == Priority::Urgent || self.bytes >= MAX_GROUP_BYTES {
            self.latest_at = now;
        } else if !report.is_quiet {
            self.latest_at = self.latest_at.min(now + report.delay);
        }
        self.proposes_at = self.latest_at.min(now + report.delay);
        self.reports.push(queued);
        if self.reports.len() >= MAX_QUIET_REPORTS {
            self.hurry();
        }
    }

    /// Returns the reports, with the delay that each got on purpose added to its `due_at`. The time
    /// after `proposes_at` does not count: the node was then too busy to propose.
    pub fn into_reports(mut self, now: Instant) -> Vec<Queued<C>> {
        let held_until = self.proposes_at.min(now);
        for queued in &mut self.reports {
            queued.due_at = held_until.clamp(queued.due_at, queued.due_at + MAX_QUIET_DELAY);
        }
        self.reports
    }

    /// Ends the extra time of quiet reports. The group is then proposed when the delay of its first
    /// report is over.
    pub fn hurry(&mut self) {
        self.latest_at = self.latest_at.min(self.due_at);
        self.proposes_at = self.proposes_at.min(self.latest_at);
    }
}
