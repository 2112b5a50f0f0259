//! Subscribers resume near the start of the event log while it is compacted.
//!
//! The node must not report that events are gone while the log must still hold them. An accepted
//! subscription must start right after its cursor.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Code;

use crate::rpc::{self, Nodes};
use crate::subscriber::revision_of;
use crate::toolkit::*;

/// The number of events that the log keeps.
const KEPT_EVENTS: u64 = 200;
const CIRCUITS: usize = 12;
const SUBSCRIBERS: u64 = 6;
/// The number of cursors that are remembered.
const MAX_CURSORS: usize = 1000;
/// The maximum distance of a cursor from the start of the log.
const MAX_DISTANCE: u64 = 30;

/// The response to one cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Response {
    /// The subscription was accepted, and its first event had this revision.
    Accepted { first: u64 },
    /// The events up to revision `upto` are gone. Shortly afterwards, `newest` was the newest known
    /// revision.
    Gone { upto: u64, newest: u64 },
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    cursor: u64,
    response: Response,
}

#[derive(Debug, Default)]
struct Results {
    attempts: Vec<Attempt>,
    /// The number of times that the node was not available.
    unavailable: usize,
    errors: Vec<String>,
}

/// Cursors by revision, as subscribers received them.
type Cursors = Arc<Mutex<BTreeMap<u64, String>>>;

pub(super) async fn race(duration: Duration, seed: u64) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed);
    let setup = Setup::random(CIRCUITS, seed).short_log(150, 20).set(
        "limits",
        "max_events",
        KEPT_EVENTS.cast_signed(),
    );
    let cluster = setup.clients(4, Mix::Reports).start().await?;
    let cursors = Cursors::default();
    let results = Arc::<Mutex<Results>>::default();
    let tasks = Tasks::default();
    tasks.spawn_endless(collect_cursors(cluster.processes.connect()?, cursors.clone()));
    for number in 0..SUBSCRIBERS {
        let resumer = Resumer {
            nodes: cluster.processes.connect()?,
            cursors: cursors.clone(),
            results: results.clone(),
            rng: StdRng::seed_from_u64(seed.wrapping_add(number)),
        };
        tasks.spawn_endless(resumer.run());
    }

    let deadline = Instant::now() + duration;
    let (mut paused, mut killed) = (0, 0);
    while Instant::now() < deadline {
        sleep(Duration::from_millis(rng.random_range(500..1500))).await;
        let node = cluster.node(rng.random_range(0..3));
        if rng.random_bool(0.7) {
            node.pause()?;
            sleep(Duration::from_millis(rng.random_range(100..600))).await;
            node.resume()?;
            paused += 1;
        } else {
            node.kill().await?;
            node.start()?;
            killed += 1;
        }
    }
    cluster.wait_until_ready().await?;
    let has_result = async || judge(&results.lock()).verdict() != Verdict::Unknown;
    wait("cursors are accepted, and others are too old", has_result).await?;
    tasks.stop().await;
    cluster.load.stop().await;
    let results = std::mem::take(&mut *results.lock());
    findings.figure(
        "cursors at the edge of the log",
        format!(
            "{} requests, {} times the node was not available ({paused} pauses, {killed} restarts)",
            results.attempts.len(),
            results.unavailable
        ),
    );
    findings.merge(judge(&results));
    cluster.close(findings)
}

/// Collects the newest cursors from all available nodes.
async fn collect_cursors(nodes: Nodes, cursors: Cursors) {
    for node in (0..nodes.len()).cycle() {
        sleep(Duration::from_millis(20)).await;
        let Ok((cursor, _)) = newest_cursor(&nodes, node).await else {
            continue;
        };
        let Ok(mut stream) = subscribe(&nodes, node, &cursor).await else {
            continue;
        };
        while let Ok((revision, cursor)) = next_event(&mut stream).await {
            let mut cursors = cursors.lock();
            cursors.insert(revision, cursor);
            if cursors.len() > MAX_CURSORS {
                cursors.pop_first();
            }
        }
    }
}

struct Resumer {
    nodes: Nodes,
    cursors: Cursors,
    results: Arc<Mutex<Results>>,
    rng: StdRng,
}

impl Resumer {
    async fn run(mut self) {
        loop {
            self.resume_once().await;
            sleep(Duration::from_millis(5 * SLOWDOWN)).await;
        }
    }

    async fn resume_once(&mut self) {
        let distance = self
            .rng
            .random_range(KEPT_EVENTS - MAX_DISTANCE..KEPT_EVENTS + MAX_DISTANCE);
        let chosen = {
            let cursors = self.cursors.lock();
            let newest = cursors.keys().next_back().copied().unwrap_or(0);
            let at = newest.saturating_sub(distance);
            cursors
                .get_key_value(&at)
                .map(|(at, cursor)| (*at, cursor.clone()))
        };
        let Some((at, cursor)) = chosen else {
            return sleep(Duration::from_millis(20)).await;
        };
        let node = self.rng.random_range(0..self.nodes.len());
        let first = async { next_event(&mut subscribe(&self.nodes, node, &cursor).await?).await };
        let response = match first.await {
            Ok((first, _)) => Response::Accepted { first },
            Err(status) if is_unavailable(&status) => return self.results.lock().unavailable += 1,
            Err(status) => {
                let is_gone = status.code() == Code::OutOfRange
                    && rpc::reason(&status).as_deref() == Some("EVENTS_COMPACTED");
                let oldest = rpc::detail(&status, "oldest_cursor").filter(|_| is_gone);
                let Some(upto) = oldest.as_deref().and_then(revision_of) else {
                    return self.results.lock().errors.push(format!("{status:?}"));
                };
                let newest = self.newest_revision(at).await;
                Response::Gone { upto, newest }
            }
        };
        self.results
            .lock()
            .attempts
            .push(Attempt { cursor: at, response });
    }

    /// The newest known revision, shortly after the response. This waits because a subscriber may
    /// receive an event later than the node counts it.
    async fn newest_revision(&self, at: u64) -> u64 {
        let deadline = Instant::now() + Duration::from_secs(3 * SLOWDOWN * SLOWDOWN);
        loop {
            let newest = self.cursors.lock().keys().next_back().copied().unwrap_or(0);
            if newest > at + KEPT_EVENTS || Instant::now() > deadline {
                return newest;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

fn judge(results: &Results) -> Findings {
    let mut findings = Findings::default();
    let (mut accepted, mut gone) = (0, 0);
    for Attempt { cursor, response } in &results.attempts {
        match *response {
            Response::Accepted { first } => {
                accepted += 1;
                findings.require(first == cursor + 1, "G7", || {
                    format!("revision {cursor} was followed by {first}")
                });
            }
            Response::Gone { upto, newest } => {
                gone += 1;
                findings.require(*cursor < upto, "G7", || {
                    format!(
                        "revision {cursor} was rejected as too old, but the log keeps all events after {upto}"
                    )
                });
                findings.require(newest > cursor + KEPT_EVENTS, "G7", || {
                    format!(
                        "revision {cursor} was rejected as too old, but the newest is {newest}, \
                         and the log keeps {KEPT_EVENTS} events"
                    )
                });
            }
        }
    }
    for error in &results.errors {
        findings.broken("G7", format!("a valid cursor was rejected: {error}"));
    }
    findings.figure(
        "of those",
        format!("{accepted} were accepted, {gone} were too old"),
    );
    if accepted == 0 || gone == 0 {
        findings.inconclusive(format!(
            "{accepted} cursors were accepted and {gone} were too old: both cases must occur"
        ));
    }
    findings.checked(
        "G7",
        format!("{gone} cursors were rightly rejected as too old; {accepted} continued without a gap"),
    );
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(attempts: &[(u64, Response)]) -> Verdict {
        let attempt = |(cursor, response): &(u64, Response)| Attempt {
            cursor: *cursor,
            response: *response,
        };
        judge(&Results {
            attempts: attempts.iter().map(attempt).collect(),
            ..Results::default()
        })
        .verdict()
    }

    const ACCEPTED: (u64, Response) = (500, Response::Accepted { first: 501 });
    const GONE: (u64, Response) = (
        500,
        Response::Gone {
            upto: 510,
            newest: 710,
        },
    );

    #[test]
    fn a_gap_and_a_wrong_rejection_are_found() {
        assert_eq!(verdict(&[ACCEPTED, GONE]), Verdict::Holds);
        assert_eq!(
            verdict(&[ACCEPTED, GONE, (500, Response::Accepted { first: 502 })]),
            Verdict::Broken
        );
        let kept = Response::Gone {
            upto: 500,
            newest: 710,
        };
        assert_eq!(verdict(&[ACCEPTED, GONE, (500, kept)]), Verdict::Broken);
        let young = Response::Gone {
            upto: 510,
            newest: 700,
        };
        assert_eq!(verdict(&[ACCEPTED, GONE, (500, young)]), Verdict::Broken);
    }

    #[test]
    fn without_both_cases_there_is_no_result() {
        assert_eq!(verdict(&[ACCEPTED]), Verdict::Unknown);
        assert_eq!(verdict(&[GONE]), Verdict::Unknown);
    }
}
