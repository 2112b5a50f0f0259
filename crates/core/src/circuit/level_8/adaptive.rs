//! The option `adaptive` at feature level 8, which is kept only to replay old logs. It decides
//! whether rejecting calls would help, and how many to admit.
//!
//! It rejects calls in three cases, and tolerates all other failures:
//!
//! - One client has more consecutive failures than the usual failure rate explains. That client is
//!   [suspended](super::Stop).
//! - The sampled calls of all clients have that many consecutive failures. The circuit then blocks
//!   all but a few calls per second.
//! - Most calls are slow or fail. The circuit admits fewer calls, to see whether they fare better.
//!
//! In the last two cases, an [`episode`] then chooses the share of admitted calls.
//!
//! The decision has two inputs. Sampled calls, which this code calls *picks*, arrive at once and
//! show what the dependency does now. The counts of all calls arrive later, and give the demand and
//! the usual failure rate. All arithmetic is in integers, so that every node gets the same result.

mod episode;
mod evidence;
mod traffic;

use serde::{Deserialize, Serialize};

use self::episode::{Episode, Load, Phase};
use self::evidence::{Fraction, RecentClients};
pub(crate) use self::traffic::CALL;
use self::traffic::{Answers, Picks, Rate, scale};
use crate::controller::decision::Shed;
use crate::policy::EffectivePolicy;
use crate::report::Summary;
use crate::status::shedding::{ALL_CALLS, Shedding};
use crate::types::time::{ClusterTime, OptionalTime};

/// The fewest picked failures in a row that stop the fleet.
const MIN_RUN: u64 = 10;
/// The clients that reported picks last. All of them must fail for a stop of the fleet.
const RECENT_CLIENTS: usize = 5;
/// A success of a recent client counts for this long, in milliseconds.
const RECENT_CLIENT_MS: u64 = 1000;
/// Busy clients are stopped one by one before they have enough picks. The fleet stops if no success
/// follows within this time, in milliseconds.
const ALARM_MS: u64 = 250;
/// The share is reduced only if most of this many clients, those that reported last, have trouble.
const VOTERS: usize = 9;
/// The most picked successes, and the most picked failures, that count of one report.
const MAX_PICKS_OF_REPORT: u64 = 8;
/// A client with fewer calls than this in about four seconds has too few for a share.
const FEW_CALLS: u64 = 40 * CALL;
/// A client is alone if no other one has reported for this long, in milliseconds.
const ALONE_MS: u64 = 60_000;
/// An episode ends if no report comes for this long, in milliseconds.
const IDLE_MS: u64 = 30_000;
/// After a reduction that has not helped, the next one waits for this long, in milliseconds. The
/// time doubles up to three times.
const INEFFECTIVE_MS: u64 = 30_000;

/// What an adaptive circuit knows of its fleet and its dependency.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Adaptive {
    /// All reported calls, also rejected ones.
    demand: Rate<4>,
    /// The rate of calls as the picks estimate it, while all calls pass. A large fleet takes
    /// seconds to report all calls, and a queue hides some for as long as it grows.
    picked_demand: Rate<12>,
    answers: Answers,
    /// Without the failures that no success of the same client has followed. So sick clients do
    /// not raise it.
    usual_failures: Fraction<512>,
    /// The fraction of failures like `usual_failures`, but of fewer calls, so that a dead shard
    /// shows at once.
    recent_failures: Fraction<64>,
    /// The picked failures that a picked success has followed.
    picked_failures: Fraction<64>,
    slow: Fraction<64>,
    run: Run,
    recent_clients: RecentClients,
    voters: RecentClients,
    last_client: u128,
    reported_at: ClusterTime,
    /// The last report of another client than `last_client`.
    other_reported_at: OptionalTime,
    /// The reductions in a row that have not helped, and when the next one may follow.
    ineffective_reductions: u32,
    reduces_from: ClusterTime,
    episode: Option<Episode>,
}

/// The picked failures since the last picked success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Run {
    succeeded_at: ClusterTime,
    began_at: OptionalTime,
    picks: Picks,
    /// See [`ALARM_MS`].
    alarm_at: OptionalTime,
}

/// The calls of the current generation in a report item.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcomes<'a> {
    pub(crate) client: u128,
    /// Each call once: a slow one when it passes the limit.
    pub(crate) calls: &'a Summary,
    /// The calls that have ended, slow or not.
    pub(crate) ended: &'a Summary,
    pub(crate) picked: &'a Summary,
    /// In thousandths of a call.
    pub(crate) calls_per_pick: u64,
    /// The failures in a row of the client before the item, and after it.
    pub(crate) own_runs: [u64; 2],
}

/// What the circuit must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Stop the client of the item. Its run has reached this length.
    StopClient(u64),
    /// The fleet has stopped: earlier calls must no longer count.
    Stopped,
    /// The share was reduced.
    Reduced,
    /// The episode has ended like this.
    Ended(Shedding),
}

impl Adaptive {
    pub(crate) fn shedding(&self) -> Option<Shedding> {
        self.episode.as_ref().map(Episode::shedding)
    }

    /// The shedding as a decision, from which the controller continues after an upgrade.
    pub(crate) fn to_shed(&self) -> Option<Shed> {
        self.episode.as_ref().map(Episode::to_shed)
    }

    /// Whether one client makes few calls. Shares would then have too little to go by.
    pub(crate) fn has_few_calls(&self, now: ClusterTime) -> bool {
        self.episode.is_none() && self.is_alone(now) && self.demand.recent_calls() < FEW_CALLS
    }

    /// When the state changes without a report.
    pub(crate) fn due_at(&self) -> Option<ClusterTime> {
        self.run.alarm_at.get().into_iter().chain(self.ends_at()).min()
    }

    /// Counts the calls of any item. `is_stopped`: its client rejects them by itself.
    pub(crate) fn count_demand(&mut self, client: u128, calls: &Summary, is_stopped: bool, now: ClusterTime) {
        if client != self.last_client && self.reported_at > ClusterTime::ZERO {
            self.other_reported_at = self.reported_at.into();
        }
        (self.last_client, self.reported_at) = (client, now);
        let wanted = calls.calls().saturating_add(calls.rejected).saturating_mul(CALL);
        self.demand.add(wanted, now);
        let is_alone = self.is_alone(now);
        let load = Load {
            demand: self.demand.get(),
            answers: &self.answers,
            now,
        };
        if let Some(episode) = &mut self.episode {
            episode.follow_demand(is_alone, load);
        }
        // The demand has these calls, and the dependency never answers them. Without this, a busy
        // stopped client would look like a queue.
        if let Some(episode) = self.episode.as_ref().filter(|_| is_stopped) {
            let picks = Picks {
                successes: episode.admitted(wanted).min(episode.admitted(self.demand.get())),
                ..Picks::default()
            };
            self.answers.add(&picks, now);
        }
    }

    /// Counts the outcomes of a client that is not stopped, and decides.
    pub(crate) fn count(
        &mut self,
        outcomes: Outcomes<'_>,
        policy: &EffectivePolicy,
        now: ClusterTime,
    ) -> Option<Verdict> {
        let picks = outcomes.picks();
        if picks.picked() > 0 {
            self.answers.add(&picks, now);
        }
        if self.episode.is_none() {
            self.picked_demand.add(picks.calls(), now);
        }
        let is_alone = self.is_alone(now);
        let load = Load {
            demand: self.demand.get(),
            answers: &self.answers,
            now,
        };
        if let Some(episode) = &mut self.episode {
            match episode.phase {
                Phase::Stopped { .. } => {
                    episode.probe_traffic(outcomes.client, outcomes.ended, load);
                    self.run.succeeded_at = now;
                    return None;
                }
                Phase::Reduced { .. } => {
                    if !episode.judge_reduction(self.slow.percent(), policy.slow_call_duration_ms, load) {
                        self.reduces_from = now.plus_ms(INEFFECTIVE_MS << self.ineffective_reductions.min(3));
                        self.ineffective_reductions = self.ineffective_reductions.saturating_add(1);
                    }
                }
                Phase::Rising { .. } => episode.rise(picks.picked_successes, load),
                Phase::Calm => {}
            }
        }
        self.count_fractions(outcomes, now);
        let sick_run = self.sick_run(outcomes, policy);
        self.count_run(outcomes, &picks, sick_run.is_some(), policy, now);
        if self.run.picks.picked_failures >= MIN_RUN && self.has_collapsed(policy, now) {
            return Some(self.stop(now));
        }
        let can_stop_client = !is_alone || policy.min_reporters > 1;
        match sick_run.filter(|_| can_stop_client) {
            Some(run) => Some(Verdict::StopClient(run)),
            None => self.reduce(policy, now),
        }
    }

    /// Decides at [`Adaptive::due_at`].
    pub(crate) fn check(&mut self, policy: &EffectivePolicy, now: ClusterTime) -> Option<Verdict> {
        if self.run.alarm_at.get().is_some_and(|at| at <= now) {
            self.run.alarm_at = OptionalTime::NONE;
            if self.all_recent_clients_fail(policy, now) {
                return Some(self.stop(now));
            }
        }
        self.ends_at().filter(|at| *at <= now)?;
        self.end_episode().map(Verdict::Ended)
    }

    /// Admits all calls again. Returns how the episode has ended, if there was one.
    pub(crate) fn end_episode(&mut self) -> Option<Shedding> {
        (self.run, self.recent_clients) = Default::default();
        self.picked_demand = Rate::default();
        let last = self.episode.take()?.shedding();
        Some(Shedding {
            share_ppm: ALL_CALLS,
            ..last
        })
    }

    /// A summary for the state hash.
    pub(crate) fn digest_words(&self) -> [u64; 4] {
        [
            self.demand.get(),
            self.usual_failures.unlikely_run(),
            self.run.picks.picked_failures,
            self.shedding().map_or(0, |shedding| shedding.share_ppm.into()),
        ]
    }

    fn ends_at(&self) -> Option<ClusterTime> {
        let (episode, idle_at) = (self.episode.as_ref()?, self.reported_at.plus_ms(IDLE_MS));
        Some(episode.ends_at().map_or(idle_at, |at| at.min(idle_at)))
    }

    fn is_alone(&self, now: ClusterTime) -> bool {
        let other = self.other_reported_at.get();
        other.is_none_or(|at| at.plus_ms(ALONE_MS) < now)
    }

    fn count_fractions(&mut self, outcomes: Outcomes<'_>, now: ClusterTime) {
        let Outcomes { calls, ended, .. } = outcomes;
        if ended.successes > 0 {
            let failures = ended.failures.saturating_sub(ended.trailing_failures);
            let failures = failures.saturating_add(outcomes.own_runs[0]);
            let all = failures.saturating_add(ended.successes);
            self.usual_failures.add(failures, all);
            self.recent_failures.add(failures, all);
        }
        let all = calls.sample().calls;
        self.slow.add(calls.slow, all);
        if all > 0 {
            let has_trouble = calls.successes <= all / 2;
            self.voters.add(outcomes.client, has_trouble, VOTERS, now);
        }
    }

    /// The length from which a run of one client is no accident, if its run has reached that.
    fn sick_run(&self, outcomes: Outcomes<'_>, policy: &EffectivePolicy) -> Option<u64> {
        let run = outcomes.own_runs[1];
        // After a stop, quick errors arrive before slow successes.
        let awaits_success = matches!(
            self.phase(),
            Some(Phase::Rising {
                has_success: false,
                ..
            })
        );
        if run < policy.max_attempts.into() || outcomes.ended.failures == 0 || awaits_success {
            return None;
        }
        let runs = [
            self.usual_failures.unlikely_run(),
            self.recent_failures.unlikely_run(),
        ];
        let needed = runs.into_iter().fold(policy.max_attempts.into(), u64::max);
        (run >= needed).then_some(needed)
    }

    fn count_run(
        &mut self,
        outcomes: Outcomes<'_>,
        picks: &Picks,
        is_sick: bool,
        policy: &EffectivePolicy,
        now: ClusterTime,
    ) {
        let trailing = outcomes.picked.trailing_failures.min(picks.picked_failures);
        if picks.picked_successes > 0 {
            let failures = self.run.picks.picked_failures + picks.picked_failures - trailing;
            self.picked_failures
                .add(failures, failures + picks.picked_successes);
            self.run = Run {
                succeeded_at: now,
                ..Run::default()
            };
        } else if outcomes.ended.successes > 0 && outcomes.own_runs[1] == 0 {
            self.run.alarm_at = OptionalTime::NONE;
        }
        if picks.picked() > 0 || is_sick {
            let most = RECENT_CLIENTS.max(policy.min_reporters as usize);
            self.recent_clients
                .add(outcomes.client, trailing > 0 || is_sick, most, now);
        }
        if (trailing > 0 || is_sick) && self.run.began_at.get().is_none() {
            self.run.began_at = now.into();
        }
        self.run.picks.add(&Picks {
            picked_failures: trailing,
            failures: trailing.saturating_mul(outcomes.calls_per_pick),
            ..Picks::default()
        });
        if is_sick && self.run.alarm_at.get().is_none() {
            self.run.alarm_at = now.plus_ms(ALARM_MS << self.false_alarms()).into();
        }
    }

    /// Whether the run of picked failures shows that almost nothing works.
    fn has_collapsed(&self, policy: &EffectivePolicy, now: ClusterTime) -> bool {
        let runs = [
            self.usual_failures.unlikely_run(),
            self.picked_failures.unlikely_run(),
        ];
        let needed = runs.into_iter().fold(MIN_RUN << self.false_alarms(), u64::max);
        // Quick errors of a slow dependency come in a row until its first successes do. They are a
        // small part of the admitted calls.
        let are_many = |episode: &Episode| {
            let run_ms = self.run.began_at.get().map_or(0, |at| at.ms_until(now));
            scale(self.run.picks.failures, 1000, run_ms) >= episode.admitted(self.demand.get()) / 5
        };
        self.run.picks.picked_failures >= needed
            && self.episode.as_ref().is_none_or(are_many)
            && self.all_recent_clients_fail(policy, now)
    }

    fn all_recent_clients_fail(&self, policy: &EffectivePolicy, now: ClusterTime) -> bool {
        let (failing, succeeding) = self
            .recent_clients
            .count(self.run.succeeded_at, RECENT_CLIENT_MS, now);
        let needed = if self.is_alone(now) { 1 } else { 2 };
        succeeding == 0 && failing >= needed.max(policy.min_reporters as usize)
    }

    fn stop(&mut self, now: ClusterTime) -> Verdict {
        let run = std::mem::take(&mut self.run);
        self.begin_episode(now);
        let load = Load {
            demand: self.demand.get(),
            answers: &self.answers,
            now,
        };
        if let Some(episode) = &mut self.episode {
            let last = self
                .answers
                .before(run.succeeded_at, episode.restarted_at, 1000, 30);
            episode.stop(last, load);
            if episode.has_capacity() {
                (self.ineffective_reductions, self.reduces_from) = (0, now);
            }
        }
        (self.recent_clients, self.voters, self.slow) = Default::default();
        Verdict::Stopped
    }

    /// Tries fewer calls if most of them are slow or fail, for most clients.
    fn reduce(&mut self, policy: &EffectivePolicy, now: ClusterTime) -> Option<Verdict> {
        if now < self.reduces_from || matches!(self.phase(), Some(Phase::Reduced { .. })) {
            return None;
        }
        let is_slow =
            policy.slow_call_duration_ms > 0 && self.slow.percent().is_some_and(|percent| percent >= 50);
        let failed = if is_slow {
            None
        } else {
            Some(self.failed_percent(now)?)
        };
        let (troubled, others) = self.voters.count(ClusterTime::ZERO, ALONE_MS, now);
        if troubled <= others || troubled < (policy.min_reporters as usize).min(VOTERS) {
            return None;
        }
        self.begin_episode(now);
        let load = Load {
            demand: self.demand.get(),
            answers: &self.answers,
            now,
        };
        self.episode.as_mut()?.reduce(failed, load);
        Some(Verdict::Reduced)
    }

    /// The percentage of failures, if it is worth a reduction. Less is enough if one has helped.
    fn failed_percent(&self, now: ClusterTime) -> Option<u64> {
        let episode = self.episode.as_ref();
        let least = if episode.is_some_and(Episode::has_capacity) {
            30
        } else {
            60
        };
        self.usual_failures
            .percent()
            .filter(|percent| *percent >= least)?;
        let from = episode.map_or(ClusterTime::ZERO, |episode| episode.phase_began_at);
        let Picks {
            picked_successes,
            picked_failures,
            ..
        } = self.answers.before(now, from, 1000, 40).picks;
        let percent = scale(picked_failures, 100, picked_successes + picked_failures);
        (picked_successes >= 4 && picked_failures >= 16 && percent >= least).then_some(percent)
    }

    fn begin_episode(&mut self, now: ClusterTime) {
        if self.episode.is_none() {
            self.demand.raise_to(self.picked_demand.get());
            self.episode = Some(Episode::new(now));
        }
    }

    fn phase(&self) -> Option<Phase> {
        self.episode.as_ref().map(|episode| episode.phase)
    }

    /// Each of the first three doubles the evidence that a stop needs.
    fn false_alarms(&self) -> u32 {
        self.episode
            .as_ref()
            .map_or(0, |episode| episode.false_alarms.min(3))
    }
}

impl Outcomes<'_> {
    fn picks(&self) -> Picks {
        let [successes, failures] = [self.picked.successes, self.picked.failures];
        // Rounding up keeps a single success among many failures.
        let most = successes.max(failures).max(MAX_PICKS_OF_REPORT);
        let counted = |picked: u64| picked.saturating_mul(MAX_PICKS_OF_REPORT).div_ceil(most);
        let calls = |picked: u64| {
            picked
                .min(8 * MAX_PICKS_OF_REPORT)
                .saturating_mul(self.calls_per_pick)
        };
        Picks {
            picked_successes: counted(successes),
            picked_failures: counted(failures),
            successes: calls(successes),
            failures: calls(failures),
        }
    }
}
