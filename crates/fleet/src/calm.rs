//! The circuits of large fleets that pick no calls, because nothing has failed for a while.
//!
//! A success changes a decision only next to a failure. So the clients of a *calm* circuit report
//! each failure at once, and pick nothing. These failures are no run, because the successes between
//! them are unknown. The first one ends the calm.
//!
//! A view for thousands of streams takes longer than an opening needs. So a random part of them
//! gets it first, with a raised share, and picks about as many failures as all would.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::{CircuitName, Summary};
use brama_proto::v1;
use brama_proto::view::MIN_SHARE;

use crate::LocalState;
use crate::feed::Feed;
use crate::feeds::{FeedMap, StreamId};
use crate::watcher::{Deliver, Watcher};

/// A circuit picks calls for this long after a failure or a transition.
const PICKING_TIME: Duration = Duration::from_secs(10);
/// The streams of all calm circuits together. One sick client can end the calm of all, and the
/// views for that must not delay an opening.
const MAX_STREAMS: usize = 20_000;
/// So many streams learn at once that the calm has ended.
const FEW_STREAMS: usize = 64;
/// Of more streams, one in so many learns it first.
const FIRST_PART: u64 = 8;
/// The others follow after so many fast ticks. In an outage, the circuit has opened by then.
const HEAD_START: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Calm {
    circuits: HashSet<CircuitName>,
    /// The streams of `circuits`, as of the last tick.
    streams: usize,
    /// The circuits of which only some streams pick again, and the fast ticks until all do.
    ending: HashMap<CircuitName, u32>,
    /// Chooses the streams that are first.
    turn: u64,
}

impl Calm {
    pub(crate) fn has(&self, name: &CircuitName) -> bool {
        self.circuits.contains(name)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.circuits.is_empty()
    }

    /// Whether only a part of the circuit's streams picks calls.
    pub(crate) fn is_ending(&self, name: &CircuitName) -> bool {
        self.ending.contains_key(name)
    }

    pub(crate) fn needs_fast_tick(&self) -> bool {
        !self.ending.is_empty()
    }

    /// Lets a circuit with picks become calm, unless a success can change anything.
    pub(crate) fn try_begin(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        replica: &impl LocalState,
        now: Instant,
    ) {
        if feed.can_be_calm
            && feed.picks_until.is_none_or(|until| until <= now)
            && self.streams + feed.streams.len() <= MAX_STREAMS
            && !self.has(name)
            && is_healthy(replica, name)
        {
            self.circuits.insert(name.clone());
            self.streams += feed.streams.len();
            feed.mark(streams, Deliver::WithHeartbeat);
        }
    }

    /// Lets a circuit pick calls, because it has a failure or a transition.
    pub(crate) fn on_trouble(
        &mut self,
        name: &CircuitName,
        feed: &mut Feed,
        streams: &mut HashMap<StreamId, Watcher>,
        now: Instant,
    ) {
        feed.picks_until = Some(now + PICKING_TIME);
        if !self.circuits.remove(name) {
            return;
        }
        if feed.streams.len() <= FEW_STREAMS {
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

    /// Lets a circuit pick calls. The caller marks all its streams.
    pub(crate) fn end(&mut self, name: &CircuitName) {
        self.circuits.remove(name);
        self.ending.remove(name);
    }

    /// Ends the calm of the circuits that have lost their large fleet, or have too many streams.
    pub(crate) fn tick(&mut self, feeds: &mut FeedMap, streams: &mut HashMap<StreamId, Watcher>) {
        self.streams = 0;
        self.circuits.retain(|name| {
            let Some(feed) = feeds.get_mut(name) else {
                return false;
            };
            let stays = feed.can_be_calm && self.streams + feed.streams.len() <= MAX_STREAMS;
            if stays {
                self.streams += feed.streams.len();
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

/// Whether the replicated state has nothing that a success would end, and no recent failure.
fn is_healthy(replica: &impl LocalState, name: &CircuitName) -> bool {
    let now = replica.now();
    replica.read(|machine| {
        let is_old = |at| now.since(at) >= PICKING_TIME;
        // Only the controller knows that a client of a calm circuit can be silent for long.
        machine.feature_level().has_controller()
            && !machine.has_suspended_clients(name)
            && machine.status(name).is_some_and(|status| {
                status.underlying_state() == StateName::Closed
                    && status.failure_count == 0
                    && status.last_failure_at.is_none_or(is_old)
            })
    })
}

/// Whether the rules of a view need picks, and can do without the first failure.
pub(crate) fn is_possible(view: &v1::CircuitView) -> bool {
    view.report.is_some_and(|report| report.share.is_some())
        && view.hold_after != 1
        && view.classes.values().all(|class| class.hold_after != 1)
}

/// Removes a burst from the picks of a client with a calm view. Clients with a coarse clock find
/// one even if `burst_ms` is 0.
pub(crate) fn unpick_burst(item: &mut ReportItem) {
    let details = item.details.as_mut().filter(|_| item.permit.is_none());
    let picked = details.and_then(|details| details.consecutive.as_mut());
    if let Some(picked) = picked.filter(|picked| picked.successes == 0) {
        *picked = Summary::default();
    }
}

/// Turns the view of a circuit with picks into that of a calm one. Its share is not 0, which a
/// client could take for no share: all its failures would then count.
pub(crate) fn stop_picking(report: &mut v1::Reporting) {
    (report.share, report.failure_factor, report.burst_ms) = (Some(MIN_SHARE), 1.0, 0);
    report.failures = true;
}
