//! Which streams watch which circuits, and which of their views may have changed.
//!
//! A stream has no queue, only a mark for each circuit. So a slow client skips views.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use brama_core::CircuitName;
use brama_core::command::ReportBatch;
use brama_core::event::{Event, EventKind, EventSubkind};
use brama_proto::v1;
use brama_proto::view::{RAISE_SHARE_AFTER_MS, Sampling, wanted_picks};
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
/// A report concerns at most this number of streams with its `instance`. Each has 1,000 circuits.
const MAX_STREAMS_OF_CLIENT: usize = 32;

pub(super) type StreamId = u64;

/// All watched circuits and their streams.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    circuits: HashMap<CircuitName, Feed>,
    streams: HashMap<StreamId, Watcher>,
    /// The streams of each client, the newest at the end.
    instances: HashMap<String, Vec<StreamId>>,
    /// The circuits of large fleets that wait for a picked success before they open.
    waiting: HashSet<CircuitName>,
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
    /// The streams whose views have a suspension. It ends without an event.
    suspended: HashSet<StreamId>,
}

/// What new events mean for the streams of a circuit.
#[derive(Default)]
struct News {
    changes_view: bool,
    /// The sessions that have begun a pause.
    stopped: HashSet<u128>,
    /// Whether the circuit of a large fleet has a run of failures.
    has_run: bool,
}

/// The part of a stream that events change.
#[derive(Debug)]
struct Watcher {
    /// A client has two streams while it replaces one.
    instance: String,
    /// The last sessions of the client, as far as this node knows them. The newest is at the end.
    sessions: Vec<u128>,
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

impl Watcher {
    fn mark(&mut self, index: usize, when: Deliver) {
        self.marked.insert(index);
        if when == Deliver::Now {
            self.wake.notify_one();
        }
    }

    /// Keeps the current and the previous session: a client obeys the suspensions of both.
    fn on_session(&mut self, session: u128) {
        if !self.sessions.contains(&session) {
            self.sessions.drain(..self.sessions.len().saturating_sub(1));
            self.sessions.push(session);
        }
    }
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
            suspended: HashSet::new(),
        }
    }

    fn mark(&mut self, streams: &mut HashMap<StreamId, Watcher>, when: Deliver) {
        self.mark_each(streams, |_| Some(when));
    }

    /// Marks the streams for which `when` returns a time.
    fn mark_each(
        &mut self,
        streams: &mut HashMap<StreamId, Watcher>,
        when: impl Fn(&Watcher) -> Option<Deliver>,
    ) {
        self.view = None;
        for (id, index) in &self.streams {
            if let Some(watcher) = streams.get_mut(id)
                && let Some(when) = when(watcher)
            {
                watcher.mark(*index, when);
            }
        }
    }

    /// Marks the streams of stopped clients, and those that can belong to one. In a large fleet,
    /// the latter can be thousands, and a stopped client has its view from its report.
    fn mark_stopped(&mut self, streams: &mut HashMap<StreamId, Watcher>, stopped: &HashSet<u128>) {
        let unknown = self
            .context
            .sampling
            .map_or(Deliver::Now, |_| Deliver::WithHeartbeat);
        self.mark_each(streams, |watcher| match watcher.sessions.as_slice() {
            [] => Some(unknown),
            sessions => sessions
                .iter()
                .any(|id| stopped.contains(id))
                .then_some(Deliver::Now),
        });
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

    /// `has_fleet_rules`: whether the replicated state has the stopped clients.
    fn on_event(&mut self, event: &Event, has_fleet_rules: bool, news: &mut News) {
        let had_run = self.run.replace(event.failure_count) != Some(0);
        if event.is_report() {
            let is_large = self.context.sampling.is_some();
            news.changes_view |= !is_large && (had_run || event.failure_count > 0);
            news.has_run = is_large && event.failure_count > 0;
            return;
        }
        match (event.kind, event.subkind) {
            (EventKind::ProbeGranted | EventKind::ProbeExpired, _) => return,
            (_, Some(EventSubkind::ShadowReporterSuspect)) => return,
            (_, Some(EventSubkind::ReporterSuspect)) if has_fleet_rules => {
                let details = event.details.iter();
                return news.stopped.extend(details.flat_map(|details| &details.suspects));
            }
            (_, Some(EventSubkind::ReporterSuspect)) => {
                self.context.suspicion = Some(Arc::new(event.clone()))
            }
            (_, Some(EventSubkind::ModeChanged)) => self.context.suspicion = None,
            _ => {}
        }
        self.context.changed_at = Some(event.revision);
        news.changes_view = true;
    }

    fn view(&mut self, replica: &Replica, wanted: &Wanted, now: Instant) -> Arc<View> {
        if let Some((view, built_at)) = &self.view
            && ((wanted.has(view) && !view.has_stopped_clients) || now < *built_at + VIEW_LIFETIME)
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
        sessions: Vec<u128>,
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
        self.instances.entry(instance.clone()).or_default().push(id);
        self.streams.insert(
            id,
            Watcher {
                instance,
                sessions,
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
        if let Some(ids) = self.instances.get_mut(&watcher.instance) {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                self.instances.remove(&watcher.instance);
            }
        }
        for wanted in watcher.circuits {
            let Some(feed) = self.circuits.get_mut(&wanted.name) else {
                continue;
            };
            feed.streams.remove(&id);
            feed.suspended.remove(&id);
            feed.update_size(&mut self.streams);
            if feed.streams.is_empty() {
                self.circuits.remove(&wanted.name);
            }
        }
    }

    /// Marks the circuits of new events.
    pub(super) fn read_events(&mut self, replica: &Replica) {
        let (newest, level) = replica.read(|machine| (machine.revision(), machine.feature_level()));
        let (mut changed, mut all) = (HashMap::<_, News>::new(), false);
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
                    && let Some(feed) = self.circuits.get_mut(name)
                {
                    feed.on_event(
                        event,
                        level.has_fleet_rules(),
                        changed.entry(name.clone()).or_default(),
                    );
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
        for (name, news) in changed {
            let Some(feed) = self.circuits.get_mut(&name) else {
                continue;
            };
            if news.changes_view {
                feed.mark(&mut self.streams, Deliver::Now);
            } else if !news.stopped.is_empty() {
                feed.mark_stopped(&mut self.streams, &news.stopped);
            }
            if news.has_run && replica.read(|machine| machine.waits_since(&name)).is_some() {
                self.waiting.insert(name);
            }
        }
    }

    /// Whether [`Feeds::check_waiting`] has work.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Raises the shares of the circuits that have waited for a picked success for too long, and
    /// lowers them afterwards.
    pub(super) fn check_waiting(&mut self, replica: &Replica) {
        let now = replica.now();
        self.waiting.retain(|name| {
            let Some(feed) = self.circuits.get_mut(name) else {
                return false;
            };
            let since = replica.read(|machine| machine.waits_since(name));
            let raises = since.is_some_and(|since| since.ms_until(now) >= RAISE_SHARE_AFTER_MS);
            if std::mem::replace(&mut feed.context.is_share_raised, raises) != raises {
                feed.mark(&mut self.streams, Deliver::Now);
            }
            since.is_some()
        });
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
                let view = feed.view(replica, wanted, now);
                views.extend(wanted.take(&view, replica, &watcher.sessions, with_status));
                if wanted.has_suspension {
                    feed.suspended.insert(id);
                } else {
                    feed.suspended.remove(&id);
                }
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
        batch: &ReportBatch,
        max_share: f64,
        now: Instant,
    ) -> f64 {
        let ids = self.instances.get(instance).map_or(&[][..], Vec::as_slice);
        let ids = &ids[ids.len().saturating_sub(MAX_STREAMS_OF_CLIENT)..];
        let mut all = 0.0;
        for item in &batch.items {
            let mut calls = item.summary.sample().calls as f64;
            if let Some(feed) = self.circuits.get_mut(&item.name) {
                let watched = |id| self.streams.get(id).zip(feed.streams.get(id));
                if let Some((watcher, index)) = ids.iter().rev().find_map(watched)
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
            }
            all += calls;
        }
        for id in ids {
            if let Some(watcher) = self.streams.get_mut(id) {
                watcher.max_share = max_share;
                batch.session.inspect(|session| watcher.on_session(session.id));
            }
        }
        all
    }

    /// Adapts the shares to the rates of calls, looks for suspensions that have ended, and frees
    /// the views.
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
            for id in &feed.suspended {
                if let Some((watcher, index)) = self.streams.get_mut(id).zip(feed.streams.get(id)) {
                    watcher.mark(*index, Deliver::WithHeartbeat);
                }
            }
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
