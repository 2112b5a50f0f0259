//! Delays the reports of clients for a moment, so that many share one entry of the Raft log.
//!
//! Each log entry costs a write to the disks of a majority. So reports wait in a [`Group`], for a
//! delay that [`crate::pace`] chooses, and the node then proposes them together.
//!
//! An *urgent* report cannot wait, for example because its failure may open a circuit. It joins the
//! end of the group, and the node proposes the whole group at once. So the reports keep their
//! order. That matters for [samples](crate::sampling): if sampled failures overtook sampled
//! successes, the failures would seem to be in a row.
//!
//! A *quiet* report comes from a large fleet in which nothing is failing, so no decision depends on
//! it. Each quiet report restarts the delay of its group, up to 250 ms in all. This *extra time*
//! does not delay an opening. A failure on this node is urgent, and takes the group along. After a
//! failure on another node, [`Group::flush_early`] ends the extra time.
//!
//! In a cluster of more than three nodes, a long delay is *aligned*: it ends at the same moment on
//! all nodes, so that their groups share log entries. Each of these nodes has few samples, so no
//! failure of its own may come to take the group along. [`Group::flush_early`] therefore ends an
//! aligned delay at once.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::access::TokenId;
use brama_core::command::{ReportBatch, ReportItem};

use crate::pace::MAX_DELAY;

/// A group is proposed at once when its reports have this many bytes.
const MAX_GROUP_BYTES: usize = 128 * 1024;
/// The longest delay of a quiet report. It must be short, because a client sends its next report
/// only after the answer to this one.
pub(crate) const MAX_QUIET_DELAY: Duration = Duration::from_millis(250);
/// A group with this many reports gets no extra time. If an outage began, the node would have to
/// answer all these reports first, and that would delay the opening.
const MAX_QUIET_REPORTS: usize = 20;

/// What a request says about its *batch*, which is the list of outcomes in a report.
pub struct BatchOptions {
    /// Whether the batch may wait for others.
    pub can_wait: bool,
    /// The size of the request, in bytes.
    pub bytes: usize,
    /// The access token with which the request was sent.
    pub token: Option<TokenId>,
    /// When the sender of the request stops waiting for the answer.
    pub deadline: Instant,
}

/// How important a report is, judging by what it can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// The report changes totals and rates. An overloaded node refuses such reports first.
    Regular,
    /// The report has sampled successes, which can end a series of failures in a row.
    Sampled,
    /// The report can change the state of a circuit, or its sender cannot wait for the answer for
    /// long.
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
    /// Whether the report is quiet, and so can wait for longer than `delay`.
    pub is_quiet: bool,
    /// Whether `delay` is aligned with that of other nodes.
    pub is_aligned: bool,
}

/// A report that waits for its log entry.
pub struct Queued<C> {
    /// The report.
    pub report: Report,
    /// Who gets the answer.
    pub caller: C,
    /// When the report arrived, plus the time for which it was delayed on purpose. Any later time
    /// counts as latency of the cluster.
    pub due_at: Instant,
}

/// The reports that wait for one log entry. `C` is whoever gets the answer to a report.
pub struct Group<C> {
    reports: Vec<Queued<C>>,
    bytes: usize,
    /// When the delay of the group ends without any extra time.
    due_at: Instant,
    /// The limit for `proposes_at`, including the extra time. After [`Group::flush_early`], this is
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
        // The first report can have a delay above `MAX_DELAY`, if nothing has failed on its
        // circuits for a while. A later report with a shorter delay then brings `due_at` forward.
        if self
            .reports
            .first()
            .is_some_and(|first| first.report.delay > MAX_DELAY)
        {
            self.due_at = self.due_at.min(now + report.delay);
        }
        let is_aligned = report.is_aligned;
        if is_aligned {
            self.due_at = self.due_at.min(now);
        }
        if report.priority == Priority::Urgent || self.bytes >= MAX_GROUP_BYTES {
            self.latest_at = now;
        } else if !report.is_quiet {
            self.latest_at = self.latest_at.min(now + report.delay);
        }
        self.proposes_at = self.latest_at.min(now + report.delay);
        self.reports.push(queued);
        if self.reports.len() >= MAX_QUIET_REPORTS && !is_aligned {
            self.flush_early();
        }
    }

    /// Returns the reports, and moves the `due_at` of each to the end of its intended delay. That
    /// delay ends at `proposes_at`. If `now` is later, the node was too busy to propose in time,
    /// and that further wait was not intended.
    pub fn into_reports(mut self, now: Instant) -> Vec<Queued<C>> {
        let held_until = self.proposes_at.min(now);
        for queued in &mut self.reports {
            queued.due_at = held_until.clamp(queued.due_at, queued.due_at + MAX_QUIET_DELAY);
        }
        self.reports
    }

    /// Ends the extra time of quiet reports. The group is then proposed when the delay of its first
    /// report is over, or at once if it has an aligned one.
    pub fn flush_early(&mut self) {
        self.latest_at = self.latest_at.min(self.due_at);
        self.proposes_at = self.proposes_at.min(self.latest_at);
    }
}
