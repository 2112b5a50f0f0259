//! Notices calls that take longer than the policy's `slow_call_duration`, even if they never end.
//!
//! All calls of a circuit have the same limit, so they pass it in the order in which they began.
//! The circuit therefore keeps its running calls in a list in that order. One task for all circuits
//! of a client, [`SlowCallTimers::run`], sleeps until the first call can pass its limit.
//!
//! A call counts as slow once, at the moment when it passes the limit. When it ends, its result
//! counts for the failure rules as it would without the limit. Stalls of the process do not add to
//! its age.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;
// The clock of timeouts, which a test can pause.
use tokio::time::Instant;

use super::CachedCircuit;
use super::admitted_call::AdmittedCall;
use super::call_time::StartTime;
use super::outcome_state::OutcomeState;
use super::outcomes::Outcomes;
use crate::time::sleep_until;

const INDEX_BITS: u32 = 14;
/// Calls in progress that one circuit watches. Further ones are judged when they end.
const MAX_WATCHED: usize = 1 << INDEX_BITS;

/// A call that has ended, with the time at which it began.
#[derive(Clone, Copy)]
pub(super) struct EndedCall {
    pub(super) call: AdmittedCall,
    /// Whether it was counted as slow.
    pub(super) was_slow: bool,
}

/// The calls in progress of one circuit.
#[derive(Debug, Default)]
pub(super) struct WatchedCalls {
    /// Those that are not slow yet.
    calls: Slab<WatchedCall>,
    /// The others, by their numbers.
    slow: BTreeMap<u64, AdmittedCall>,
    /// The call that began first.
    first: Option<usize>,
    last: Option<usize>,
    /// The number of the next call. With it, a place is never used twice.
    next_number: u64,
    /// When the task looks at the circuit. `None`: there is nothing to look at.
    check_at: Option<Instant>,
}

#[derive(Debug)]
struct WatchedCall {
    /// With the time at which it began.
    call: AdmittedCall,
    number: u64,
    earlier: Option<usize>,
    later: Option<usize>,
}

impl WatchedCalls {
    /// Adds a call that begins now, and returns its place. `None`: there are too many.
    fn add(&mut self, call: AdmittedCall) -> Option<StartTime> {
        if self.calls.len() >= MAX_WATCHED {
            return None;
        }
        let number = self.next_number;
        self.next_number += 1;
        let index = self.calls.insert(WatchedCall {
            call,
            number,
            earlier: self.last,
            later: None,
        });
        match self.last.and_then(|last| self.calls.get_mut(last)) {
            Some(last) => last.later = Some(index),
            None => self.first = Some(index),
        }
        self.last = Some(index);
        Some(StartTime::from_place(number << INDEX_BITS | index as u64))
    }

    /// Removes a call that has ended.
    fn remove(&mut self, place: u64) -> Option<EndedCall> {
        let slow = self.slow.remove(&(place >> INDEX_BITS));
        let call = slow.or_else(|| self.remove_at(place as usize % MAX_WATCHED))?;
        Some(EndedCall {
            call,
            was_slow: slow.is_some(),
        })
    }

    fn remove_at(&mut self, index: usize) -> Option<AdmittedCall> {
        let removed = self.calls.try_remove(index)?;
        match removed.earlier.and_then(|earlier| self.calls.get_mut(earlier)) {
            Some(earlier) => earlier.later = removed.later,
            None => self.first = removed.later,
        }
        match removed.later.and_then(|later| self.calls.get_mut(later)) {
            Some(later) => later.earlier = removed.earlier,
            None => self.last = removed.earlier,
        }
        Some(removed.call)
    }

    /// The age of the oldest call.
    fn oldest(&self, circuit: &CachedCircuit) -> Option<Duration> {
        let first = &self.calls.get(self.first?)?.call;
        Some(
            first
                .started_at?
                .elapsed()
                .saturating_sub(circuit.stalled_at_most(&first.timing)),
        )
    }

    /// Moves the oldest call to the slow ones if it has exceeded the limit.
    fn next_slow(&mut self, circuit: &CachedCircuit, limit: Duration) -> Option<AdmittedCall> {
        let is_slow = self.oldest(circuit)? >= limit;
        let index = self.first.filter(|_| is_slow)?;
        let number = self.calls.get(index)?.number;
        let call = self.remove_at(index)?;
        self.slow.insert(number, call);
        Some(call)
    }
}

impl CachedCircuit {
    /// Sets the `slow_call_duration` in effect.
    pub(super) fn set_slow_limit(&self, outcomes: &mut OutcomeState, limit: Option<Duration>) {
        if self.time_limits.set_slow_limit(limit) {
            self.schedule_check(&mut outcomes.watched_calls);
        }
    }

    /// Watches a call whose time is measured.
    pub(super) fn watch(&self, call: AdmittedCall) -> AdmittedCall {
        let watched = &mut self.locked.lock().outcomes.watched_calls;
        let Some(place) = watched.add(call) else {
            return call;
        };
        if watched.check_at.is_none() {
            self.schedule_check(watched);
        }
        AdmittedCall {
            started_at: Some(place),
            ..call
        }
    }

    /// Has the task look at the circuit when its oldest call may exceed the limit.
    fn schedule_check(&self, watched: &mut WatchedCalls) {
        let oldest = watched.oldest(self).zip(self.time_limits.slow_limit());
        watched.check_at = oldest.map(|(age, limit)| Instant::now() + limit.saturating_sub(age));
        if let Some(at) = watched.check_at {
            self.client.slow_call_timers.add(at, self.this.clone());
        }
    }

    /// Counts the calls that have exceeded the limit. `check_at`: the time for which this was
    /// scheduled.
    fn count_slow_calls(&self, check_at: Instant) {
        let mut locked = self.lock_to_change();
        if locked.outcomes.watched_calls.check_at != Some(check_at) {
            // The limit has changed, and with it the time.
            return;
        }
        while let Some(limit) = self.time_limits.slow_limit()
            && let Some(call) = locked.outcomes.watched_calls.next_slow(self, limit)
        {
            self.record_locked(&mut locked, call, Outcomes::slow(limit));
        }
        self.schedule_check(&mut locked.outcomes.watched_calls);
    }

    /// Ends the measurement of a call. `None`: it is a slow probe, which has failed already.
    #[inline]
    pub(super) fn end_watch(&self, call: AdmittedCall) -> Option<EndedCall> {
        let ended = EndedCall {
            call,
            was_slow: false,
        };
        match call.started_at {
            None => Some(ended),
            Some(started_at) => self.end_watch_of_timed(ended, started_at),
        }
    }

    #[cold]
    fn end_watch_of_timed(&self, mut ended: EndedCall, started_at: StartTime) -> Option<EndedCall> {
        if let Some(place) = started_at.place() {
            let timing = ended.call.timing;
            ended = self.locked.lock().outcomes.watched_calls.remove(place)?;
            ended.call.timing = timing;
        }
        let slow_limit = self.time_limits.slow_limit().filter(|_| !ended.was_slow);
        if let Some((limit, started_at)) = slow_limit.zip(ended.call.started_at)
            && let Some(excess) = started_at.elapsed().checked_sub(limit)
            && excess >= self.stalled(&ended.call.timing)
        {
            self.record(ended.call, Outcomes::slow(limit));
            ended.was_slow = true;
        }
        Some(ended).filter(|ended| !(ended.was_slow && ended.call.permit.is_probe()))
    }
}

/// When the task looks at which circuit. A circuit has one timer, and one more for each change of
/// its limit.
#[derive(Debug, Default)]
pub(crate) struct SlowCallTimers {
    timers: Mutex<Timers>,
    /// Notified when there is a new first timer.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Timers {
    /// By time. The number makes the keys unique.
    by_time: BTreeMap<(Instant, u64), Weak<CachedCircuit>>,
    next_number: u64,
}

impl SlowCallTimers {
    fn add(&self, at: Instant, circuit: Weak<CachedCircuit>) {
        let mut timers = self.timers.lock();
        let key = (at, timers.next_number);
        timers.next_number += 1;
        timers.by_time.insert(key, circuit);
        let is_first = timers
            .by_time
            .first_key_value()
            .is_some_and(|(first, _)| *first == key);
        drop(timers);
        if is_first {
            self.changed.notify_one();
        }
    }

    /// Removes the first timer if it is due at `now`.
    fn take_due(&self, now: Instant) -> Option<(Instant, Weak<CachedCircuit>)> {
        let mut timers = self.timers.lock();
        let first = timers.by_time.first_entry()?;
        let is_due = first.key().0 <= now;
        is_due.then(|| {
            let ((at, _), circuit) = first.remove_entry();
            (at, circuit)
        })
    }

    /// Counts slow calls at their time. Never ends.
    pub(crate) async fn run(&self) {
        loop {
            let first = self.timers.lock().by_time.first_key_value().map(|(key, _)| key.0);
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(first) => {
                    let now = Instant::now();
                    while let Some((at, circuit)) = self.take_due(now) {
                        if let Some(circuit) = circuit.upgrade() {
                            circuit.count_slow_calls(at);
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use brama_core::circuit::StateName;
    use brama_core::report::Outcome;

    use super::*;
    use crate::cache::tests::{clock, closed, end, status, take_items};

    /// A closed circuit whose calls are slow after a second, and the task of its client.
    fn with_limit() -> Arc<CachedCircuit> {
        let circuit = closed(1, 1);
        set_limit(&circuit, 1000, 2);
        let client = circuit.client.clone();
        tokio::spawn(async move { client.slow_call_timers.run().await });
        circuit
    }

    fn set_limit(circuit: &CachedCircuit, ms: u64, revision: u64) {
        let mut status = status(StateName::Closed, 1, revision);
        status.policy.slow_call_duration_ms = ms;
        circuit.update_from_status(&status, &clock());
    }

    /// The successes, failures and slow calls that were counted since the last call.
    fn counted(circuit: &CachedCircuit) -> (u64, u64, u64) {
        let summaries = take_items(circuit).into_iter().map(|item| item.0.summary);
        summaries.fold((0, 0, 0), |sum, summary| {
            let (successes, failures, slow) = sum;
            (
                successes + summary.successes,
                failures + summary.failures,
                slow + summary.slow,
            )
        })
    }

    async fn pass(ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        // The task has the same time.
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_slow_once_when_it_exceeds_the_limit() {
        let circuit = with_limit();
        let admit = || circuit.admit(circuit.packed_state());
        let [quick, failing, hanging, late] = [admit(), admit(), admit(), admit()];
        pass(400).await;
        let second = admit();
        pass(500).await;
        end(&circuit, quick, Outcome::Success);
        end(&circuit, failing, Outcome::Failure);
        assert_eq!(counted(&circuit), (1, 1, 0));
        pass(101).await;
        assert_eq!(counted(&circuit), (0, 0, 2), "they have not ended");
        end(&circuit, late, Outcome::Failure);
        assert_eq!(counted(&circuit), (0, 0, 0), "the totals have the call once");
        pass(400).await;
        assert_eq!(counted(&circuit), (0, 0, 1));
        end(&circuit, second, Outcome::Success);
        circuit.dropped(hanging);
        pass(5000).await;
        assert_eq!(counted(&circuit), (0, 0, 0));
        assert!(circuit.locked.lock().outcomes.watched_calls.calls.is_empty());
        assert!(circuit.locked.lock().outcomes.watched_calls.slow.is_empty());
        assert!(circuit.client.slow_call_timers.timers.lock().by_time.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_of_the_limit_applies_to_calls_in_progress() {
        let circuit = with_limit();
        let calls = [(); 3].map(|()| circuit.admit(circuit.packed_state()));
        set_limit(&circuit, 100, 3);
        pass(101).await;
        assert_eq!(counted(&circuit), (0, 0, 3));
        let other = circuit.admit(circuit.packed_state());
        set_limit(&circuit, 0, 4);
        assert!(circuit.packed_state().is_closed_and_unchecked());
        pass(5000).await;
        for call in calls {
            end(&circuit, call, Outcome::Success);
        }
        end(&circuit, other, Outcome::Success);
        assert_eq!(counted(&circuit), (1, 0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn more_calls_than_can_be_watched_are_judged_when_they_end() {
        let circuit = with_limit();
        let calls: Vec<_> = (0..MAX_WATCHED + 10)
            .map(|_| circuit.admit(circuit.packed_state()))
            .collect();
        pass(1001).await;
        assert_eq!(counted(&circuit), (0, 0, MAX_WATCHED as u64));
        for call in calls {
            end(&circuit, call, Outcome::Success);
        }
        assert_eq!(counted(&circuit), (0, 0, 10));
    }
}
