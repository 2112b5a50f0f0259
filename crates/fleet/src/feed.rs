//! Decides which clients of one circuit need a new view after an event, and how soon.
//!
//! A [view](crate::view) tells a client what to do with the calls of a circuit. Clients get views
//! over *streams*, which are connections that stay open. A *feed* is one circuit with the streams
//! that watch it on this node. [`crate::feeds`] has the feeds of all circuits.
//!
//! A feed sends nothing. It *marks* a stream, which notes that the stream's view may have changed.
//! [`Deliver`] says whether the stream wakes now, or sends the view with its next heartbeat. That
//! choice matters with many streams. With 2,000 of them, an opening wakes all 2,000. The suspension
//! of one sick client wakes only that client's stream. A reported success usually wakes none.
//!
//! # Terms
//!
//! - A fleet is *large* if more than [`SMALL_FLEET`] clients use the circuit on this node.
//! - A *run* is the circuit's failures in a row. The clients of a small fleet get a view when a run
//!   begins or ends, because they must report their next success at once during a run. Those of a
//!   large fleet report a random [sample](crate::sampling) of their calls instead.
//! - A *session* is the id under which a client reports, and by which the cluster suspends it.
//! - An *epoch* is the time between two changes that concern all circuits, such as a change of the
//!   cluster's policy.
//! - A *revision* is the number of an event in the event log.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tokio::time::Instant;

use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind, EventSubkind};

use crate::admitted::Admitted;
use crate::clients::ClientId;
use crate::feeds::StreamId;
use crate::latency::Latency;
use crate::view::View;
use crate::watcher::{Deliver, Watcher};
use crate::{CHEAP_STREAMS, SMALL_FLEET};

/// A circuit with more streams than this has a large fleet, even if few clients opened them.
const MAX_SMALL_STREAMS: usize = 8 * SMALL_FLEET;

/// One circuit, and the streams that watch it.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The streams that watch the circuit, with the index of the circuit in each stream.
    pub(crate) streams: HashMap<StreamId, usize>,
    /// Whether the circuit has a large fleet, so that only some of its calls are sampled.
    pub(crate) is_large: bool,
    /// The revision of the last event that has changed the view, apart from reports and
    /// suspensions.
    pub(crate) changed_at: u64,
    /// The last `reporter_suspect` event, which suspends clients. Only below feature level 8: from
    /// then on, the replicated state has the suspended clients.
    pub(crate) suspicion: Option<Arc<Event>>,
    /// The last view of the circuit, which streams share. `None` once the view may have changed.
    pub(crate) view: Option<Arc<View>>,
    /// Whether the circuit has rates in a window of calls, as of the last view.
    pub(crate) has_call_window: bool,
    /// Whether the circuit is adaptive, as of the last view.
    pub(crate) is_adaptive: bool,
    /// Whether the policy and the fleet let the circuit be calm, as of the last view.
    pub(crate) can_be_calm: bool,
    /// The circuit is not [calm](crate::calm) before this time.
    pub(crate) samples_until: Option<Instant>,
    /// How long the calls take. Only measured for an adaptive circuit.
    pub(crate) latency: Latency,
    /// Whether the circuit was closed, and had consecutive failures after its last event.
    pub(crate) has_run: bool,
    /// The epoch of the last event, if the circuit had no consecutive failures after it.
    without_run: Option<u32>,
}

/// What new events mean for the streams of a circuit.
#[derive(Default)]
pub(crate) struct News {
    /// Whether all streams need a new view at once.
    pub(crate) changes_view: bool,
    /// The sessions of the clients that were suspended, or whose suspension has begun another
    /// pause.
    pub(crate) suspended: HashSet<u128>,
    /// Whether the circuit of a large fleet has a run of failures.
    pub(crate) has_run: bool,
    /// Whether a call has failed, or the state has changed.
    pub(crate) has_trouble: bool,
}

impl Feed {
    /// Whether only sampled calls are reported at once.
    pub(crate) fn samples_calls(&self) -> bool {
        self.is_large || self.is_adaptive
    }

    /// Marks all streams of the circuit.
    pub(crate) fn mark(&mut self, streams: &mut HashMap<StreamId, Watcher>, when: Deliver) {
        self.mark_each(streams, |_, _| Some(when));
    }

    /// Marks the streams after a change of when clients report. A few streams get the view at once,
    /// and many with their heartbeats.
    pub(crate) fn mark_reporting(&mut self, streams: &mut HashMap<StreamId, Watcher>) {
        let is_few = self.streams.len() <= CHEAP_STREAMS;
        self.mark(
            streams,
            if is_few {
                Deliver::Now
            } else {
                Deliver::WithHeartbeat
            },
        );
    }

    /// Marks the streams after a change of what an adaptive circuit [admits](crate::admitted).
    /// `told`: what they were last told.
    ///
    /// Usually all streams wake. But if a stop only lets still fewer calls pass, many streams wait
    /// for their heartbeats: their views would delay those of the clients that have not learned of
    /// the stop yet. A client that gains or loses its exemption from the stop always wakes.
    pub(crate) fn mark_admitted(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        told: &Admitted,
        admitted: &Admitted,
    ) {
        let can_wait = self.streams.len() > CHEAP_STREAMS && admitted.only_thins_trickle(told);
        self.mark_each(streams, |_, watcher| {
            let stays = || told.exempts(&watcher.sessions) == admitted.exempts(&watcher.sessions);
            Some(match can_wait && stays() {
                true => Deliver::WithHeartbeat,
                false => Deliver::Now,
            })
        });
    }

    /// Marks the streams for which `when` returns a time.
    pub(crate) fn mark_each(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        when: impl Fn(StreamId, &Watcher) -> Option<Deliver>,
    ) {
        self.view = None;
        for (id, index) in &self.streams {
            if let Some(watcher) = streams.get_mut(id)
                && let Some(when) = when(*id, watcher)
            {
                watcher.mark(*index, when);
            }
        }
    }

    /// Marks the streams of suspended clients, and the streams whose client has no known session.
    /// In a large fleet, the latter can be thousands, so they wait for their heartbeat. A suspended
    /// client gets its view in the response to its report.
    pub(crate) fn mark_suspended(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        suspended: &HashSet<u128>,
    ) {
        let unknown = if self.is_large {
            Deliver::WithHeartbeat
        } else {
            Deliver::Now
        };
        self.mark_each(streams, |_, watcher| match watcher.sessions.as_slice() {
            [] => Some(unknown),
            sessions => sessions
                .iter()
                .any(|id| suspended.contains(id))
                .then_some(Deliver::Now),
        });
    }

    pub(crate) fn remove_stream(&mut self, id: StreamId) {
        self.streams.remove(&id);
        // Otherwise one stream could keep the memory of thousands that have ended.
        if self.streams.len() < self.streams.capacity() / 3 {
            self.streams.shrink_to_fit();
        }
    }

    /// Begins or ends sampling after a client has come or gone. `syncing`: the clients that report
    /// the circuit without watching it.
    pub(crate) fn update_size(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        syncing: impl Iterator<Item = ClientId>,
    ) {
        let watching = self.streams.keys().filter_map(|id| Some(streams.get(id)?.client));
        let is_large = self.streams.len() > MAX_SMALL_STREAMS || are_many(watching.chain(syncing));
        if std::mem::replace(&mut self.is_large, is_large) != is_large {
            self.mark(streams, Deliver::Now);
        }
    }

    /// Adds to `news` what an event means for the streams of the circuit. `has_fleet_rules`:
    /// whether the replicated state has the suspended clients.
    pub(crate) fn on_event(&mut self, event: &Event, epoch: u32, has_fleet_rules: bool, news: &mut News) {
        let had_run = self.without_run != Some(epoch);
        self.without_run = (event.failure_count == 0).then_some(epoch);
        self.has_run = event.failure_count > 0 && event.new_state == Some(StateName::Closed);
        news.has_trouble |= event.kind == EventKind::Failure || event.changes_state();
        if event.is_report() {
            news.changes_view |= !self.samples_calls() && (had_run || event.failure_count > 0);
            news.has_run = self.is_large && event.failure_count > 0;
            return;
        }
        match (event.kind, event.subkind) {
            (EventKind::ProbeGranted | EventKind::ProbeExpired, _) => return,
            (_, Some(EventSubkind::ShadowReporterSuspect)) => return,
            (_, Some(EventSubkind::ReporterSuspect)) if has_fleet_rules => {
                let details = event.details.iter();
                return news
                    .suspended
                    .extend(details.flat_map(|details| &details.suspects));
            }
            (_, Some(EventSubkind::ReporterSuspect)) => self.suspicion = Some(Arc::new(event.clone())),
            (_, Some(EventSubkind::ModeChanged)) => self.suspicion = None,
            _ => {}
        }
        self.changed_at = event.revision;
        news.changes_view = true;
    }
}

/// Whether `clients` has more distinct clients than a small fleet. A client can occur several
/// times.
pub(crate) fn are_many(mut clients: impl Iterator<Item = ClientId>) -> bool {
    let mut distinct = Vec::new();
    clients.any(|client| {
        if !distinct.contains(&client) {
            distinct.push(client);
        }
        distinct.len() > SMALL_FLEET
    })
}
