//! Fires the timers while this node is the leader. They end open periods, expire probes, and remove
//! idle sessions and circuits. A second loop proposes the decisions of the controller, so that a
//! timer does not wait for their commit.
//!
//! This loop only reads which timers are due, and proposes them. The state machine then decides
//! what happens. A timer stays due until its effect is applied, so the loop repeats a lost
//! proposal.
//!
//! Deadlines are part of the replicated state, and use cluster time. So a new leader continues
//! exactly where the old one stopped.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use brama_core::ClusterTime;
use brama_core::command::Due;
use brama_core::limits::MAX_FIRE;
use brama_core::mutants::{self, Mutant};
use brama_raft::Replica;
use brama_raft::failpoints::{self, Point};

use super::controller::{Control, Tuning};

/// Sleeps end this much early, and the rest is waited for in short steps, because tokio's timer
/// rounds up to the next millisecond.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// The delay before a failed proposal is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Timers in one command. The subscribers of as many circuits are notified at once, and reports
/// wait for that.
const MAX_TIMERS: usize = 100;
/// How long timers and bulk commands wait after each circuit that they have changed. So all nodes
/// and clients have CPU time left for reports, also if a timer ends ten thousand modes.
const PAUSE_FOR_CIRCUIT: Duration = Duration::from_micros(70);
/// The longest sleep. Cluster time is adjusted slowly, so a long wait would be inexact.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Fires due timers while this node is the leader. Ends with `stop`.
pub async fn run(replica: Replica, stop: CancellationToken) {
    run_with(replica.clone(), Control::new(replica, Tuning::default()), stop).await;
}

/// As [`run`], with this controller.
pub async fn run_with(replica: Replica, control: Control, stop: CancellationToken) {
    let mut leadership = replica.leadership();
    loop {
        let term = leadership.borrow_and_update().term;
        let lead = async {
            match term {
                Some(term) => {
                    let decide = decide_while_leading(&replica, &control, term);
                    tokio::join!(biased; decide, fire_while_leading(&replica, &control, term));
                }
                None => control.follow().await,
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = lead => {}
        }
    }
}

async fn decide_while_leading(replica: &Replica, control: &Control, term: u64) {
    let mut applied = replica.applied();
    loop {
        applied.borrow_and_update();
        if wait_until_due(replica, control.next_due(), &mut applied).await {
            applied.borrow_and_update();
            if let Err(error) = control.propose(term).await {
                tracing::debug!(term, %error, "cannot propose decisions; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            } else if matches!(applied.has_changed(), Ok(false) | Err(_)) {
                tokio::time::sleep(TIMER_RESOLUTION).await;
            }
        }
    }
}

async fn fire_while_leading(replica: &Replica, control: &Control, term: u64) {
    let mut applied = replica.applied();
    // When bulk commands and timers may change circuits again.
    let (mut next_bulk, mut next_timers) = (Instant::now(), Instant::now());
    let forgotten = if mutants::active(Mutant::TimerForgottenWhenDue) {
        // The mutant: this node forgets timers when they are due, because the leader fires them.
        replica.read(|machine| machine.due(replica.now(), MAX_FIRE))
    } else {
        Vec::new()
    };
    loop {
        applied.borrow_and_update();
        let next = replica.read(|machine| machine.next_due());
        if !wait_until_due(replica, next, &mut applied).await {
            continue;
        }
        let now = replica.now();
        // More than one command takes, so that deferred timers do not hide the others.
        let (mut due, changes) = replica.read(|machine| (machine.due(now, MAX_FIRE), machine.bulk_changes()));
        control.defer_timers(&mut due);
        due.truncate(MAX_TIMERS);
        let began = Instant::now();
        due.retain(|due| began >= if *due == Due::Bulk { next_bulk } else { next_timers });
        if mutants::active(Mutant::TimerForgottenWhenDue) {
            due.retain(|due| !forgotten.contains(due));
            tokio::time::sleep(RETRY_DELAY).await;
        }
        if due.is_empty() {
            tokio::time::sleep(TIMER_RESOLUTION).await;
            continue;
        }
        failpoints::pass(Point::TimerBefore);
        let timers = due.len() as u32;
        // One command at a time, because the next one must not contain timers of this one. Reports
        // are not delayed: they are proposed in the same log entries.
        if let Err(error) = replica.expire_timers(term, due).await {
            tracing::debug!(term, %error, "cannot fire timers; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        } else {
            failpoints::pass(Point::TimerAfter);
            let changed = replica
                .read(|machine| machine.bulk_changes())
                .saturating_sub(changes);
            next_bulk = began + PAUSE_FOR_CIRCUIT * u32::try_from(changed).unwrap_or(u32::MAX);
            if timers as usize == MAX_TIMERS {
                next_timers = began + PAUSE_FOR_CIRCUIT * timers;
            }
        }
    }
}

/// Returns true when `next` is due, and false when the state has changed, because another timer may
/// be due first then.
async fn wait_until_due(
    replica: &Replica,
    next: Option<ClusterTime>,
    applied: &mut tokio::sync::watch::Receiver<brama_raft::Applied>,
) -> bool {
    let Some(next) = next else {
        // There are no timers. Only a log entry can add one. The sender exists as long as the
        // replica.
        return applied.changed().await.is_err();
    };
    loop {
        let wait = replica.until(next).min(MAX_WAIT);
        if wait.is_zero() {
            return true;
        }
        let sleep = wait
            .saturating_sub(TIMER_RESOLUTION)
            .max(Duration::from_micros(200));
        tokio::select! {
            () = tokio::time::sleep(sleep) => {}
            changed = applied.changed() => return changed.is_err(),
        }
    }
}
