//! Reduces the sampling of a circuit while none of its calls fail, which saves most of its reports.
//!
//! [Samples](crate::sampling) cost a node 16 to 32 reports per second for a busy circuit, even if
//! no call has failed for days. "Reduced sampling" and "Resting circuits" in docs/internals/load.md
//! explain when a circuit can do without them, and at what price.
//!
//! # Restoring the full rate
//!
//! Each client learns the new rate from a view on its stream. Sending a view to thousands of
//! streams takes longer than the circuit should need to open. So one stream in eight gets a *head
//! start*: it gets the view first, with a higher share. These clients then sample about as many
//! failures as all clients would. The other streams follow after 160 ms, unless the circuit has
//! opened by then.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::report::Outcome;
use brama_core::{CircuitName, Summary};
use brama_proto::v1;
use brama_proto::view::{MIN_SHARE, calls_per_pick};

use crate::feed::Feed;
use crate::feeds::{FeedMap, StreamId};
use crate::shares::Shares;
use crate::watcher::{Deliver, Watcher};
use crate::{CHEAP_STREAMS, LocalState, SAVING_STREAMS};

/// How long a circuit samples calls after a failure or a change of its state, before it can have
/// reduced sampling.
const SAMPLING_TIME: Duration = Duration::from_secs(10);
/// The most streams of all circuits with reduced sampling together. The failures of one client can
/// restore full sampling for all circuits at once. Each of these streams then needs a view, and
/// sending them must not delay an opening.
const MAX_STREAMS: usize = 20_000;
/// The part of its samples that an adaptive circuit with reduced sampling keeps.
const ADAPTIVE_PART: f64 = 0.25;
/// The most streams of an adaptive circuit with reduced sampling. Each stream needs a view when
/// reduced sampling begins, and another when it ends. With more streams, these views would cost
/// more than the samples that reduced sampling avoids. They could also delay the view that stops
/// the fleet in an outage.
const MAX_ADAPTIVE_STREAMS: usize = 400;
/// The fewest calls a second on this node with which an adaptive circuit keeps reduced sampling. It
/// needs twice as many to have reduced sampling.
const ADAPTIVE_CALLS: f64 = 16.0;
/// When reduced sampling ends, one stream in this many gets the head start. A circuit with up to
/// `CHEAP_STREAMS` streams tells all of them at once instead.
const FIRST_PART: u64 = 8;
/// The length of the head start in fast ticks: 8 * 20 ms = 160 ms. In an outage, the circuit has
/// opened by then.
const HEAD_START: u32 = 8;

/// The circuits with reduced sampling of this node, and the circuits whose reduced sampling is
/// ending.
#[derive(Debug, Default)]
pub(crate) struct ReducedSampling {
    /// The value says whether the circuit rests.
    circuits: HashMap<CircuitName, bool>,
    /// The number of streams of all circuits with reduced sampling together, as of the last tick.
    streams: usize,
    /// The number of adaptive ones among `circuits`, as of the last tick.
    adaptive: usize,
    /// The circuits whose reduced sampling has ended for the streams with the head start, with the
    /// fast ticks until the other streams follow.
    ending: HashMap<CircuitName, u32>,
    /// Grows with each head start, so that other streams get the next one.
    turn: u64,
}

impl ReducedSampling {
    pub(crate) fn has(&self, name: &CircuitName) -> bool {
        self.circuits.contains_key(name)
    }

    pub(crate) fn rests(&self, name: &CircuitName) -> bool {
        self.circuits.get(name) == Some(&true)
    }

    /// Whether any circuit with reduced sampling is not adaptive, and so samples nothing.
    pub(crate) fn has_plain(&self) -> bool {
        self.circuits.len() > self.adaptive
    }

    /// Whether the circuit's reduced sampling has ended, and only the streams with the head start
    /// know that yet.
    pub(crate) fn is_ending(&self, name: &CircuitName) -> bool {
        self.ending.contains_key(name)
    }

    pub(crate) fn needs_fast_tick(&self) -> bool {
        !self.ending.is_empty()
    }

    /// Reduces the sampling of a circuit if it has enough clients and calls, its policy allows it,
    /// and [`ReducedSampling::on_trouble`] was not called for [`SAMPLING_TIME`]. Its streams learn
    /// of reduced sampling with their next heartbeat.
    pub(crate) fn try_begin(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        shares: &Shares,
        replica: &impl LocalState,
        now: Instant,
    ) {
        // An adaptive circuit must have enough samples to find an outage with fewer.
        let has_enough =
            || shares.has_spare_samples(name, now) && shares.calls(name, now) >= 2.0 * ADAPTIVE_CALLS;
        let rests = may_rest(feed) && shares.is_crowded(name, 1.0);
        if (rests || (is_allowed(name, feed, shares, now) && (!feed.is_adaptive || has_enough())))
            && feed.samples_until.is_none_or(|until| until <= now)
            && self.streams + feed.streams.len() <= MAX_STREAMS
            && !self.has(name)
            && is_healthy(replica, name)
        {
            self.circuits.insert(name.clone(), rests);
            self.streams += feed.streams.len();
            self.adaptive += usize::from(feed.is_adaptive);
            feed.mark(streams, Deliver::WithHeartbeat);
        }
    }

    /// Restores full sampling for a circuit, and keeps it sampling for [`SAMPLING_TIME`]. The
    /// circuit has had a failure, a change of its state, or a rise of its latency.
    pub(crate) fn on_trouble(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        now: Instant,
    ) {
        feed.samples_until = Some(now + SAMPLING_TIME);
        if self.circuits.remove(name).is_none() {
            return;
        }
        // So few streams can all get the view at once, and need no head start.
        if feed.streams.len() <= CHEAP_STREAMS {
            return feed.mark(streams, Deliver::Now);
        }
        self.ending.insert(name.clone(), HEAD_START);
        self.turn += 1;
        feed.mark_each(streams, |id, _| {
            (id + self.turn)
                .is_multiple_of(FIRST_PART)
                .then_some(Deliver::Now)
        });
    }

    /// Restores full sampling for a circuit without a head start. The caller marks all streams of
    /// the circuit.
    pub(crate) fn end(&mut self, name: &CircuitName) {
        self.circuits.remove(name);
        self.ending.remove(name);
    }

    /// Restores full sampling for each circuit that no longer qualifies: it has too few clients or
    /// calls by now, or too many streams.
    pub(crate) fn tick(
        &mut self,
        feeds: &mut FeedMap,
        streams: &mut HashMap<StreamId, Watcher>,
        shares: &Shares,
        now: Instant,
    ) {
        (self.streams, self.adaptive) = (0, 0);
        self.circuits.retain(|name, rests| {
            let Some(feed) = feeds.get_mut(name) else {
                return false;
            };
            let qualifies = match rests {
                true => may_rest(feed) && shares.is_crowded(name, 2.0),
                false => is_allowed(name, feed, shares, now),
            };
            let stays = qualifies && self.streams + feed.streams.len() <= MAX_STREAMS;
            if stays {
                self.streams += feed.streams.len();
                self.adaptive += usize::from(feed.is_adaptive);
            } else {
                feed.mark(streams, Deliver::Now);
            }
            stays
        });
    }

    /// Marks all streams of the circuits whose first streams have had their head start.
    pub(crate) fn fast_tick(&mut self, feeds: &mut FeedMap, streams: &mut HashMap<StreamId, Watcher>) {
        self.ending.retain(|name, ticks| {
            *ticks -= 1;
            if let Some(feed) = feeds.get_mut(name).filter(|_| *ticks == 0) {
                feed.mark(streams, Deliver::Now);
            }
            *ticks > 0
        });
    }
}

/// Whether a circuit may have reduced sampling, judging by its policy and its clients. An adaptive
/// circuit needs enough streams and calls, so that its remaining reports show a rise of the latency
/// at once.
fn is_allowed(name: &CircuitName, feed: &Feed, shares: &Shares, now: Instant) -> bool {
    // From `SAVING_STREAMS` streams on, the clients' periodic reports together come often enough to
    // show a rise. The node must also know the usual latency to compare with.
    let shows_rise = || {
        (SAVING_STREAMS..=MAX_ADAPTIVE_STREAMS).contains(&feed.streams.len())
            && feed.latency.is_known()
            && shares.calls(name, now) >= ADAPTIVE_CALLS
    };
    feed.can_reduce_sampling && feed.is_large && (!feed.is_adaptive || shows_rise())
}

/// A large fleet needs no rest, because its many processes share the cost of the samples.
fn may_rest(feed: &Feed) -> bool {
    feed.can_reduce_sampling && feed.is_adaptive && !feed.is_large
}

/// Whether the circuit is closed and has no recent failure. It must also have no run, no suspended
/// client, and no limit or stop of an adaptive circuit. The cluster needs to see successes to end
/// each of these.
fn is_healthy(replica: &impl LocalState, name: &CircuitName) -> bool {
    let now = replica.now();
    replica.read(|machine| {
        let is_old = |at| now.since(at) >= SAMPLING_TIME;
        // A client of a circuit with reduced sampling can be silent for long. The rules allow for
        // that only from feature level 9 on, which `has_controller` checks.
        machine.feature_level().has_controller()
            && !machine.has_suspended_clients(name)
            && machine.status(name).is_some_and(|status| {
                // The state by the policy. An operator's mode can make calls obey another one.
                status.underlying_state() == StateName::Closed
                    && status.failure_count == 0
                    && status.shedding.is_none()
                    && status.last_failure_at.is_none_or(is_old)
            })
    })
}

/// Whether the circuit of this view has a policy that allows reduced sampling. The view must ask
/// for samples, and two policies are excluded:
///
/// - A single failure opens the circuit, which the view shows as a `hold_after` of 1. The failure
///   that restores full sampling does not count for the run, so it would not open the circuit.
/// - The circuit is adaptive (`report.load`), and has a `slow_call_duration` (`slow_ms`). The
///   cluster then limits calls as soon as they are that slow. That can happen before this node sees
///   a rise of the latency and restores full sampling.
pub(crate) fn is_possible(view: &v1::CircuitView) -> bool {
    view.report
        .is_some_and(|report| report.share.is_some() && !(report.load && view.slow_ms > 0))
        && view.hold_after != 1
        && view.classes.values().all(|class| class.hold_after != 1)
}

/// Corrects an item from a client that had the view of a circuit with reduced sampling. Its
/// failures must not count as samples, so this function removes them from the samples.
///
/// They can get there as a *burst*: a client counts all of its failures as samples if they follow
/// each other within `burst_ms`. Such a view sets `burst_ms` to 0, but a client with a coarse clock
/// measures 0 ms between quick failures. Probes, and items with a sampled success, stay as they
/// are.
pub(crate) fn unsample_burst(item: &mut ReportItem) {
    // Only a probe has a `permit`. The field `consecutive` has the item's samples.
    let details = item.details.as_mut().filter(|_| item.permit.is_none());
    let sampled = details.and_then(|details| details.consecutive.as_mut());
    if let Some(sampled) = sampled.filter(|sampled| sampled.successes == 0) {
        *sampled = Summary::default();
    }
}

/// Chooses the samples of an item whose client has sampled nothing, because the circuit rested.
/// `share` is the circuit's share from now on, or `None` if it still rests.
///
/// While the circuit rests, one success stands for all successes of the item. After that, they are
/// too old to end consecutive failures. The failures that wake a circuit count if its share is 1,
/// so that a quiet circuit needs no more failures to open than without a rest.
pub(crate) fn sample_after_rest(item: &mut ReportItem, share: Option<f64>) {
    if item.permit.is_some() {
        return;
    }
    let (successes, failures) = (item.summary.successes, item.summary.trailing_failures);
    let (sampled, share) = match share {
        None if successes > 0 => (Summary::of(Outcome::Success), (successes as f64).recip()),
        Some(share) if share >= 1.0 => (Summary::of_failures(failures), share),
        _ => (Summary::default(), 1.0),
    };
    let details = item.details.get_or_insert_default();
    (details.consecutive, details.calls_per_pick) = (Some(sampled), calls_per_pick(share));
}

/// Changes the reporting part of a view for a circuit with reduced sampling: clients report each
/// failure at once, and sample little or nothing.
///
/// The share becomes tiny instead of 0. A client could take 0 to mean that sampling is off, and all
/// its failures would then count for the run.
pub(crate) fn reduce_samples(report: &mut v1::Reporting, is_large: bool) {
    // Only the view of an adaptive circuit has `load`. In a small fleet, such a circuit rests.
    let part = if report.load && is_large {
        ADAPTIVE_PART
    } else {
        0.0
    };
    report.share = report.share.map(|share| (part * share).max(MIN_SHARE));
    // Failures are sampled no more often than successes, and no burst counts as sampled.
    (report.failure_factor, report.burst_ms) = (1.0, 0);
    report.failures = true;
}
