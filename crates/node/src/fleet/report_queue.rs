//! Holds reports that can wait, so that they share a log entry.
//!
//! A report that cannot wait takes the held ones along, and follows them. If picked failures
//! overtook picked successes, they would look consecutive.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use brama_core::Command;
use brama_core::command::{ReportBatch, ReportItem};
use brama_core::reply::Reply;
use brama_raft::{Applied, ProposeError, Replica};

use super::BatchOptions;

/// Unanswered reports. A large one counts once more for each [`UNIT_BYTES`].
const CAPACITY: usize = 16 * 1024;
const UNIT_BYTES: usize = 4096;
/// The part of the capacity that regular reports cannot use.
const RESERVED: usize = CAPACITY * 3 / 4;
/// Held reports of this size are proposed.
const MAX_GROUP_BYTES: usize = 128 * 1024;
/// A report with less time is proposed alone, after the held ones: a group has its earliest
/// deadline.
const MIN_TIME: Duration = Duration::from_secs(1);

pub(crate) type Answer = Result<(Reply, Applied), ProposeError>;

/// What a report can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Totals and rates. An overloaded node refuses it first.
    Regular,
    /// It can end a run of failures.
    Picked,
    /// It can cause a transition, or a caller waits.
    Urgent,
}

impl Priority {
    pub(super) fn of(batch: &ReportBatch, can_wait: bool) -> Self {
        let mut picked = batch.items.iter().filter_map(ReportItem::picked);
        if !can_wait
            || picked.clone().any(|calls| calls.failures > 0)
            || batch.items.iter().any(|item| item.permit.is_some())
        {
            Self::Urgent
        } else if picked.any(|calls| calls.successes > 0) {
            Self::Picked
        } else {
            Self::Regular
        }
    }
}

pub(super) struct Report {
    pub(super) batch: ReportBatch,
    pub(super) options: BatchOptions,
    pub(super) priority: Priority,
    /// How long it waits for others, unless it is urgent.
    pub(super) hold: Duration,
}

struct Queued {
    report: Report,
    reply: oneshot::Sender<Answer>,
    room: OwnedSemaphorePermit,
}

pub(super) struct ReportQueue {
    sender: mpsc::Sender<Queued>,
    room: Arc<Semaphore>,
}

impl ReportQueue {
    /// Also returns the task that proposes the reports.
    pub(super) fn new(replica: Replica) -> (Self, impl Future<Output = ()>) {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        (
            Self {
                sender,
                room: Arc::new(Semaphore::new(CAPACITY)),
            },
            async move { run(receiver, |group| propose(&replica, group)).await },
        )
    }

    /// Waits until the report is applied, at most until its deadline.
    pub(super) async fn propose(&self, report: Report) -> Answer {
        if report.priority == Priority::Regular && self.room.available_permits() <= RESERVED {
            return Err(ProposeError::Overloaded);
        }
        let units = 1 + (report.options.bytes / UNIT_BYTES) as u32;
        let room = self
            .room
            .clone()
            .try_acquire_many_owned(units)
            .map_err(|_| ProposeError::Overloaded)?;
        let (reply, answer) = oneshot::channel();
        self.sender
            .try_send(Queued { report, reply, room })
            .map_err(|_| ProposeError::Stopping)?;
        answer.await.unwrap_or_else(|_| {
            Err(ProposeError::Unknown {
                cause: "this node is stopping".to_owned(),
            })
        })
    }
}

/// Passes groups of reports to `propose`, in the order in which the reports came.
async fn run<F: Future<Output = ()>>(mut queue: mpsc::Receiver<Queued>, propose: impl Fn(Vec<Queued>) -> F) {
    let mut in_flight = FuturesUnordered::new();
    let (mut held, mut bytes) = (Vec::new(), 0);
    let mut due = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => continue,
            () = &mut due, if !held.is_empty() => {}
            queued = queue.recv() => {
                let Some(queued) = queued else { return };
                let (report, now) = (&queued.report, Instant::now());
                if report.options.deadline < now + MIN_TIME {
                    if !held.is_empty() {
                        bytes = 0;
                        in_flight.push(propose(std::mem::take(&mut held)));
                    }
                    in_flight.push(propose(vec![queued]));
                    continue;
                }
                bytes += report.options.bytes;
                let waits = report.priority != Priority::Urgent && !report.hold.is_zero() && bytes < MAX_GROUP_BYTES;
                if waits && held.is_empty() {
                    due.as_mut().reset(now + report.hold);
                }
                held.push(queued);
                if waits {
                    continue;
                }
            }
        }
        bytes = 0;
        in_flight.push(propose(std::mem::take(&mut held)));
    }
}

/// The leader checks the token of each report.
async fn propose(replica: &Replica, group: Vec<Queued>) {
    let Some(deadline) = group.iter().map(|queued| queued.report.options.deadline).min() else {
        return;
    };
    let split = |Queued { report, reply, room }| {
        (
            (Command::Report(report.batch), report.options.token),
            (reply, room),
        )
    };
    let (commands, callers): (Vec<_>, Vec<_>) = group.into_iter().map(split).unzip();
    for (answer, (reply, _room)) in replica
        .propose_for_callers(commands, deadline)
        .await
        .into_iter()
        .zip(callers)
    {
        // The caller may have given up.
        let _ = reply.send(answer);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn queue() -> (ReportQueue, mpsc::Receiver<Queued>) {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        let room = Arc::new(Semaphore::new(CAPACITY));
        (ReportQueue { sender, room }, receiver)
    }

    fn report(priority: Priority, time: Duration, hold: Duration) -> Report {
        Report {
            batch: ReportBatch {
                session: None,
                items: Vec::new(),
                is_deciding: false,
            },
            options: BatchOptions {
                can_wait: true,
                bytes: 100,
                token: None,
                deadline: Instant::now() + time,
            },
            priority,
            hold,
        }
    }

    #[test]
    fn an_overloaded_node_refuses_regular_reports_first() {
        let (queue, _unanswered) = queue();
        let accepted = |priority| {
            let report = || report(priority, Duration::ZERO, Duration::ZERO);
            (0..=CAPACITY)
                .take_while(|_| queue.propose(report()).now_or_never().is_none())
                .count()
        };
        assert_eq!(accepted(Priority::Regular), CAPACITY - RESERVED);
        assert_eq!(accepted(Priority::Urgent), RESERVED);
    }

    #[tokio::test]
    async fn a_report_with_little_time_follows_the_held_ones() {
        let (queue, receiver) = queue();
        let minute = Duration::from_secs(60);
        for (priority, time) in [(Priority::Picked, minute), (Priority::Urgent, MIN_TIME / 2)] {
            assert!(
                queue
                    .propose(report(priority, time, minute))
                    .now_or_never()
                    .is_none()
            );
        }
        drop(queue);
        let groups = parking_lot::Mutex::new(Vec::new());
        run(receiver, async |group: Vec<Queued>| {
            let priorities: Vec<_> = group.iter().map(|queued| queued.report.priority).collect();
            groups.lock().push(priorities);
        })
        .await;
        assert_eq!(*groups.lock(), [[Priority::Picked], [Priority::Urgent]]);
    }
}
