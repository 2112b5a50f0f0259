//! Measures the calls of a fleet: those of the last seconds, and what is usual.

use std::collections::VecDeque;

use brama_core::ClusterTime;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

use super::answers::{LastAnswers, Timing};
use super::breaks::Breaks;
use super::numbers::{CAREFUL_SAMPLES, OWN_PAUSE_TIME, REGULAR_REPORT_TIME, SILENT_CALLS};
use super::tally::Tally;
use super::{Reporter, seconds};
use crate::tuning::REPORT_TIME;

/// The number of slices in the history of calls. It bounds the memory of a circuit.
const SLICES: usize = 64;
/// The shortest slice, in seconds. It bounds how often a small fleet causes an evaluation.
const SLICE_TIME: f64 = 0.05;
/// The most slices in the time of one call, so that the history covers several long calls.
const SLICES_PER_CALL: f64 = 8.0;
/// A controller that is short of memory drops only slices that are older than this many seconds. So
/// a busy circuit keeps all.
const OLD_SLICE_TIME: f64 = 10.0;
/// The largest fleet whose calls all count as sampled, because its clients report so often.
const MAX_UNSAMPLED_CLIENTS: usize = 24;
/// The number of successes in the moving average of the current latency. They are few, so that a
/// growing queue shows soon.
const AVERAGED_SUCCESSES: f64 = 5.0;
/// The number of successes in the moving average [`Traffic::of_timeout`].
const OF_TIMEOUT_SUCCESSES: f64 = 3.0;
/// The usual latency is known once it rests on more than this many successes. Before that, no
/// latency counts as risen.
const MIN_USUAL_SUCCESSES: f64 = 5.0;
/// The number of successes that give the first latency of a rise. One alone can be slow by chance.
const FIRST_RISE_SUCCESSES: f64 = 3.0;
/// No rise begins while most of this many last samples have failed. When an outage begins, the last
/// successes are those of the longest calls.
const RISE_SAMPLES: f64 = 10.0;
/// A failure among this many last samples can be a sign of too much load.
const RECENT_FAILURE_SAMPLES: f64 = 5.0;
/// The longest time for which reports are assumed to lag behind long calls, in seconds.
const MAX_REPORT_LAG: f64 = OWN_PAUSE_TIME;
/// The usual figures decay with the time constant `max(USUAL_TIME, USUAL_CALLS * latency)` seconds.
pub(super) const USUAL_TIME: f64 = 20.0;
/// The usual figures cover at least the time of this many calls in a row: see [`USUAL_TIME`].
const USUAL_CALLS: f64 = 10.0;
/// The latency has risen if `latency > RISE_FACTOR * usual_latency`. A smaller change can be noise.
pub(super) const RISE_FACTOR: f64 = 1.5;
/// A latency of up to this many seconds has not risen, because a busy host adds as much to any
/// call. Otherwise the outage of a quick dependency would look like the end of a queue.
const JITTER_TIME: f64 = 0.002;
/// After a silence, a success with `took > JUMP_FACTOR * latency` begins a new rise. A delay causes
/// such a jump, and a queue does not.
const JUMP_FACTOR: f64 = 1.8;

/// The calls that have ended in some time. A sampled call counts for all that it stands for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Calls {
    /// The seconds in which the calls have ended.
    pub(super) time: f64,
    /// The number of sampled calls from which the counts are estimated.
    pub(super) samples: f64,
    pub(super) successes: f64,
    pub(super) failures: f64,
    /// The failures that have timed out.
    pub(super) timeouts: f64,
    /// The failures with a 429.
    pub(super) throttled: f64,
    /// The share of slow calls, from the clients that state no times.
    pub(super) slow: Mean,
    /// The time of a success.
    pub(super) latency: Mean,
}

/// A weighted mean, as its sum and its count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mean {
    pub(super) sum: f64,
    pub(super) count: f64,
}

#[derive(Debug)]
struct Slice {
    first_at: ClusterTime,
    last_at: ClusterTime,
    calls: Calls,
}

/// A latency that has stayed above the usual one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rise {
    pub(super) since: ClusterTime,
    /// The mean of the first latencies of the rise.
    pub(super) first: Mean,
    /// The highest latency of the rise. If no client states a timeout, the timeout is taken to be
    /// this latency.
    pub(super) longest: f64,
}

/// The measured calls of one circuit.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    slices: VecDeque<Slice>,
    pub(super) reported_at: ClusterTime,
    /// The current time of a success. 0: no client states it.
    pub(super) latency: f64,
    /// The time of the last success that has counted for `latency`.
    pub(super) last_latency: f64,
    /// The moving average of the successes that no others have overtaken. Only this latency shows a
    /// queue.
    typical: f64,
    /// The time of the last success that has counted for `typical`.
    typical_at: ClusterTime,
    /// The moving average of `took / timeout` over the successes. An unknown timeout gives 1.
    pub(super) of_timeout: f64,
    pub(super) rise: Option<Rise>,
    /// The time of the last sampled success.
    pub(super) succeeded_at: ClusterTime,
    /// The seconds from the last sampled success to the next failure. A queue answers until it is
    /// too long, and a dependency that hangs is silent for a timeout.
    pub(super) silence: Option<f64>,
    /// The seconds for which the last call ran that has timed out. `None`: its client does not say.
    pub(super) timed_out_after: Option<f64>,
    /// The calls from the times in which all pass, with exponential decay.
    pub(super) usual: Calls,
    /// The calls a second in `usual`, without the times in which most calls fail.
    usual_rate: Mean,
    answers: LastAnswers,
    pub(super) breaks: Breaks,
    /// The share of the calls that say nothing about the dependency.
    ignored: Mean,
}

/// The next value of a moving average: `mean + (took - mean) / AVERAGED_SUCCESSES`. A `mean` of 0
/// has no samples yet.
fn smoothed(mean: f64, took: f64) -> f64 {
    mean + (took - mean) / if mean > 0.0 { AVERAGED_SUCCESSES } else { 1.0 }
}

impl Mean {
    fn add(&mut self, sum: f64, count: f64) {
        self.sum += sum;
        self.count += count;
    }

    fn decay(&mut self, kept: f64) {
        self.sum *= kept;
        self.count *= kept;
    }

    pub(super) fn get(self) -> Option<f64> {
        (self.count > 0.0).then(|| self.sum / self.count)
    }
}

impl Calls {
    pub(super) fn ended(&self) -> f64 {
        self.successes + self.failures
    }

    /// The part of all ended calls that `calls` are.
    pub(super) fn share(&self, calls: f64) -> f64 {
        calls / self.ended().max(f64::MIN_POSITIVE)
    }

    pub(super) fn failure_rate(&self) -> f64 {
        self.share(self.failures)
    }

    /// The number of samples from which the count `calls` is estimated.
    pub(super) fn samples_of(&self, calls: f64) -> f64 {
        self.share(calls) * self.samples
    }

    /// The calls a second, for one of the counts.
    pub(super) fn rate(&self, calls: f64) -> f64 {
        calls / self.time.max(SLICE_TIME)
    }

    /// Multiplies each count by `kept`, and adds that of `other`.
    fn add(&mut self, kept: f64, other: &Self) {
        for (sum, added) in [
            (&mut self.time, other.time),
            (&mut self.samples, other.samples),
            (&mut self.successes, other.successes),
            (&mut self.failures, other.failures),
            (&mut self.timeouts, other.timeouts),
            (&mut self.throttled, other.throttled),
        ] {
            *sum = kept * *sum + added;
        }
        for (mean, added) in [(&mut self.slow, other.slow), (&mut self.latency, other.latency)] {
            mean.decay(kept);
            mean.add(added.sum, added.count);
        }
    }

    /// The calls of a report, without their time and their latency.
    fn of(calls: &ReportedCalls, details: &AdaptiveCalls, clients: usize) -> Self {
        let all = &calls.summary;
        let (weight, successes, failures) = match calls.sampled.filter(|_| clients > MAX_UNSAMPLED_CLIENTS) {
            Some(of) => (
                details.calls_per_sample,
                of.calls - of.failures - of.slow,
                of.failures,
            ),
            None => (1.0, all.successes, all.failures),
        };
        let part = |count: u64| failures as f64 * (count as f64 / all.failures.max(1) as f64).min(1.0);
        let failures = failures as f64 - part(calls.wrong.failures);
        let mut new = Self {
            samples: successes as f64 + failures,
            successes: weight * successes as f64,
            failures: weight * failures,
            timeouts: weight * part(details.timeouts),
            throttled: weight * part(details.throttled),
            ..Self::default()
        };
        // The calls of a client that hang are slow too, but no sign of a queue.
        if details.load.is_none() && details.slow_ms > 0 && all.successes > 0 {
            new.slow
                .add(all.slow as f64, (all.successes + all.failures) as f64);
        }
        new
    }
}

impl Traffic {
    /// Counts the calls of a report. Returns whether they can be a sign of too much load. With few
    /// clients, it does so at most once for each slice.
    pub(super) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        reporter: Option<Reporter>,
        clients: usize,
        is_free: bool,
        at: ClusterTime,
    ) -> bool {
        self.reported_at = at;
        if calls.is_late || calls.is_suspended {
            return false;
        }
        if details.timeouts > 0 {
            let after_ms = details.timed_out_after_ms;
            self.timed_out_after = (after_ms > 0).then(|| f64::from(after_ms) / 1000.0);
        }
        let mut new = Calls::of(calls, details, clients);
        if new.samples == 0.0 && new.slow.count == 0.0 {
            return false;
        }
        if let Some(reporter) = reporter.filter(|own| new.successes > 0.0 && own.load.latency > 0.0)
            && let Some(took) = self.count_success(reporter, is_free, at)
        {
            new.latency.add(took, 1.0);
        }
        let has_sampled_success = match calls.sampled {
            Some(sample) => sample.calls > sample.failures,
            None => calls.summary.successes > 0,
        };
        if has_sampled_success {
            self.succeeded_at = at;
            self.silence = None;
        } else if new.failures > 0.0 {
            self.silence.get_or_insert(seconds(self.succeeded_at, at));
        }
        let last = self.slices.back();
        new.time = last.map_or(0.0, |last| seconds(last.last_at, at));
        let length = SLICE_TIME.max(self.latency / SLICES_PER_CALL);
        let is_new_slice = last.is_none_or(|last| seconds(last.first_at, at) >= length);
        if is_new_slice {
            self.begin_slice(is_free, at);
        }
        if let Some(slice) = self.slices.back_mut() {
            slice.last_at = at;
            slice.calls.add(1.0, &new);
        }
        (is_new_slice || clients > MAX_UNSAMPLED_CLIENTS)
            && (self.rise.is_some()
                || new.slow.sum > 0.0
                || self.last(0.0, RECENT_FAILURE_SAMPLES, at).failures > 0.0)
    }

    /// Counts the time of a client's last success. Returns the seconds with which it counts for the
    /// latency of the fleet. `None`: it says nothing about that.
    fn count_success(&mut self, reporter: Reporter, is_free: bool, at: ClusterTime) -> Option<f64> {
        // A success can seem longer than its timeout if its process has stalled.
        let timeout = reporter.load.timeout(self.usual_latency());
        let took = reporter.load.latency.min(timeout.unwrap_or(f64::MAX));
        let counted = match self.answers.count(&reporter, at) {
            Timing::Typical => {
                self.count_rise(took, is_free, at);
                Some(took)
            }
            // Long calls take workers from the quick ones, but only if those have to wait.
            Timing::Overtaken(longest) => self.rise.map(|_| took.min(longest)),
            Timing::Doubtful => None,
        };
        let load = reporter.load;
        load.count_excess(load.latency - counted.unwrap_or(self.latency));
        let took = counted?;
        self.latency = smoothed(self.latency, took);
        self.last_latency = took;
        let used = (1000.0 * took / load.timeout_ms as f64).min(1.0);
        self.of_timeout += (used - self.of_timeout) / OF_TIMEOUT_SUCCESSES;
        Some(took)
    }

    /// Counts the calls of a report for [`Traffic::counted_share`].
    pub(super) fn count_ignored(&mut self, new: &Tally, is_late: bool) {
        if !is_late {
            self.ignored.add(new.ignored, new.ended());
        }
    }

    /// Counts a typical success.
    fn count_rise(&mut self, took: f64, is_free: bool, at: ClusterTime) {
        // A queue raises the latency step by step. A delay raises it at once, after a silence. The
        // first delayed calls can seem overtaken, so only a typical success ends that silence.
        let silent_since = std::mem::replace(&mut self.typical_at, at);
        let was_silent = seconds(silent_since, at) * self.usual_rate() > SILENT_CALLS;
        self.rise
            .take_if(|_| took > JUMP_FACTOR * self.typical && was_silent);
        self.typical = smoothed(self.typical, took);
        let is_known = self.usual.latency.count > MIN_USUAL_SUCCESSES && self.usual.time > self.typical;
        if !is_known || self.typical <= (RISE_FACTOR * self.usual_latency()).max(JITTER_TIME) {
            self.rise = None;
            return;
        }
        let last = self.last(0.0, RISE_SAMPLES, at);
        if self.rise.is_none() && last.failures > last.successes {
            return;
        }
        let usual_time = self.usual_time();
        let rise = self.rise.get_or_insert(Rise {
            since: at,
            first: Mean::default(),
            longest: 0.0,
        });
        if rise.first.count < FIRST_RISE_SUCCESSES {
            rise.first.add(took, 1.0);
        }
        rise.longest = rise.longest.max(took);
        if is_free && seconds(rise.since, at) > usual_time && Some(self.typical) <= rise.first.get() {
            // A latency that stays without a limit becomes the usual one.
            let latency = self.last(self.latency, CAREFUL_SAMPLES, at).latency.get();
            self.usual.latency.sum = self.usual.latency.count * latency.unwrap_or(self.latency);
            self.rise = None;
        }
    }

    /// Takes the usual latency as the current one, because no recent call confirms a higher one.
    pub(super) fn forget_rise(&mut self) {
        if self.rise.take().is_some() {
            self.latency = self.usual_latency();
            self.typical = self.usual_latency();
        }
    }

    fn usual_time(&self) -> f64 {
        USUAL_TIME.max(USUAL_CALLS * self.latency)
    }

    fn begin_slice(&mut self, is_free: bool, at: ClusterTime) {
        if let Some(calls) = self.slices.back().map(|slice| slice.calls) {
            // `kept = exp(-min(time / usual_time, samples / CAREFUL_SAMPLES))`: the figures decay
            // with time, but never faster than new samples replace them.
            let kept = (-(calls.time / self.usual_time()).min(calls.samples / CAREFUL_SAMPLES)).exp();
            self.ignored.decay(kept);
            // A queue must not become usual while it grows.
            if is_free && self.rise.is_none() {
                self.usual.add(kept, &calls);
                if calls.successes >= calls.failures {
                    self.usual_rate.decay(kept);
                    self.usual_rate.add(calls.ended(), calls.time);
                }
            }
        }
        if self.slices.len() == SLICES {
            self.slices.pop_front();
        }
        self.slices.push_back(Slice {
            first_at: at,
            last_at: at,
            calls: Calls::default(),
        });
    }

    pub(super) fn slices(&self) -> usize {
        self.slices.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.slices.capacity() * size_of::<Slice>()
    }

    /// Drops old slices until fewer than `max` are left, so that the next one needs no allocation.
    pub(super) fn trim(&mut self, max: usize, now: ClusterTime) {
        if max >= SLICES {
            return;
        }
        let old = (self.slices).partition_point(|slice| seconds(slice.last_at, now) > OLD_SLICE_TIME);
        self.slices
            .drain(..old.min((self.slices.len() + 1).saturating_sub(max)));
        if self.slices.len() < max {
            self.slices.shrink_to(max);
        }
    }

    /// The newest calls before `until`, which cover at least `time` seconds and `samples` samples.
    pub(super) fn last(&self, time: f64, samples: f64, until: ClusterTime) -> Calls {
        self.last_since(ClusterTime::ZERO, time, samples, until)
    }

    /// As [`Traffic::last`], but no calls from before `since`.
    pub(super) fn last_since(
        &self,
        since: ClusterTime,
        time: f64,
        samples: f64,
        until: ClusterTime,
    ) -> Calls {
        let slices = self.slices.iter().rev().filter(|slice| slice.first_at <= until);
        let mut slices = slices.take_while(|slice| slice.first_at >= since).peekable();
        let mut sum = Calls {
            time: seconds(slices.peek().map_or(since, |slice| slice.last_at), until),
            ..Calls::default()
        };
        while let Some(slice) = slices.next_if(|_| sum.time < time || sum.samples < samples.max(1.0)) {
            sum.add(1.0, &slice.calls);
        }
        sum.time = sum.time.min(seconds(since, until));
        sum
    }

    /// The mean time of a success while all calls pass. 0: no client states it.
    pub(super) fn usual_latency(&self) -> f64 {
        self.usual.latency.get().unwrap_or(0.0)
    }

    /// The calls a second while all calls pass, and most succeed.
    pub(super) fn usual_rate(&self) -> f64 {
        self.usual_rate.sum / self.usual_rate.count.max(1.0)
    }

    /// The share of the calls that succeed or fail.
    pub(super) fn counted_share(&self) -> f64 {
        (self.ignored.count - self.ignored.sum + 1.0) / (self.ignored.count + 1.0)
    }

    /// The seconds after which the reports have the calls that were not sampled, and the long calls
    /// that have begun.
    pub(super) fn report_lag(&self, clients: usize) -> f64 {
        let least = if clients > MAX_UNSAMPLED_CLIENTS {
            REGULAR_REPORT_TIME
        } else {
            REPORT_TIME
        };
        self.latency.clamp(least, MAX_REPORT_LAG)
    }
}
