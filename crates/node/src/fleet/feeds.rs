//! Which streams watch which circuits, and which of their views may have changed.
//!
//! A stream has no queue, only a mark for each circuit. So a slow client skips views.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use brama_core::command::ReportItem;
use brama_core::event::{Event, EventKind, EventSubkind};
use brama_core::{CircuitName, Machine};
use brama_proto::v1;
use brama_proto::view::{Sampling, wanted_picks};
use brama_raft::Replica;

use super::SMALL_FLEET;
use super::sampling::{self, Rate};
use super::view::{self, Context, View, Wanted};

/// Events that are read at once. The state is locked while they are read.
const EVENT_PAGE: usize = 256;
/// Circuits that are examined for one message.
const VIEW_PAGE: usize = 16;
/// Streams share a view for this long. Its countdowns are off by as much.
const VIEW_LIFETIME: Duration = Duration::from_millis(10);

pub(super) type StreamId = u64;

/// All watched circuits and their streams.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    circuits: HashMap<CircuitName, Feed>,
    streams: HashMap<StreamId, Watcher>,
    /// The newest stream of each client.
    instances: HashMap<String, StreamId>,
    next_id: StreamId,
    /// The marks include the events up to this revision.
    position: u64,
    has_quorum: bool,
}

/// A watched circuit.
#[derive(Debug)]
struct Feed {
    /// With the index of the circuit in each stream.
    streams: HashMap<StreamId, usize>,
    context: Context,
    /// The last view and when it was built, until it may have changed.
    view: Option<(Arc<View>, Instant)>,
    /// The calls that are reported to this node.
    calls: Rate,
    /// The consecutive failures after the last event. `None`: there was no event yet.
    run: Option<u32>,
}

/// The part of a stream that events change.
#[derive(Debug)]
struct Watcher {
    /// A client has two streams while it replaces one.
    instance: String,
    circuits: Vec<Wanted>,
    /// Indexes of the circuits whose views may have changed.
    marked: BTreeSet<usize>,
    has_defaults: bool,
    /// What the client was told last.
    max_share: f64,
    wake: Arc<Notify>,
}

/// What a stream has to send.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) views: Vec<v1::CircuitView>,
    /// The revision that all views include. `None`: more follow, or there is no quorum.
    pub(super) complete_at: Option<u64>,
    pub(super) has_quorum: bool,
    pub(super) needs_defaults: bool,
}

/// When streams send a changed view.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deliver {
    Now,
    WithHeartbeat,
}

impl Feed {
    fn new() -> Self {
        Self {
            streams: HashMap::new(),
            context: Context {
                changed_at: Some(0),
                ..Context::default()
            },
            view: None,
            calls: Rate::new(Duration::from_millis(1500), Instant::now()),
            run: None,
        }
    }

    fn mark(&mut self, streams: &mut HashMap<StreamId, Watcher>, when: Deliver) {
        self.view = None;
        for (id, index) in &self.streams {
            let Some(watcher) = streams.get_mut(id) else {
                continue;
            };
            watcher.marked.insert(*index);
            if when == Deliver::Now {
                watcher.wake.notify_one();
            }
        }
    }

    /// Begins or ends sampling after a stream has come or gone.
    fn update_size(&mut self, streams: &mut HashMap<StreamId, Watcher>) {
        let instances = self
            .streams
            .keys()
            .filter_map(|id| Some(&streams.get(id)?.instance));
        let is_large = self.streams.len() > 3 * SMALL_FLEET
            || (self.streams.len() > SMALL_FLEET && instances.collect::<HashSet<_>>().len() > SMALL_FLEET);
        if is_large != self.context.sampling.is_some() {
            self.context.sampling = is_large.then_some(Sampling::ALL);
            self.mark(streams, Deliver::Now);
        }
    }

    /// Returns whether the event can change the view.
    fn on_event(&mut self, event: &Event) -> bool {
        let had_run = self.run.replace(event.failure_count) != Some(0);
        if event.is_report() {
            return self.context.sampling.is_none() && (had_run || event.failure_count > 0);
        }
        if matches!(event.kind, EventKind::ProbeGranted | EventKind::ProbeExpired) {
            return false;
        }
        match event.subkind {
            Some(EventSubkind::ReporterSuspect) => self.context.suspicion = Some(Arc::new(event.clone())),
            Some(EventSubkind::ModeChanged) => self.context.suspicion = None,
            _ => {}
        }
        self.context.changed_at = Some(event.revision);
        true
    }

    fn view(&mut self, replica: &Replica, wanted: &Wanted, now: Instant) -> Arc<View> {
        if let Some((view, built_at)) = &self.view
            && (wanted.has(view) || now < *built_at + VIEW_LIFETIME)
        {
            return view.clone();
        }
        let view = Arc::new(view::build(replica, &wanted.name, &self.context));
        self.view = (self.streams.len() > 1).then(|| (view.clone(), now));
        view
    }
}

impl Feeds {
    /// Adds a stream, with all its circuits marked. An empty `instance` equals no other.
    pub(super) fn add(
        &mut self,
        replica: &Replica,
        instance: &str,
        mut circuits: Vec<Wanted>,
        wake: Arc<Notify>,
    ) -> StreamId {
        self.read_events(replica);
        let id = self.next_id;
        self.next_id += 1;
        for wanted in &mut circuits {
            wanted.seen.get_or_insert(self.position);
        }
        let names: Vec<_> = circuits.iter().map(|wanted| wanted.name.clone()).collect();
        let instance = if instance.is_empty() {
            format!("stream {id}")
        } else {
            instance.to_owned()
        };
        self.instances.insert(instance.clone(), id);
        self.streams.insert(
            id,
            Watcher {
                instance,
                marked: (0..circuits.len()).collect(),
                has_defaults: circuits.iter().any(Wanted::has_any_view),
                circuits,
                max_share: 1.0,
                wake,
            },
        );
        for (index, name) in names.into_iter().enumerate() {
            let feed = self.circuits.entry(name).or_insert_with(Feed::new);
            feed.streams.insert(id, index);
            feed.update_size(&mut self.streams);
        }
        id
    }

    pub(super) fn remove(&mut self, id: StreamId) {
        let Some(watcher) = self.streams.remove(&id) else {
            return;
        };
        if self.instances.get(&watcher.instance) == Some(&id) {
            self.instances.remove(&watcher.instance);
        }
        for wanted in watcher.circuits {
            let Some(feed) = self.circuits.get_mut(&wanted.name) else {
                continue;
            };
            feed.streams.remove(&id);
            feed.update_size(&mut self.streams);
            if feed.streams.is_empty() {
                self.circuits.remove(&wanted.name);
            }
        }
    }

    /// Marks the circuits of new events.
    pub(super) fn read_events(&mut self, replica: &Replica) {
        let newest = replica.read(Machine::revision);
        let (mut changed, mut all) = (HashSet::new(), false);
        while self.position < newest && !self.streams.is_empty() {
            let page = replica.read(|machine| machine.events_after(self.position, EVENT_PAGE));
            // A snapshot or a large entry has replaced the events.
            let Some(page) = page.ok().filter(|page| !page.is_empty()) else {
                all = true;
                break;
            };
            for event in &page {
                self.position = event.revision;
                all |= event.changes_all_policies();
                if let Some(name) = &event.name
                    && self
                        .circuits
                        .get_mut(name)
                        .is_some_and(|feed| feed.on_event(event))
                {
                    changed.insert(name.clone());
                }
            }
        }
        self.position = self.position.max(newest);
        if all {
            for feed in self.circuits.values_mut() {
                (feed.view, feed.run) = (None, None);
            }
            for watcher in self.streams.values_mut() {
                (watcher.marked, watcher.has_defaults) = ((0..watcher.circuits.len()).collect(), false);
                watcher.wake.notify_one();
            }
        }
        for name in changed {
            if let Some(feed) = self.circuits.get_mut(&name) {
                feed.mark(&mut self.streams, Deliver::Now);
            }
        }
    }

    pub(super) fn set_quorum(&mut self, has_quorum: bool) {
        if std::mem::replace(&mut self.has_quorum, has_quorum) != has_quorum {
            self.streams
                .values()
                .for_each(|watcher| watcher.wake.notify_one());
        }
    }

    /// Takes the next marks of a stream. Without a quorum they stay.
    pub(super) fn take_changes(
        &mut self,
        id: StreamId,
        replica: &Replica,
        with_status: bool,
        now: Instant,
    ) -> Changes {
        let Some(watcher) = self.streams.get_mut(&id).filter(|_| self.has_quorum) else {
            return Changes::default();
        };
        let mut views = Vec::new();
        for index in std::iter::from_fn(|| watcher.marked.pop_first()).take(VIEW_PAGE) {
            let wanted = &mut watcher.circuits[index];
            if let Some(feed) = self.circuits.get_mut(&wanted.name) {
                views.extend(wanted.take(&feed.view(replica, wanted, now), with_status));
            }
        }
        Changes {
            views,
            complete_at: watcher.marked.is_empty().then_some(self.position),
            has_quorum: true,
            needs_defaults: with_status && !std::mem::replace(&mut watcher.has_defaults, true),
        }
    }

    pub(super) fn on_max_share(&mut self, id: StreamId, max_share: f64) {
        if let Some(watcher) = self.streams.get_mut(&id) {
            watcher.max_share = max_share;
        }
    }

    /// Adds a report to the rates, and returns the calls that it stands for. `max_share`: that of
    /// the response.
    pub(super) fn count_calls(
        &mut self,
        instance: &str,
        items: &mut [ReportItem],
        max_share: f64,
        now: Instant,
    ) -> f64 {
        let id = self.instances.get(instance).copied();
        let watcher = id.and_then(|id| self.streams.get(&id));
        let mut all = 0.0;
        for item in items {
            let mut calls = item.summary.sample().calls as f64;
            if let Some(feed) = self.circuits.get_mut(&item.name) {
                if let Some((watcher, index)) = watcher.zip(id.and_then(|id| feed.streams.get(&id)))
                    && let Some((share, factor)) = watcher.circuits[*index].picks
                {
                    calls = sampling::estimated_calls(item, share.min(watcher.max_share), factor);
                    // Sending the new share costs less than the reports until the next heartbeat.
                    if feed
                        .context
                        .sampling
                        .is_some_and(|sampling| 2.0 * sampling.share < share)
                    {
                        watcher.wake.notify_one();
                    }
                }
                feed.calls.add(calls, now);
                sampling::extend_certain_run(item, feed.run.unwrap_or(0));
            }
            all += calls;
        }
        if let Some(id) = id {
            self.on_max_share(id, max_share);
        }
        all
    }

    /// Adapts the shares to the rates of calls, and frees the views.
    ///
    /// `is_stalled`: clients wait for answers, and report fewer calls than they make. Higher shares
    /// would flood this node when it recovers.
    pub(super) fn tick(&mut self, now: Instant, is_stalled: bool) {
        let sampled = self
            .circuits
            .values()
            .filter(|feed| feed.context.sampling.is_some());
        let wanted = sampled.map(|feed| feed.calls.at(now).min(wanted_picks(feed.streams.len())));
        let limit = sampling::fair_limit(wanted.collect());
        for feed in self.circuits.values_mut() {
            feed.view = None;
            let picks = wanted_picks(feed.streams.len()).min(limit);
            if let Some(sampling) = feed
                .context
                .sampling
                .filter(|sampling| is_stalled && sampling.share < 1.0)
            {
                feed.calls
                    .add((picks / sampling.share - feed.calls.at(now)).max(0.0), now);
            }
            if feed
                .context
                .sampling
                .as_mut()
                .is_some_and(|sampling| sampling.update(feed.calls.at(now), picks))
            {
                feed.mark(&mut self.streams, Deliver::WithHeartbeat);
            }
        }
    }

    pub(super) fn is_large(&self, name: &CircuitName) -> bool {
        self.circuits
            .get(name)
            .is_some_and(|feed| feed.context.sampling.is_some())
    }

    /// A client without a stream always picks: nobody can ask it for its next success.
    pub(super) fn context_without_stream(&self, name: &CircuitName) -> Context {
        let context = self
            .circuits
            .get(name)
            .map(|feed| feed.context.clone())
            .unwrap_or_default();
        Context {
            sampling: context.sampling.or(Some(Sampling::ALL)),
            changed_at: None,
            ..context
        }
    }
}
