//! Proposes the reports of clients, in the [groups](Group) that share a log entry.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use brama_core::Command;
use brama_core::command::reply::Reply;
use brama_raft::{Applied, ProposeError, Replica};

use super::Signal;
use crate::{Group, Priority, Queued, Report};

/// The room for unanswered reports, in units. A report takes `1 + bytes / UNIT_BYTES` units.
const CAPACITY: usize = 16 * 1024;
/// The bytes of a report that take one further unit of `CAPACITY`.
const UNIT_BYTES: usize = 4096;
/// The units of `CAPACITY` that regular reports cannot use.
const RESERVED: usize = CAPACITY * 3 / 4;
/// The least time until its deadline that a report needs to join a group. A report with less time
/// is proposed alone, after the delayed ones: a group has the earliest deadline of its reports.
const MIN_TIME: Duration = Duration::from_secs(1);

pub(crate) type Answer = Result<(Reply, Applied), ProposeError>;

/// The channel for a report's answer and `due_at`, and the report's room in the queue.
type Caller = (oneshot::Sender<(Answer, Instant)>, OwnedSemaphorePermit);

pub(super) struct ReportQueue {
    sender: mpsc::Sender<Queued<Caller>>,
    room: Arc<Semaphore>,
    /// The signal to delay the waiting quiet reports no longer than others.
    pub(super) flush_early: Arc<Signal>,
}

impl ReportQueue {
    /// Returns the queue, and the task that proposes its reports.
    pub(super) fn new(replica: Replica) -> (Self, impl Future<Output = ()>) {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        let flush_early = Arc::new(Signal::default());
        (
            Self {
                sender,
                room: Arc::new(Semaphore::new(CAPACITY)),
                flush_early: flush_early.clone(),
            },
            async move { run(receiver, &flush_early.0, |group| propose(&replica, group)).await },
        )
    }

    /// Waits until the report is applied, at most until its deadline. Also returns how long the
    /// report took, without the delay that it got on purpose.
    pub(super) async fn propose(&self, report: Report) -> (Answer, Duration) {
        let answer = match self.enqueue(report) {
            Ok(answer) => answer.await,
            Err(refusal) => return (Err(refusal), Duration::ZERO),
        };
        let Ok((answer, due_at)) = answer else {
            let cause = "this node is stopping".to_owned();
            return (Err(ProposeError::Unknown { cause }), Duration::ZERO);
        };
        (answer, due_at.elapsed())
    }

    fn enqueue(&self, report: Report) -> Result<oneshot::Receiver<(Answer, Instant)>, ProposeError> {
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
            .try_send(Queued {
                report,
                caller: (reply, room),
                due_at: Instant::now(),
            })
            .map_err(|_| ProposeError::Stopping)?;
        Ok(answer)
    }
}

/// Passes groups of reports to `propose`, in the order in which the reports came.
async fn run<F: Future<Output = ()>>(
    mut queue: mpsc::Receiver<Queued<Caller>>,
    flush_early: &Notify,
    propose: impl Fn(Vec<Queued<Caller>>) -> F,
) {
    let mut in_flight = FuturesUnordered::new();
    let mut delayed: Option<Group<Caller>> = None;
    let mut due = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => continue,
            () = &mut due, if delayed.is_some() => {}
            queued = queue.recv() => {
                let Some(queued) = queued else { return };
                let (report, now) = (&queued.report, Instant::now());
                if report.options.deadline < now + MIN_TIME {
                    in_flight.extend(delayed.take().map(|group| propose(group.into_reports(now))));
                    in_flight.push(propose(vec![queued]));
                    continue;
                }
                delayed.get_or_insert_with(|| Group::new(report.delay, now)).add(queued, now);
            }
            // This branch follows the queue's, so that it also concerns the queued reports.
            () = flush_early.notified() => delayed.iter_mut().for_each(Group::flush_early),
        }
        let now = Instant::now();
        match delayed.take_if(|group| group.proposes_at <= now) {
            Some(group) => in_flight.push(propose(group.into_reports(now))),
            None => delayed
                .iter()
                .for_each(|group| due.as_mut().reset(group.proposes_at)),
        }
    }
}

/// Proposes a group of reports, and answers their callers. The leader checks the token of each
/// report.
async fn propose(replica: &Replica, group: Vec<Queued<Caller>>) {
    let Some(deadline) = group.iter().map(|queued| queued.report.options.deadline).min() else {
        return;
    };
    let split = |queued: Queued<Caller>| {
        let command = (Command::Report(queued.report.batch), queued.report.options.token);
        (command, (queued.caller, queued.due_at))
    };
    let (commands, callers): (Vec<_>, Vec<_>) = group.into_iter().map(split).unzip();
    for (answer, ((reply, _room), due_at)) in replica
        .propose_for_callers(commands, deadline)
        .await
        .into_iter()
        .zip(callers)
    {
        // The caller may have given up.
        let _ = reply.send((answer, due_at));
    }
}

#[cfg(test)]
mod tests {
    use brama_core::command::ReportBatch;
    use futures::FutureExt;

    use super::*;
    use crate::BatchOptions;

    fn queue() -> (ReportQueue, mpsc::Receiver<Queued<Caller>>) {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        let room = Arc::new(Semaphore::new(CAPACITY));
        let flush_early = Arc::default();
        (
            ReportQueue {
                sender,
                room,
                flush_early,
            },
            receiver,
        )
    }

    fn report(priority: Priority, time: Duration, delay: Duration) -> Report {
        Report {
            batch: ReportBatch {
                session: None,
                items: Vec::new(),
                is_deciding: false,
                client: None,
            },
            options: BatchOptions {
                can_wait: true,
                bytes: 100,
                token: None,
                deadline: Instant::now() + time,
            },
            priority,
            delay,
            is_quiet: false,
            is_aligned: false,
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
    async fn a_report_with_little_time_follows_the_delayed_ones() {
        let (queue, receiver) = queue();
        let minute = Duration::from_secs(60);
        for (priority, time) in [(Priority::Sampled, minute), (Priority::Urgent, MIN_TIME / 2)] {
            assert!(
                queue
                    .propose(report(priority, time, minute))
                    .now_or_never()
                    .is_none()
            );
        }
        drop(queue);
        let groups = parking_lot::Mutex::new(Vec::new());
        run(receiver, &Notify::new(), async |group: Vec<Queued<Caller>>| {
            let priorities: Vec<_> = group.iter().map(|queued| queued.report.priority).collect();
            groups.lock().push(priorities);
        })
        .await;
        assert_eq!(*groups.lock(), [[Priority::Sampled], [Priority::Urgent]]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_aligned_delay_ends_at_once_for_a_run_but_not_for_many_clients() {
        for (failure_ms, expected) in [(20, 20), (1000, 100)] {
            let counts = |ms, queue: &ReportQueue| {
                for _ in (0..50).filter(|_| ms == 0) {
                    let report = report(Priority::Sampled, 2 * MIN_TIME, Duration::from_millis(100));
                    queue
                        .propose(Report {
                            is_aligned: true,
                            ..report
                        })
                        .now_or_never();
                }
                if ms == failure_ms {
                    queue.flush_early.0.notify_one();
                }
                None
            };
            assert_eq!(first_proposal_ms(counts).await, expected);
        }
    }

    /// When the first group is proposed, in milliseconds. `next` runs every 20 ms, and can add a
    /// report with a delay of 50 ms.
    async fn first_proposal_ms(next: impl Fn(u128, &ReportQueue) -> Option<(Priority, bool)>) -> u128 {
        let ((queue, receiver), began) = (queue(), Instant::now());
        let (proposed, mut times) = mpsc::unbounded_channel();
        let clients = async {
            loop {
                if let Some((priority, is_quiet)) = next(began.elapsed().as_millis(), &queue) {
                    let report = report(priority, 2 * MIN_TIME, Duration::from_millis(50));
                    queue.propose(Report { is_quiet, ..report }).now_or_never();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            time = times.recv() => time.unwrap(),
            () = run(receiver, &queue.flush_early.0, async |_| proposed.send(began.elapsed().as_millis()).unwrap()) => 0,
            never = clients => never,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_reports_wait_while_more_come_and_nothing_fails() {
        let (quiet, other) = (Some((Priority::Sampled, true)), Some((Priority::Regular, false)));
        assert_eq!(first_proposal_ms(|_, _| other).await, 50);
        assert_eq!(first_proposal_ms(|_, _| quiet).await, 250);
        assert_eq!(first_proposal_ms(|ms, _| quiet.filter(|_| ms <= 100)).await, 150);
        let at_100 = |report| move |ms, _: &_| if ms == 100 { report } else { quiet };
        assert_eq!(first_proposal_ms(at_100(other)).await, 150);
        assert_eq!(
            first_proposal_ms(at_100(Some((Priority::Urgent, true)))).await,
            100
        );
        let with_many = |_, queue: &ReportQueue| {
            for _ in 0..4 {
                let report = report(Priority::Sampled, 2 * MIN_TIME, Duration::from_millis(50));
                queue
                    .propose(Report {
                        is_quiet: true,
                        ..report
                    })
                    .now_or_never();
            }
            quiet
        };
        assert_eq!(first_proposal_ms(with_many).await, 60);
        for (failure_ms, expected) in [(20, 50), (100, 100)] {
            let with_failure = |ms, queue: &ReportQueue| {
                if ms == failure_ms {
                    queue.flush_early.0.notify_one();
                }
                quiet
            };
            assert_eq!(first_proposal_ms(with_failure).await, expected);
        }
    }
}
