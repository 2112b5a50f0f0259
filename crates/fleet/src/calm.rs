//! Saves the samples of circuits on which nothing fails.
//!
//! The clients of a large fleet report a random *share* of their calls at once. Only these
//! [samples](crate::sampling) count for the *run*, the failures in a row that open a circuit. They
//! cost a node 16 to 32 reports a second for a busy circuit, even if no call has failed for days.
//! But a success changes a decision only next to a failure.
//!
//! So after 10 s without a failure, a circuit becomes *calm*. Its clients sample nothing, and
//! report each failure at once instead. These failures count for no run, because the successes
//! between them are unknown. The first one ends the calm, and the clients sample again. A dead
//! dependency therefore gets a few calls more before the circuit opens.
//!
//! An adaptive circuit also needs the times of healthy calls. So it keeps a quarter of its samples
//! while it is calm, and a [rise of the latency](crate::latency) ends its calm too.
//!
//! # The end of a calm
//!
//! Each client learns of the end from a new *view* on its *stream*, the open connection that
//! [`crate::feeds`] serves. To *mark* a stream means to note that it needs such a view. Sending a
//! view to thousands of streams takes longer than an opening needs. So one stream in eight gets the
//! view first, with a raised share, and samples about as many failures as all streams would. The
//! others follow after eight *fast ticks* of 20 ms, unless the circuit has opened by then.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::{CircuitName, Summary};
use brama_proto::v1;
use brama_proto::view::MIN_SHARE;

use crate::feed::Feed;
use crate::feeds::{FeedMap, StreamId};
use crate::shares::Shares;
use crate::watcher::{Deliver, Watcher};
use crate::{CHEAP_STREAMS, LocalState, SAVING_STREAMS};

/// How long a circuit samples calls after a failure or a transition, before it can become calm.
const SAMPLING_TIME: Duration = Duration::from_secs(10);
/// The most streams of all calm circuits together. One sick client can end the calm of all
/// circuits, and the resulting views must not delay an opening.
const MAX_STREAMS: usize = 20_000;
/// The part of its samples that a calm adaptive circuit keeps.
const ADAPTIVE_PART: f64 = 0.25;
/// The most streams of a calm adaptive circuit. With more, the views that begin and end a short
/// calm cost more than it saves, and they could delay a stop.
const MAX_ADAPTIVE_STREAMS: usize = 400;
/// The fewest calls a second on this node with which an adaptive circuit stays calm. It needs twice
/// as many to become calm.
const ADAPTIVE_CALLS: f64 = 16.0;
/// If a circuit has more than `CHEAP_STREAMS` streams, one stream in `FIRST_PART` learns first that
/// the calm has ended.
const FIRST_PART: u64 = 8;
/// The fast ticks after the end of a calm until the remaining streams learn of it. In an outage,
/// the circuit has opened by then.
const HEAD_START: u32 = 8;

/// The calm circuits of this node, and the circuits whose calm is ending.
#[derive(Debug, Default)]
pub(crate) struct Calm {
    circuits: HashSet<CircuitName>,
    /// The number of streams of all calm circuits together, as of the last tick.
    streams: usize,
    /// The number of adaptive ones among `circuits`, as of the last tick.
    adaptive: usize,
    /// The circuits of which only some streams sample again, and the fast ticks until all do.
    ending: HashMap<CircuitName, u32>,
    /// Rotates the choice of the streams that learn first that a calm has ended.
    turn: u64,
}

impl Calm {
    pub(crate) fn has(&self, name: &CircuitName) -> bool {
        self.circuits.contains(name)
    }

    /// Whether any calm circuit is not adaptive, and so samples nothing.
    pub(crate) fn has_plain(&self) -> bool {
        self.circuits.len() > self.adaptive
    }

    /// Whether only a part of the circuit's streams samples calls.
    pub(crate) fn is_ending(&self, name: &CircuitName) -> bool {
        self.ending.contains_key(name)
    }

    pub(crate) fn needs_fast_tick(&self) -> bool {
        !self.ending.is_empty()
    }

    /// Makes a circuit calm if it qualifies, and has had no trouble for [`SAMPLING_TIME`]. Its
    /// streams learn of that with their next heartbeat.
    pub(crate) fn try_begin(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        shares: &Shares,
        replica: &impl LocalState,
        now: Instant,
    ) {
        if is_allowed(name, feed, shares, now)
            && (!feed.is_adaptive
                || (shares.has_spare_samples(name, now) && shares.calls(name, now) >= 2.0 * ADAPTIVE_CALLS))
            && feed.samples_until.is_none_or(|until| until <= now)
            && self.streams + feed.streams.len() <= MAX_STREAMS
            && !self.has(name)
            && is_healthy(replica, name)
        {
            self.circuits.insert(name.clone());
            self.streams += feed.streams.len();
            self.adaptive += usize::from(feed.is_adaptive);
            feed.mark(streams, Deliver::WithHeartbeat);
        }
    }

    /// Ends the calm of a circuit, and keeps it sampling for [`SAMPLING_TIME`]. The circuit has had
    /// a failure, a change of its state, or a rise of its latency.
    pub(crate) fn on_trouble(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        now: Instant,
    ) {
        feed.samples_until = Some(now + SAMPLING_TIME);
        if !self.circuits.remove(name) {
            return;
        }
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

    /// Ends the calm of a circuit without a head start. The caller marks all streams of the
    /// circuit.
    pub(crate) fn end(&mut self, name: &CircuitName) {
        self.circuits.remove(name);
        self.ending.remove(name);
    }

    /// Ends the calm of the circuits that have lost their fleet or their calls, or that have too
    /// many streams.
    pub(crate) fn tick(
        &mut self,
        feeds: &mut FeedMap,
        streams: &mut HashMap<StreamId, Watcher>,
        shares: &Shares,
        now: Instant,
    ) {
        (self.streams, self.adaptive) = (0, 0);
        self.circuits.retain(|name| {
            let Some(feed) = feeds.get_mut(name) else {
                return false;
            };
            let stays =
                is_allowed(name, feed, shares, now) && self.streams + feed.streams.len() <= MAX_STREAMS;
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

/// Whether the policy and the fleet let a circuit be calm. An adaptive circuit needs enough streams
/// and calls, so that its remaining reports show a rise of the latency at once.
fn is_allowed(name: &CircuitName, feed: &Feed, shares: &Shares, now: Instant) -> bool {
    let shows_rise = || {
        (SAVING_STREAMS..=MAX_ADAPTIVE_STREAMS).contains(&feed.streams.len())
            && feed.latency.is_known()
            && shares.calls(name, now) >= ADAPTIVE_CALLS
    };
    feed.can_be_calm && (!feed.is_adaptive || shows_rise())
}

/// Whether the circuit is closed and has no recent failure. It must also have nothing that a
/// success would end: no run, no suspended client, and no limit or stop.
fn is_healthy(replica: &impl LocalState, name: &CircuitName) -> bool {
    let now = replica.now();
    replica.read(|machine| {
        let is_old = |at| now.since(at) >= SAMPLING_TIME;
        // Only the controller knows that a client of a calm circuit can be silent for long.
        machine.feature_level().has_controller()
            && !machine.has_suspended_clients(name)
            && machine.status(name).is_some_and(|status| {
                status.underlying_state() == StateName::Closed
                    && status.failure_count == 0
                    && status.shedding.is_none()
                    && status.last_failure_at.is_none_or(is_old)
            })
    })
}

/// Whether the policy behind a view allows a calm. The view must ask for samples, and two policies
/// are excluded:
///
/// - One failure opens the circuit (`hold_after` is 1). The failure that ends a calm would not
///   count.
/// - The circuit is adaptive and has a `slow_call_duration`. Its limit can then begin far below the
///   timeout, before the latency counts as risen.
pub(crate) fn is_possible(view: &v1::CircuitView) -> bool {
    view.report
        .is_some_and(|report| report.share.is_some() && !(report.load && view.slow_ms > 0))
        && view.hold_after != 1
        && view.classes.values().all(|class| class.hold_after != 1)
}

/// Takes the failures out of the samples of an item, if its client had the view of a calm circuit.
///
/// A client counts failures that follow each other within `burst_ms` as sampled, and that is a
/// *burst*. A calm view sets `burst_ms` to 0, but a client with a coarse clock still finds bursts.
/// Probes, and items with a sampled success, stay as they are.
pub(crate) fn unsample_burst(item: &mut ReportItem) {
    let details = item.details.as_mut().filter(|_| item.permit.is_none());
    let sampled = details.and_then(|details| details.consecutive.as_mut());
    if let Some(sampled) = sampled.filter(|sampled| sampled.successes == 0) {
        *sampled = Summary::default();
    }
}

/// Turns the view of a circuit with samples into the view of a calm circuit. The share is not 0,
/// which a client could take for no share: all its failures would then count.
pub(crate) fn reduce_samples(report: &mut v1::Reporting) {
    let part = if report.load { ADAPTIVE_PART } else { 0.0 };
    report.share = report.share.map(|share| (part * share).max(MIN_SHARE));
    (report.failure_factor, report.burst_ms) = (1.0, 0);
    report.failures = true;
}
