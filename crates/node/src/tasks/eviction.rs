//! Keeps the list of eviction candidates up to date while the table of circuits is nearly full.
//!
//! The leader [chooses](brama_controller::eviction) the candidates and replicates them. Every node
//! logs a warning about the table.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use brama_controller::eviction;
use brama_core::Machine;
use brama_proto::v1;
use brama_raft::Replica;

use brama_server::blocking;

/// The time between two looks at the number of circuits.
const INTERVAL: Duration = Duration::from_millis(100);
/// A choice reads all circuits. The pause after it is this multiple of its time, and at most
/// [`MAX_PAUSE`].
const PAUSE_PER_WORK: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// Circuits become idle or busy without a registration, so the leader chooses again after this
/// time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two looks for the log, and between two lines about the same problem.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// Renews the list of candidates while this node is the leader. Never ends.
pub(crate) async fn renew_candidates(replica: Replica) {
    // When the leader last chose, and the number of circuits and of candidates after that.
    let mut last: Option<(Instant, _)> = None;
    let figures = || replica.read(|machine| (machine.circuit_count(), machine.eviction_candidate_count()));
    loop {
        sleep(INTERVAL).await;
        let term = replica.leadership().borrow().term;
        let Some(term) = term.filter(|_| replica.read(Machine::is_nearly_full)) else {
            last = None;
            continue;
        };
        let (began, before) = (Instant::now(), figures());
        if last.is_some_and(|(at, seen)| seen == before && began < at + REVIEW_INTERVAL) {
            continue;
        }
        last = Some((began, before));
        let frozen = replica.read(Machine::freeze);
        let candidates = blocking::run(move || eviction::next_candidates(&frozen.reader())).await;
        let pause = (PAUSE_PER_WORK * began.elapsed()).min(MAX_PAUSE);
        if let Ok(Some(candidates)) = candidates {
            // A new list of candidates can leave the figures as they were, while it is used up
            // again.
            last = None;
            if !matches!(
                timeout(REVIEW_INTERVAL, replica.set_eviction_candidates(term, candidates)).await,
                Ok(Ok(()))
            ) {
                tracing::debug!(term, "cannot offer circuits; retrying");
            }
        }
        sleep(pause).await;
    }
}

/// Logs the [`problem`] when it begins, when the table becomes full, and every ten minutes. Never
/// ends.
pub(crate) async fn warn_of_full_table(replica: Replica) {
    // The last line of a table that is not full, and that of a full one.
    let mut logged_at: [Option<Instant>; 2] = [None; 2];
    loop {
        sleep(LOG_INTERVAL).await;
        let last = &mut logged_at[usize::from(replica.read(is_full))];
        if replica.is_recovered()
            && last.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL)
            && let Some(problem) = replica.read(problem)
        {
            *last = Some(Instant::now());
            tracing::warn!("{}", problem.message);
        }
    }
}

fn is_full(machine: &Machine) -> bool {
    machine.circuit_count() >= machine.limits().max_circuits
}

/// The warning about a table that is nearly full, with the service that has the most circuits.
pub(crate) fn problem(machine: &Machine) -> Option<v1::Problem> {
    if !machine.is_nearly_full() {
        return None;
    }
    let (count, limit) = (machine.circuit_count(), machine.limits().max_circuits);
    let largest = machine.largest_service();
    let whose = largest.map_or_else(String::new, |(service, own)| {
        format!(
            ", and the service {:?} has registered {own} of them",
            service.as_str()
        )
    });
    let effect = match (is_full(machine), machine.eviction_candidate_count() > 0) {
        (true, true) => "new circuits replace idle one-off circuits",
        (false, true) => "at the limit, new circuits replace idle one-off circuits",
        (true, false) => "new circuits are refused, and cannot page",
        (false, false) => "at the limit, new circuits can be refused",
    };
    Some(v1::Problem {
        kind: "circuits_near_limit".to_owned(),
        subject: largest.map_or_else(String::new, |(service, _)| service.to_string()),
        message: format!(
            "the cluster has {count} of at most {limit} circuits{whose}: {effect}. Use fewer names, or \
             raise the limit with `brama cluster limits --max-circuits N`"
        ),
    })
}
