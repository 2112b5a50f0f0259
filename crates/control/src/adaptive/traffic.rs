//! Measures the calls of a fleet in rounds, from the picked calls.

use brama_core::ClusterTime;
use brama_core::observation::{AdaptiveCalls, ReportedCalls};

use super::{after, seconds};

/// A round has at least this time and these picks. With fewer picks, it ends after a second or
/// after half the time of a call.
const MIN_ROUND: f64 = 0.15;
const MIN_PICKS: f64 = 6.0;
/// Up to this many clients report so often that all their calls count as picked.
const FEW_CLIENTS: usize = 24;
/// The usual latency and rate are those of about this time, or of ten calls in a row.
const USUAL_TIME: f64 = 20.0;
/// A latency of this multiple of the usual one is no noise.
const RISEN: f64 = 1.5;
/// The current rate of answers is that of about this many picks.
const ANSWER_PICKS: f64 = 16.0;

/// The calls that have ended in some time. A picked call counts for all that it stands for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Round {
    pub(super) time: f64,
    pub(super) picks: f64,
    pub(super) successes: f64,
    pub(super) failures: f64,
    pub(super) timeouts: f64,
    pub(super) throttled: f64,
    /// The time of a success, and the parts of its budget and of its own timeout that it has used.
    latency: Mean,
    longest: f64,

    pub(super) of_budget: Mean,
    pub(super) of_timeout: Mean,
    /// The share of slow calls, from the clients that state no times.
    pub(super) slow: Mean,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mean {
    sum: f64,
    count: f64,
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    round: Round,
    began_at: Option<ClusterTime>,
    pub(super) reported_at: ClusterTime,
    /// The current time of a success. 0: no client states it.
    pub(super) latency: f64,
    pub(super) usual_latency: f64,
    /// Whether most calls of the last round have timed out in a queue.
    pub(super) is_draining: bool,
    recent: Mean,
    free_picks: f64,
    /// The time that a call may take: its timeout, or twice `slow_call_duration` if that is less.
    pub(super) budget: Option<f64>,
    /// The last timeout that a client has stated.
    pub(super) timeout: Option<f64>,
    /// The current successes a second, and the usual calls a second of a free circuit.
    pub(super) answers: f64,
    pub(super) usual_rate: f64,
    free_time: f64,
    /// The part of their own timeout that the last successes have used.
    pub(super) of_timeout: f64,
    /// The last picked success, until a failure follows, and the time between those two. A queue
    /// answers until it is too long, and a dependency that hangs is silent for a timeout.
    succeeded_at: Option<ClusterTime>,
    silence: f64,
    /// Rounds need fewer picks while the rate doubles.
    pub(super) is_recovering: bool,
    /// The timeout of the client with the last failure.
    pub(super) failed_timeout_ms: u64,
    /// Since the latency has risen: its first value, and the rounds after that.
    pub(super) risen: Option<(f64, Round)>,
    /// What the last failure was.
    pub(super) is_throttled: bool,
    pub(super) times_out: bool,
    /// The share of the calls that say nothing about the dependency.
    ignored: Mean,
}

impl Mean {
    fn add(&mut self, sum: f64, count: f64) {
        (self.sum, self.count) = (self.sum + sum, self.count + count);
    }

    /// Divides the weight of the values so far by e to this power.
    fn fade(&mut self, age: f64) {
        (self.sum, self.count) = (self.sum / age.exp(), self.count / age.exp());
    }

    pub(super) fn get(self) -> Option<f64> {
        (self.count > 0.0).then(|| self.sum / self.count)
    }
}

impl Round {
    /// The part of the calls that these are.
    pub(super) fn share(&self, calls: f64) -> f64 {
        calls / (self.successes + self.failures).max(1.0)
    }

    pub(super) fn rate(&self, calls: f64) -> f64 {
        calls / self.time.max(MIN_ROUND)
    }

    /// Whether a queue is so long that most calls time out.
    pub(super) fn is_draining(&self) -> bool {
        2.0 * self.timeouts > self.successes.max(2.0) && self.of_timeout.get().is_none_or(|used| used > 0.5)
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.time += other.time;
        self.picks += other.picks;
        self.successes += other.successes;
        self.failures += other.failures;
        self.timeouts += other.timeouts;
        self.throttled += other.throttled;
        self.of_budget.add(other.of_budget.sum, other.of_budget.count);
        self.of_timeout.add(other.of_timeout.sum, other.of_timeout.count);
        self.slow.add(other.slow.sum, other.slow.count);
    }
}

impl Traffic {
    pub(super) fn count(
        &mut self,
        calls: &ReportedCalls,
        more: &AdaptiveCalls,
        clients: usize,
        at: ClusterTime,
    ) {
        self.reported_at = at;
        self.began_at.get_or_insert(at);
        let (all, round) = (&calls.summary, &mut self.round);
        if calls.is_late || calls.is_suspended {
            return;
        }
        let ended = (all.successes + all.failures) as f64;
        self.ignored.add(all.ignored as f64, all.ignored as f64 + ended);
        let picked = calls.picked.filter(|_| clients > FEW_CLIENTS);
        let weight = picked.map_or(1.0, |_| more.calls_per_pick);
        let (successes, failures) = picked.map_or((all.successes, all.failures), |picked| {
            (picked.calls - picked.failures - picked.slow, picked.failures)
        });
        round.picks += (successes + failures) as f64;
        round.successes += successes as f64 * weight;
        if calls.picked.map_or(all.failures == 0 && successes > 0, |picked| {
            picked.calls > picked.failures
        }) {
            self.succeeded_at = Some(at);
        } else if let Some(succeeded_at) = self.succeeded_at.take_if(|_| failures > 0) {
            self.silence = seconds(succeeded_at, at);
        }
        if all.failures > 0 {
            let failures = failures as f64 * weight;
            let of_kind = |count: u64| failures * (count as f64 / all.failures as f64).min(1.0);
            round.failures += failures;
            self.failed_timeout_ms = more.load.map_or(0, |load| load.timeout_ms);
            // Not every program gives a timeout its class.
            let timeouts = self
                .risen
                .map_or(more.timeouts, |_| all.failures.saturating_sub(more.throttled));
            round.timeouts += of_kind(timeouts);
            round.throttled += of_kind(more.throttled);
            (self.is_throttled, self.times_out) = (more.throttled > 0, timeouts > 0);
        }
        let known = |ms: u64| (ms > 0).then(|| ms as f64 / 1000.0);
        let Some(load) = more.load else {
            // The calls of a client that hang are slow too, but no sign of a queue.
            if more.slow_ms > 0 && all.successes > 0 {
                round.slow.add(all.slow as f64, ended);
            }
            return;
        };
        self.timeout = known(load.timeout_ms).or(self.timeout);
        let budget = self
            .timeout
            .into_iter()
            .chain(known(2 * more.slow_ms))
            .reduce(f64::min);
        // The geometric mean keeps one odd client from deciding.
        self.budget = budget.map(|new| {
            self.budget
                .map_or(new, |old| old * (new / old).powf(1.0 / ANSWER_PICKS))
        });
        if successes > 0 && load.success_us > 0 {
            let took = load.success_us as f64 / 1e6;
            round
                .latency
                .add(self.timeout.map_or(took, |timeout| took.min(2.0 * timeout)), 1.0);

            round.longest = round.longest.max(took);
            if let Some(budget) = budget {
                round.of_budget.add(took / budget, 1.0);
                round
                    .of_timeout
                    .add((took / self.timeout.unwrap_or(budget)).min(1.0), 1.0);
            }
        }
    }

    pub(super) fn round_ends_at(&self) -> ClusterTime {
        let time = match self.round.picks >= if self.is_recovering { 2.0 } else { MIN_PICKS } {
            true => MIN_ROUND.max(self.latency / 4.0),
            false => (self.latency / 2.0).max(1.0),
        };
        after(self.began_at.unwrap_or_default(), time)
    }

    /// Begins the next round, and forgets the current one.
    pub(super) fn restart(&mut self, now: ClusterTime) {
        (self.round, self.began_at, self.is_draining) = (Round::default(), Some(now), false);
    }

    pub(super) fn end_round(&mut self, is_free: bool, now: ClusterTime) -> Round {
        let round = Round {
            time: seconds(self.began_at.unwrap_or(now), now),
            ..self.round
        };
        self.restart(now);
        let blend = |old: &mut f64, new: f64, weight: f64| {
            *old += (new - *old) * if *old > 0.0 { weight.min(1.0) } else { 1.0 }
        };
        // A queue also serves the calls that have timed out, so their successes understate it.
        self.is_draining = round.is_draining();
        if !self.is_draining && (round.successes > 0.0 || round.failures == 0.0) {
            let budgets = round.time / self.budget.unwrap_or(1.0);
            self.recent
                .fade((round.picks / ANSWER_PICKS).clamp(budgets, 2.0 * budgets));
            self.recent.add(round.successes, round.time);
            self.answers = self.recent.get().unwrap_or(0.0);
        }
        self.of_timeout = round.of_timeout.get().unwrap_or(self.of_timeout);
        if let Some(latency) = round.latency.get() {
            // A queue raises the latency step by step.
            let has_jumped = latency > 2.0 * self.latency;
            blend(
                &mut self.latency,
                latency,
                round.latency.count / (round.latency.count + 1.0),
            );
            match &mut self.risen {
                _ if self.latency <= RISEN * self.usual_latency || self.usual_latency == 0.0 => {
                    self.risen = None
                }
                Some((_, since)) if !has_jumped => since.add(&round),
                _ => {
                    self.risen = Some((
                        if has_jumped && round.picks >= MIN_PICKS {
                            round.longest
                        } else {
                            latency
                        },
                        Round::default(),
                    ))
                }
            }
        }
        if is_free && round.successes > round.timeouts {
            let usual_time = USUAL_TIME.max(10.0 * self.latency);
            (self.free_time, self.free_picks) = (self.free_time + round.time, self.free_picks + round.picks);
            blend(
                &mut self.usual_rate,
                round.rate(round.successes + round.failures),
                round.time / self.free_time.min(usual_time),
            );
            if self.free_picks <= ANSWER_PICKS || self.free_time < 2.0 * self.latency {
                blend(
                    &mut self.usual_latency,
                    self.latency,
                    round.picks / self.free_picks,
                );
            } else {
                // A queue must not become the usual latency while it grows.
                let latency = self.latency.min(RISEN * self.usual_latency);
                blend(
                    &mut self.usual_latency,
                    if latency > 0.0 { latency } else { self.latency },
                    round.time / usual_time,
                );
            }
        }
        self.ignored.fade(round.time / USUAL_TIME);
        round
    }

    /// The share of the calls that succeed or fail.
    pub(super) fn counted_share(&self) -> f64 {
        (self.ignored.count - self.ignored.sum + 1.0) / (self.ignored.count + 1.0)
    }

    /// After all calls have begun to fail: the capacity, if a queue is the cause.
    pub(super) fn capacity(&self, demand: f64) -> Option<f64> {
        let has_queued = if self.latency > 0.0 {
            self.risen.is_some()
        } else {
            self.answers < 0.75 * demand && self.silence < MIN_ROUND.max(1.0 / self.usual_rate) * 3.0
        };
        (self.times_out && has_queued && self.answers > 0.0).then_some(self.answers)
    }
}
