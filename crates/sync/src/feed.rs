//! Decides which clients of one circuit need a new view after an event, and how soon.
//!
//! A *feed* is one circuit with the streams that watch it on this node. It sends nothing, but
//! *marks* the streams whose views may have changed. [`Deliver`] says whether a stream then
//! *wakes*, or waits for its next heartbeat.
//!
//! During a run of failures, the clients of a [small fleet](SMALL_FLEET) must report their next
//! success at once, because it ends the run. So they get a view when a run begins or ends. The
//! clients of a large fleet need no such view, because they always report their samples at once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tokio::time::Instant;

use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind};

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
    /// The streams that watch the circuit. The value is the position of this circuit in the
    /// stream's list of circuits.
    pub(crate) streams: HashMap<StreamId, usize>,
    /// Whether the circuit has a large fleet, so that only some of its calls are sampled.
    pub(crate) is_large: bool,
    /// The revision of the last event that has changed the view of all clients. Events for reported
    /// outcomes do not count here, nor do suspensions from feature level 8 on.
    pub(crate) changed_at: u64,
    /// See [`Context::suspicion`](crate::view::Context::suspicion).
    pub(crate) suspicion: Option<Arc<Event>>,
    /// The last view that was built, which other streams can reuse. `None`: there is none, or it
    /// may be outdated.
    pub(crate) view: Option<Arc<View>>,
    /// Whether the policy computes a rate from the last N calls, as of the last view.
    pub(crate) has_call_window: bool,
    /// Whether the circuit is adaptive, as of the last view.
    pub(crate) is_adaptive: bool,
    /// Whether clients must judge streamed calls by their ends, as of the last view.
    pub(crate) streams_break: bool,
    /// Whether the circuit can have reduced sampling, judging by its policy as of the last view.
    pub(crate) can_reduce_sampling: bool,
    /// The circuit cannot have reduced sampling before this time.
    pub(crate) samples_until: Option<Instant>,
    /// How long the calls take. Only measured for an adaptive circuit.
    pub(crate) latency: Latency,
    /// Whether the circuit was closed and had a run after its last event.
    pub(crate) has_run: bool,
    /// Set if the circuit had no run after its last event. The value is the epoch of that event. In
    /// a later epoch, the node may have missed events, and so assumes that there was a run.
    without_run: Option<u32>,
}

/// What new events mean for the streams of a circuit.
#[derive(Default)]
pub(crate) struct News {
    /// Whether all streams need a new view at once.
    pub(crate) changes_view: bool,
    /// The sessions of the clients that were just suspended, or whose suspension was extended.
    pub(crate) suspended: HashSet<u128>,
    /// The length of the run of failures, if the circuit has a large fleet.
    pub(crate) run: u32,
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

    /// Marks all streams because clients must report more or less often. Up to [`CHEAP_STREAMS`]
    /// streams get the view at once. If there are more, they get it with their heartbeats.
    pub(crate) fn mark_reporting(&mut self, streams: &mut HashMap<StreamId, Watcher>) {
        self.mark(streams, Deliver::now_if(self.streams.len() <= CHEAP_STREAMS));
    }

    /// Marks the streams because an adaptive circuit [admits](crate::admitted) more or fewer calls.
    /// `told` is what the streams were last told, and `admitted` is what applies now.
    ///
    /// All streams wake, unless there are many and the change only reduces probe traffic. Those
    /// views would delay the ones for clients that have not learned of the stop yet. A stream
    /// always wakes if its client gains or loses an exemption.
    pub(crate) fn mark_admitted(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        told: &Admitted,
        admitted: &Admitted,
    ) {
        let can_wait = self.streams.len() > CHEAP_STREAMS && admitted.only_reduces_probe_traffic(told);
        self.mark_each(streams, |_, watcher| {
            let stays = || told.exempts(&watcher.sessions) == admitted.exempts(&watcher.sessions);
            Some(Deliver::now_if(!(can_wait && stays())))
        });
    }

    /// Marks each stream as `when` says, and leaves it alone if `when` returns `None`.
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

    /// Marks the streams of the clients whose sessions are in `suspended`, and wakes them.
    ///
    /// A stream whose session the node does not know may belong to such a client, so it is marked
    /// too. A large fleet can have thousands of these streams, so there they wait for their
    /// heartbeats. A suspended client also learns of its suspension from the response to its
    /// report.
    pub(crate) fn mark_suspended(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        suspended: &HashSet<u128>,
    ) {
        let unknown = Deliver::now_if(!self.is_large);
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

    /// Checks whether the fleet is large, after a client has come or gone. If that has changed, all
    /// streams wake, because their clients must begin or end sampling. `syncing` has the clients
    /// that report the circuit without watching it.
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

    /// Adds to `news` what an event means for the streams of the circuit. `has_fleet_rules` is true
    /// from feature level 8 on, where the replicated state lists the suspended clients.
    pub(crate) fn on_event(&mut self, event: &Event, epoch: u32, has_fleet_rules: bool, news: &mut News) {
        // `failure_count` is the length of the run after the event.
        let had_run = self.without_run != Some(epoch);
        self.without_run = (event.failure_count == 0).then_some(epoch);
        self.has_run = event.failure_count > 0 && event.new_state == Some(StateName::Closed);
        news.has_trouble |= event.kind == EventKind::Failure || event.changes_state();
        // The event only counts calls. Clients that do not sample need a view if there is a run or
        // was one, because the view says whether to report the next success at once.
        if event.is_report() {
            news.changes_view |= !self.samples_calls() && (had_run || event.failure_count > 0);
            news.run = if self.is_large { event.failure_count } else { 0 };
            return;
        }
        match event.kind {
            // A probe that begins or expires changes no view.
            EventKind::ProbeGranted | EventKind::ProbeExpired => return,
            // `ReporterSuspect` suspends the clients in `suspects`. Its *shadow* form only records
            // that they would be suspended, if an operator's mode did not overrule the policy.
            EventKind::ShadowReporterSuspect => return,
            EventKind::ReporterSuspect if has_fleet_rules => {
                let details = event.details.iter();
                return news
                    .suspended
                    .extend(details.flat_map(|details| &details.suspects));
            }
            EventKind::ReporterSuspect => self.suspicion = Some(Arc::new(event.clone())),
            // A new mode, such as `forced_open`, ends the suspensions.
            EventKind::ModeChanged => self.suspicion = None,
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
