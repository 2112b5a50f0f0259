//! Keeps track of which clients watch which circuits, and tells them of changes.
//!
//! A node can have 5,000 streams with 200 circuits each. They must learn of an opening within
//! milliseconds, and a slow client must not make the node queue views. So [`Feeds::read_events`]
//! only lets each [`Feed`] mark its streams, and [`Feeds::take_changes`] builds the current views
//! when a stream can send.
//!
//! Each report needs the lock of [`Feeds`], so nothing here visits all circuits of all streams.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use prost::Message as _;
use tokio::time::Instant;

use brama_core::command::ReportBatch;
use brama_core::machine::CircuitHealth;
use brama_core::{CircuitName, Summary};
use brama_proto::v1;
use brama_proto::view::{RAISE_SHARE_AFTER_MS, calls_per_pick};

use crate::admitted::Admitted;
use crate::clients::{ClientCounts, ClientId, Clients};
use crate::feed::{self, Feed, News};
use crate::memory::{MemoryFull, MemoryLimit, Reservation};
use crate::reduced_sampling::{self, ReducedSampling};
use crate::shares::{Reported, Shares};
use crate::view::{self, Context, Known, View, Wanted};
use crate::watcher::{Deliver, Marks, Watched, Watcher};
use crate::{LocalState, call_window, pace, sampling, spread};

/// The most events that are read at once. The state is locked while they are read.
const EVENT_PAGE: usize = 256;
/// The most circuits that are examined for one message.
const VIEW_PAGE: usize = 16;
/// A message gets no further view once it has this many bytes. Large messages would cost memory,
/// because a stream keeps the buffers of its largest message.
const VIEW_PAGE_BYTES: usize = 3 * 1024;
/// How long other streams reuse a built view. A view states remaining times, such as that until the
/// next probe. In a reused view, these are too long by up to this duration.
const VIEW_LIFETIME: Duration = Duration::from_millis(10);
/// The most views that are kept for reuse between two calls of [`Feeds::tick`].
const MAX_SHARED_VIEWS: usize = 1024;
/// After a change of all policies, each step wakes streams with about this many circuits together.
const REFRESH_PAGE: usize = 2000;
/// The shortest time for which a circuit counts as [strained](crate::call_window).
const STRAIN_TIME: Duration = Duration::from_secs(2);
/// How often the circuits that shed calls are read again, and their streams marked. That forgets
/// those that have recovered, and lets the heartbeats carry what has changed without an event.
const SHEDDING_REFRESH: Duration = Duration::from_secs(2);
/// The period in which the circuits that a client reports are counted.
const REPORTED_PERIOD: Duration = pace::MAX_CIRCUITS_INTERVAL.saturating_mul(2);
/// The memory of one circuit of a stream, in bytes: its entries in the stream, in its feed, and in
/// the node's list of clients for operators.
const WATCHED_BYTES: usize = 100;
/// The memory of a feed without the text of its name, in bytes.
const FEED_BYTES: usize = 400;
/// Up to this many streams, a circuit's clients are *prompt*: after the loss of a node, they
/// quickly finish reporting their old calls to other nodes. With more streams, old successes arrive
/// for long enough to hide a new outage. [`Feeds::count_calls`] then removes them from the samples.
const PROMPT_STREAMS: usize = 1000;

pub(crate) type StreamId = u64;
pub(crate) type FeedMap = HashMap<Arc<CircuitName>, Feed>;

/// All watched circuits and their streams.
#[derive(Debug)]
pub(crate) struct Feeds {
    circuits: FeedMap,
    streams: HashMap<StreamId, Watcher>,
    /// The number of circuits of all `streams` together.
    watched: usize,
    /// The clients of this node, and the streams of each.
    clients: Clients,
    /// The calls a second, the share and the syncing clients of each circuit.
    shares: Shares,
    reduced: ReducedSampling,
    /// The memory that is reserved for `circuits`, and for the circuits of `streams`.
    memory: Reservation,
    /// The *waiting* circuits of large fleets. Such a circuit has met a rule for opening, and waits
    /// up to 450 ms for other clients' outcomes. A sampled success would keep it closed. The value
    /// says whether its share is raised, so that a success is sampled sooner.
    waiting: HashMap<CircuitName, bool>,
    /// The strained circuits, and when to check again whether they still are.
    strained: HashMap<CircuitName, Instant>,
    /// The circuits that shed calls, with what their streams were told.
    shedding: HashMap<CircuitName, Admitted>,
    /// When the next [`SHEDDING_REFRESH`] is due.
    renews_at: Instant,
    /// When the next [`REPORTED_PERIOD`] begins.
    recounts_at: Instant,
    /// The views that have a suspension. Each entry is a stream and the position of the circuit in
    /// it. The end of a suspension has no event, so each tick marks these views again.
    suspended: HashSet<(StreamId, usize)>,
    /// The circuits whose feeds keep a view for reuse. Each tick drops these views.
    with_view: HashSet<Arc<CircuitName>>,
    /// The *epoch* counts the changes that concern all circuits, such as a new default policy. Each
    /// stream remembers the epoch that it has seen. If that differs, the stream marks all its
    /// circuits.
    epoch: u32,
    /// The streams that the node must still wake because the epoch has changed.
    unrefreshed: Vec<StreamId>,
    next_id: StreamId,
    /// The revision of the last event that was read.
    position: u64,
    /// The position of the first *observation* that was not read yet. An observation is a note of
    /// the state machine about an applied report or decision, even if that has no event.
    observed: u64,
    /// Whether this node is in contact with a majority of the cluster.
    has_quorum: bool,
    /// See [`Feeds::take_trouble`].
    has_trouble: bool,
}

/// What a stream has to send.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) views: Vec<v1::CircuitView>,
    /// With these views, the client is up to date until this revision. `None`: more views follow,
    /// or the node has no quorum.
    pub(crate) complete_at: Option<u64>,
    pub(crate) has_quorum: bool,
    /// Whether the message must have the default policy of the cluster.
    pub(crate) needs_defaults: bool,
}

fn feed_bytes(name: &CircuitName) -> usize {
    FEED_BYTES + name.scope.as_ref().map_or(0, |scope| scope.len()) + name.identifier.len()
}

impl Feeds {
    pub(crate) fn new(memory: &MemoryLimit, now: Instant) -> Self {
        Self {
            circuits: HashMap::new(),
            streams: HashMap::new(),
            watched: 0,
            clients: Clients::default(),
            shares: Shares::new(),
            reduced: ReducedSampling::default(),
            memory: memory.nothing(),
            waiting: HashMap::new(),
            strained: HashMap::new(),
            shedding: HashMap::new(),
            renews_at: now,
            recounts_at: now,
            suspended: HashSet::new(),
            with_view: HashSet::new(),
            epoch: 0,
            unrefreshed: Vec::new(),
            next_id: 0,
            position: 0,
            observed: 0,
            has_quorum: false,
            has_trouble: false,
        }
    }

    /// Adds a stream, with all its circuits marked: see [`crate::FleetLogic::open_stream`]. After
    /// an error, nothing is added.
    pub(crate) fn add(
        &mut self,
        replica: &impl LocalState,
        client: ClientId,
        sessions: Vec<u128>,
        mut wanted: Vec<Wanted>,
        wake: Waker,
        now: Instant,
    ) -> Result<(StreamId, Vec<Arc<CircuitName>>), MemoryFull> {
        // A feed stores one position for each stream, so a stream must not list a circuit twice.
        let mut distinct = HashSet::with_capacity(wanted.len());
        wanted.retain(|wanted| distinct.insert(wanted.name.clone()));
        let unwatched = wanted
            .iter()
            .filter(|wanted| !self.circuits.contains_key(&wanted.name));
        let new_feeds: usize = unwatched.map(|wanted| feed_bytes(&wanted.name)).sum();
        self.memory.grow(wanted.len() * WATCHED_BYTES + new_feeds)?;

        self.read_events(replica, now);
        let id = self.next_id;
        self.next_id += 1;
        let watch = |wanted: &Wanted| Watched {
            name: match self.circuits.get_key_value(&wanted.name) {
                Some((shared, _)) => shared.clone(),
                None => Arc::new(wanted.name.clone()),
            },
            // From this revision on, the client is told if the circuit is unregistered.
            known: wanted.known.or_seen_at(self.position),
        };
        let circuits: Box<[_]> = wanted.iter().map(watch).collect();
        let names: Vec<_> = circuits.iter().map(|watched| watched.name.clone()).collect();
        self.watched += circuits.len();
        if !circuits.is_empty() {
            self.clients.add_stream(client, id, now);
        }
        self.streams.insert(
            id,
            Watcher {
                client,
                sessions,
                marks: Marks::all(circuits.len()),
                reported: (Marks::none(circuits.len()), 0),
                epoch: self.epoch,
                has_defaults: wanted.iter().any(|wanted| wanted.has_any_view),
                circuits,
                max_share: 1.0,
                wake,
            },
        );
        for (index, name) in names.iter().enumerate() {
            let feed = self.circuits.entry(name.clone()).or_default();
            feed.streams.insert(id, index);
            if !feed.is_large {
                // The new stream can make the fleet large. Clients without a stream count too.
                feed.update_size(&mut self.streams, self.shares.syncing(name));
            }
        }
        Ok((id, names))
    }

    pub(crate) fn remove(&mut self, id: StreamId) {
        let Some(watcher) = self.streams.remove(&id) else {
            return;
        };
        self.clients.remove_stream(watcher.client, id);
        self.watched -= watcher.circuits.len();
        let mut freed = watcher.circuits.len() * WATCHED_BYTES;
        for Watched { name, .. } in &watcher.circuits {
            let Some(feed) = self.circuits.get_mut(name) else {
                continue;
            };
            feed.remove_stream(id);
            if feed.streams.is_empty() {
                self.circuits.remove(name);
                freed += feed_bytes(name);
            } else if feed.is_large {
                feed.update_size(&mut self.streams, self.shares.syncing(name));
            }
        }
        self.memory.shrink(freed);
    }

    pub(crate) fn counts(&self) -> ClientCounts {
        self.clients.counts(self.streams.len(), self.watched)
    }

    /// The cap on all shares during a [flood](crate::shares).
    pub(crate) fn flood_share(&self) -> f64 {
        self.shares.flood_share
    }

    /// The [spread of the cluster](spread::of_cluster), as of the last tick.
    pub(crate) fn spread(&self) -> f64 {
        self.shares.spread
    }

    /// Whether any circuit has reduced sampling and is not adaptive.
    pub(crate) fn has_reduced_sampling(&self) -> bool {
        self.reduced.has_plain()
    }

    /// Whether all circuits of a batch have reduced sampling.
    pub(crate) fn is_reduced(&self, batch: &ReportBatch) -> bool {
        batch.items.iter().all(|item| self.reduced.has(&item.name))
    }

    /// Reads the events and observations since the last call, and marks the streams whose views
    /// they may have changed.
    pub(crate) fn read_events(&mut self, replica: &impl LocalState, now: Instant) {
        let (newest, level) = replica.read(|machine| (machine.revision(), machine.feature_level()));
        let mut changed = HashMap::<_, News>::new();
        let (mut has_new_policies, mut has_lost_events) = (false, false);
        while self.position < newest && !self.streams.is_empty() {
            let page = replica.read(|machine| machine.events_after(self.position, EVENT_PAGE));
            // The next events are no longer stored. The node has installed a snapshot, or one log
            // entry has caused more events than the state keeps.
            let Some(page) = page.ok().filter(|page| !page.is_empty()) else {
                has_lost_events = true;
                break;
            };
            for event in &page {
                self.position = event.revision;
                has_new_policies |= event.changes_all_policies();
                if let Some(name) = &event.name
                    && let Some(feed) = self.circuits.get_mut(name)
                {
                    let news = changed.entry(name.clone()).or_default();
                    feed.on_event(event, self.epoch, level.has_fleet_rules(), news);
                }
            }
        }
        self.position = self.position.max(newest);
        // Most decisions about how many calls a circuit admits have no event, only an observation.
        replica.read(|machine| {
            let observations = machine.observations();
            let new = observations.since(std::mem::replace(&mut self.observed, observations.end()));
            // An observation without calls comes from a decision, and not from a report.
            let decided = new.filter(|seen| seen.is_shedding && seen.calls.is_none());
            for name in decided.filter_map(|seen| machine.circuit_name(seen.circuit)) {
                changed.entry(name.clone()).or_default();
            }
        });
        if has_new_policies || has_lost_events {
            self.epoch = self.epoch.wrapping_add(1);
            (self.has_trouble, self.reduced) = (true, ReducedSampling::default());
            self.forget_views();
            self.unrefreshed = self.streams.keys().copied().collect();
            // An event that the node has missed can be an opening, so then all streams wake at
            // once.
            self.refresh(if has_lost_events { usize::MAX } else { REFRESH_PAGE });
        }
        for (name, news) in changed {
            let Some(feed) = self.circuits.get_mut(&name) else {
                continue;
            };
            let told = self.shedding.get(&name).cloned().unwrap_or(Admitted::ALL);
            let admitted = if feed.is_adaptive {
                Admitted::read(replica, &name)
            } else {
                told.clone()
            };
            if admitted != told {
                match admitted == Admitted::ALL {
                    true => self.shedding.remove(&name),
                    false => self.shedding.insert(name.clone(), admitted.clone()),
                };
            }
            // In a large cluster, the stray failures of all nodes would end most aligned delays.
            let stray_failures = u32::from(self.shares.spread > 1.0);
            self.has_trouble |= news.changes_view
                || news.run > stray_failures
                || admitted != told
                || !news.suspended.is_empty();
            // A failure or a new state restores full sampling. Some streams learn that first and
            // the others a moment later, unless all need a new view anyway. `reduced.end` drops
            // that delay.
            if news.has_trouble {
                self.reduced.on_trouble(&name, feed, &mut self.streams, now);
            }
            if news.changes_view || admitted != told {
                self.reduced.end(&name);
                match news.changes_view {
                    true => feed.mark(&mut self.streams, Deliver::Now),
                    false => feed.mark_admitted(&mut self.streams, &told, &admitted),
                }
            }
            if !news.suspended.is_empty() {
                feed.mark_suspended(&mut self.streams, &news.suspended);
            }
            let streams_break =
                replica.read(|machine| machine.health(&name).is_some_and(|health| health.streams_break()));
            if std::mem::replace(&mut feed.streams_break, streams_break) != streams_break {
                feed.mark_reporting(&mut self.streams);
            }
            if feed.has_call_window
                && !self.strained.contains_key(&name)
                && replica.read(|machine| call_window::is_strained(machine, &name))
            {
                self.strain(&name, now);
            }
            if news.run > 0 && replica.read(|machine| machine.waits_since(&name)).is_some() {
                self.waiting.entry(name).or_default();
            }
        }
    }

    /// Whether events since the last call have a failure, or change what a client must do. A
    /// decision may then need the delayed reports: see [`crate::Group::flush_early`].
    pub(crate) fn take_trouble(&mut self) -> bool {
        std::mem::take(&mut self.has_trouble)
    }

    /// Whether a batch is [*quiet*](crate::group): its circuits have large fleets, no consecutive
    /// failures and no slow call. Its client must also have nothing to report at once but samples,
    /// because it sends one batch at a time, and a delayed one would hold up such a report.
    pub(crate) fn is_quiet(&self, instance: &str, batch: &ReportBatch) -> bool {
        let ids = ClientId::of_report(instance, batch).map_or(&[][..], |id| self.clients.streams_of(id));
        let watched = ids.iter().filter_map(|id| self.streams.get(id));
        let mut watched = watched.flat_map(|watcher| &watcher.circuits);
        let has_no_run = |name| {
            let feed = self.circuits.get(name);
            feed.is_some_and(|feed| feed.is_large && !feed.has_run)
        };
        !ids.is_empty()
            && (batch.items.iter()).all(|item| item.summary.slow == 0 && has_no_run(&item.name))
            && watched.all(|watched| watched.known.only_samples)
    }

    /// Wakes streams that have not seen the last epoch, until the woken streams have `circuits`
    /// circuits together. If all streams were woken at once, reports would wait behind them.
    fn refresh(&mut self, mut circuits: usize) {
        while circuits > 0
            && let Some(id) = self.unrefreshed.pop()
        {
            if let Some(watcher) = self
                .streams
                .get(&id)
                .filter(|watcher| watcher.epoch != self.epoch)
            {
                circuits = circuits.saturating_sub(watcher.circuits.len().max(VIEW_PAGE));
                watcher.wake.wake_by_ref();
            }
        }
    }

    /// Counts a circuit as strained for [`STRAIN_TIME`], and asks its clients for frequent reports.
    fn strain(&mut self, name: &CircuitName, now: Instant) {
        if let Some(feed) = self.circuits.get_mut(name) {
            self.strained.insert(name.clone(), now + STRAIN_TIME);
            feed.mark_reporting(&mut self.streams);
        }
    }

    /// Drops the views that feeds keep for reuse.
    fn forget_views(&mut self) {
        for name in self.with_view.drain() {
            if let Some(feed) = self.circuits.get_mut(&name) {
                feed.view = None;
            }
        }
    }

    /// Whether [`Feeds::fast_tick`] has work.
    pub(crate) fn needs_fast_tick(&self) -> bool {
        !self.waiting.is_empty() || !self.unrefreshed.is_empty() || self.reduced.needs_fast_tick()
    }

    /// Wakes the next streams after a change of all policies or the end of reduced sampling, and
    /// raises or lowers the shares of waiting circuits.
    pub(crate) fn fast_tick(&mut self, replica: &impl LocalState) {
        self.refresh(REFRESH_PAGE);
        self.reduced.fast_tick(&mut self.circuits, &mut self.streams);
        self.waiting.retain(|name, is_raised| {
            let Some(feed) = self.circuits.get_mut(name) else {
                return false;
            };
            let raises = raises_share(replica, name);
            if std::mem::replace(is_raised, raises == Some(true)) != *is_raised {
                feed.mark(&mut self.streams, Deliver::Now);
            }
            raises.is_some()
        });
    }

    /// Sets whether this node has a quorum, and tells all streams of a change at once.
    pub(crate) fn set_quorum(&mut self, has_quorum: bool) {
        if std::mem::replace(&mut self.has_quorum, has_quorum) != has_quorum {
            self.streams
                .values()
                .for_each(|watcher| watcher.wake.wake_by_ref());
        }
    }

    /// Takes the next marks of a stream, and returns their views. Without a quorum, the marks stay.
    pub(crate) fn take_changes(
        &mut self,
        id: StreamId,
        replica: &impl LocalState,
        with_status: bool,
        now: Instant,
    ) -> Changes {
        let Some(watcher) = self.streams.get_mut(&id).filter(|_| self.has_quorum) else {
            return Changes::default();
        };
        if std::mem::replace(&mut watcher.epoch, self.epoch) != self.epoch {
            (watcher.marks, watcher.has_defaults) = (Marks::all(watcher.circuits.len()), false);
        }
        let (mut views, mut bytes, mut strained) = (Vec::new(), 0, Vec::new());
        for index in std::iter::from_fn(|| watcher.marks.pop_first()).take(VIEW_PAGE) {
            let Watched { name, known } = &mut watcher.circuits[index];
            let Some(feed) = self.circuits.get_mut(name) else {
                continue;
            };
            let view = feed.view.clone().filter(|view| can_share(view, known, now));
            let view = view.unwrap_or_else(|| {
                let context = Context {
                    sampling: self.shares.sampling(name),
                    is_large: feed.is_large,
                    is_reduced: self.reduced.has(name),
                    // While only some streams know that reduced sampling has ended, they sample
                    // more.
                    is_share_raised: self.waiting.get(&**name) == Some(&true) || self.reduced.is_ending(name),
                    is_strained: self.strained.contains_key(&**name),
                    suspicion: feed.suspicion.clone(),
                    changed_at: Some(feed.changed_at),
                };
                let view = Arc::new(view::build(replica, name, &context, now));
                if view.is_strained && !context.is_strained {
                    strained.push(name.clone());
                }
                let is_shared = feed.streams.len() > 1 && keep_view(&mut self.with_view, name);
                (feed.view, feed.has_call_window) = (is_shared.then(|| view.clone()), view.has_call_window);
                (feed.is_adaptive, feed.can_reduce_sampling) = (view.is_adaptive, view.can_reduce_sampling);
                feed.streams_break = view.streams_break;
                if view.admitted() != Admitted::ALL {
                    // An existing entry stays. If the circuit has changed since, `read_events`
                    // finds the difference, and marks all streams.
                    self.shedding.entry((**name).clone()).or_insert(view.admitted());
                }
                view
            });
            let message = known.take(name, &view, replica, &watcher.sessions, with_status);
            if known.has_suspension {
                self.suspended.insert((id, index));
            }
            bytes += message.as_ref().map_or(0, |message| message.encoded_len());
            views.extend(message);
            if bytes >= VIEW_PAGE_BYTES {
                break;
            }
        }
        let changes = Changes {
            views,
            complete_at: watcher.marks.is_empty().then_some(self.position),
            has_quorum: true,
            needs_defaults: with_status && !std::mem::replace(&mut watcher.has_defaults, true),
        };
        strained.iter().for_each(|name| self.strain(name, now));
        changes
    }

    /// Lengthens the interval of regular reports if a stream's client uses many circuits, and notes
    /// the cap on all shares that the stream is told.
    pub(crate) fn adapt_pace(&mut self, id: StreamId, pace: &mut v1::Pace) {
        let Some(watcher) = self.streams.get_mut(&id) else {
            return;
        };
        watcher.max_share = pace.max_share;
        let report_ms = pace::report_ms_for(watcher.reported.0.len().max(watcher.reported.1));
        // A concurrency limit follows the demand, which regular reports state.
        let watches = |name| {
            self.circuits
                .get(name)
                .is_some_and(|feed| feed.streams.contains_key(&id))
        };
        if report_ms > pace.report_ms && !self.shedding.keys().any(watches) {
            pace.report_ms = report_ms;
        }
    }

    /// Learns from a report how many calls its circuits get, and adapts their shares. `max_share`
    /// is the cap on all shares, which the client gets in the response to this report.
    ///
    /// This method also counts the client, restores full sampling at a failure, and corrects the
    /// items' samples and `calls_per_pick` before they enter the Raft log.
    pub(crate) fn count_calls(
        &mut self,
        replica: &impl LocalState,
        instance: &str,
        batch: &mut ReportBatch,
        max_share: f64,
        now: Instant,
    ) {
        let client = ClientId::of_report(instance, batch);
        // A client counts from its second batch on. A process that ends after one batch causes no
        // lasting load. `is_deciding` says that the sender is a client that obeys views.
        let is_regular = batch.is_deciding && batch.session.is_none_or(|session| session.sequence > 1);
        let regular = client.filter(|_| is_regular);
        let has_moved = client.is_some_and(|client| self.clients.on_report(client, is_regular, now));
        let ids = client.map_or(&[][..], |client| self.clients.streams_of(client));
        for item in &mut batch.items {
            let name = &item.name;
            let mut feed = self.circuits.get_mut(name);
            // A failure or a rise of the latency restores full sampling now, before Raft has stored
            // the report. In an outage, more calls fail with each millisecond.
            if let Some(feed) = &mut feed
                && ((feed.is_adaptive && feed.latency.count(item)) || item.summary.failures > 0)
            {
                self.has_trouble |= feed.is_adaptive && self.reduced.has(name);
                self.reduced.on_trouble(name, feed, &mut self.streams, now);
            }
            let (is_reduced, is_resting) = (self.reduced.has(name), self.reduced.rests(name));
            // Find the client's newest stream for this circuit, and what its last view has told it.
            // `samples` has the share, and the factor by which failures are sampled more often.
            let watched = |id| Some((id, *feed.as_ref()?.streams.get(id)?));
            let stream = ids.iter().rev().find_map(watched).and_then(|(id, index)| {
                let watcher = self.streams.get_mut(id)?;
                watcher.reported.0.insert(index);
                Some((&*watcher, index))
            });
            let known = stream.map(|(watcher, index)| watcher.circuits[index].known);
            let samples_nothing = known.is_some_and(|known| known.samples_nothing());
            let (samples, was_told_reduced) =
                known.map_or((None, false), |known| (known.samples(), known.is_reduced));
            // The rest concerns only clients that sample: those of a large fleet or of an adaptive
            // circuit, and those without a stream.
            let samples_calls = feed.as_ref().is_some_and(|feed| feed.samples_calls());
            let is_sampled = samples_calls || (stream.is_none() && batch.is_deciding);
            if !is_sampled || !(self.shares.has(name) || is_registered(replica, name)) {
                continue;
            }
            // The fraction of its calls that the circuit admits. `None`: the circuit is not
            // adaptive. `told.share` and `admitted_share` are this fraction, and not the share of
            // samples.
            let admitted = match &feed {
                Some(feed) => feed
                    .is_adaptive
                    .then(|| self.shedding.get(name).map_or(1.0, |told| told.share)),
                None => replica.read(|machine| {
                    let circuit = machine.health(name).filter(|circuit| circuit.is_adaptive());
                    circuit.map(CircuitHealth::admitted_share)
                }),
            };
            // The share that a new view would have. `adaptive` raises it while the circuit rejects
            // calls, so that the number of samples stays the same.
            let current_share =
                |shares: &Shares| shares.sampling(name).adaptive(admitted.unwrap_or(1.0)).share;
            // The share that this client really uses is that of its stream's view, up to the cap.
            // Without a stream, the current share is the best guess.
            let of_stream = stream
                .zip(samples)
                .map(|((watcher, _), (share, factor))| (share.min(watcher.max_share), factor));
            let share = of_stream.map_or(current_share(&self.shares).min(max_share), |(share, _)| share);
            let streams = feed.as_ref().map_or(0, |feed| feed.streams.len());
            // The samples of a client that has lost its node are seconds old. Its successes from
            // before an outage would keep ending the run of that outage. So only the samples of the
            // other clients count. If those clients happen to be the only ones that fail, the fleet
            // is stopped wrongly. Only an adaptive circuit corrects that at once, so only it takes
            // this risk.
            let is_outdated = has_moved
                && admitted.is_some()
                && item.permit.is_none()
                && streams > PROMPT_STREAMS
                && self.shares.has_spare_samples(name, now);
            if is_outdated {
                // `consecutive` is the field with the item's samples.
                item.details.get_or_insert_default().consecutive = Some(Summary::default());
            }
            let reported = Reported {
                calls: match of_stream {
                    _ if is_outdated => 0.0,
                    _ if is_resting => item.summary.calls() as f64,
                    // Samples show too few calls now, so count all calls, rejected ones too.
                    _ if is_reduced || admitted.is_some_and(|admitted| admitted < 1.0) => {
                        self.shares.wanted_calls(item, now)
                    }
                    // The client has sampled nothing during reduced sampling. So its item sums up a
                    // long time, and says nothing about the current calls a second.
                    _ if samples_nothing => 0.0,
                    // The share is known, so the calls follow from the samples. Otherwise the
                    // item's own count of calls is used, within a bound.
                    Some((_, factor)) => sampling::estimated_calls(item, share, factor),
                    None => sampling::stated_calls(item, share),
                },
                has_samples: sampling::has_samples(item),
                is_resting,
                streams,
                syncing: regular.filter(|_| stream.is_none()),
            };
            let has_changed = self.shares.count(name, &reported, now);
            let totals = || replica.read(|machine| machine.health(name).map(CircuitHealth::totals));
            self.shares.count_spread(item, totals, now);
            // Wake the stream if its client samples over twice as much as it should, or does not
            // know of reduced sampling yet. One view costs less than the needless samples until the
            // next heartbeat.
            if let Some(((watcher, _), (share, _))) = stream.zip(samples)
                && (2.0 * current_share(&self.shares) < share || (is_reduced && !was_told_reduced))
            {
                watcher.wake.wake_by_ref();
            }
            let is_small = feed.as_ref().is_some_and(|feed| !feed.is_large);
            if let Some(feed) = feed.filter(|_| has_changed) {
                on_new_load(feed, name, &self.shares, &mut self.streams);
            }
            if let Some(details) = item
                .details
                .as_mut()
                .filter(|details| admitted.is_some() && details.calls_per_pick == 0)
            {
                details.calls_per_pick = calls_per_pick(share);
            }
            if was_told_reduced && admitted.is_none() {
                // A client can count quick failures in a row as samples. During reduced sampling
                // they must not count for the run, because the successes between them are unknown.
                reduced_sampling::unsample_burst(item);
            } else if samples_nothing && is_small {
                reduced_sampling::sample_after_rest(item, (!is_resting).then(|| current_share(&self.shares)));
            }
        }
        // The response tells the client `max_share`. Its streams also note the session of the
        // report, because a suspension names its client by that id.
        for id in ids {
            if let Some(watcher) = self.streams.get_mut(id) {
                watcher.max_share = max_share;
                batch.session.inspect(|session| watcher.on_session(session.id));
            }
        }
    }

    /// Does the periodic work. [`Shares::tick`] explains `keep` and `is_stalled`.
    pub(crate) fn tick(&mut self, replica: &impl LocalState, keep: Duration, is_stalled: bool, now: Instant) {
        self.shares.spread = spread::of_cluster(replica.nodes());
        self.forget_views();
        for (id, index) in self.suspended.drain() {
            if let Some(watcher) = self.streams.get_mut(&id) {
                watcher.mark(index, Deliver::WithHeartbeat);
            }
        }
        self.strained.retain(|name, until| {
            let Some(feed) = self.circuits.get_mut(name) else {
                return false;
            };
            if now < *until {
                return true;
            }
            *until = now + STRAIN_TIME;
            let is_strained = replica.read(|machine| call_window::is_strained(machine, name));
            if !is_strained {
                feed.mark_reporting(&mut self.streams);
            }
            is_strained
        });
        if now >= self.renews_at {
            self.renews_at = now + SHEDDING_REFRESH;
            self.shedding.retain(|name, told| {
                let Some(feed) = self.circuits.get_mut(name) else {
                    return false;
                };
                feed.mark(&mut self.streams, Deliver::WithHeartbeat);
                *told = Admitted::read(replica, name);
                *told != Admitted::ALL
            });
        }
        if now >= self.recounts_at {
            self.recounts_at = now + REPORTED_PERIOD;
            for Watcher { reported, .. } in self.streams.values_mut() {
                reported.1 = reported.0.clear();
            }
        }
        self.clients.expire(keep, now);
        let rests = |name: &_| self.reduced.rests(name);
        for name in self
            .shares
            .tick(self.counts().syncing, keep, is_stalled, rests, now)
        {
            if let Some(feed) = self.circuits.get_mut(&name) {
                on_new_load(feed, &name, &self.shares, &mut self.streams);
            }
        }
        self.reduced
            .tick(&mut self.circuits, &mut self.streams, &self.shares, now);
        // Only a circuit with enough calls gains anything from reduced sampling.
        for name in self.shares.in_use(now) {
            if let Some(feed) = self.circuits.get_mut(name) {
                self.reduced
                    .try_begin(name, feed, &mut self.streams, &self.shares, replica, now);
            }
        }
    }

    pub(crate) fn is_large(&self, name: &CircuitName) -> bool {
        match self.circuits.get(name) {
            Some(feed) => feed.is_large,
            None => feed::are_many(self.shares.syncing(name)),
        }
    }

    /// What this node adds to the view for a client without a stream. Such a client always samples,
    /// because the node cannot tell it that a run has begun and that its next success matters.
    pub(crate) fn context_without_stream(&self, replica: &impl LocalState, name: &CircuitName) -> Context {
        let sampling = self.shares.sampling(name);
        Context {
            sampling,
            is_large: true,
            is_reduced: false,
            is_share_raised: sampling.share < 1.0 && raises_share(replica, name) == Some(true),
            is_strained: self.strained.contains_key(name),
            suspicion: self.circuits.get(name).and_then(|feed| feed.suspicion.clone()),
            changed_at: None,
        }
    }
}

/// Whether a stream whose client has `known` can reuse a view that was built for another stream.
fn can_share(view: &View, known: &Known, now: Instant) -> bool {
    (known.has(view) && !view.has_suspended_clients) || now < view.built_at + VIEW_LIFETIME
}

/// Notes that a feed keeps its view for reuse. Returns false if too many other feeds keep theirs.
fn keep_view(with_view: &mut HashSet<Arc<CircuitName>>, name: &Arc<CircuitName>) -> bool {
    if with_view.len() >= MAX_SHARED_VIEWS {
        return with_view.contains(name);
    }
    with_view.insert(name.clone());
    true
}

/// Updates a feed after a change of its circuit's share, or of its clients without a stream.
fn on_new_load(
    feed: &mut Feed,
    name: &CircuitName,
    shares: &Shares,
    streams: &mut HashMap<StreamId, Watcher>,
) {
    feed.update_size(streams, shares.syncing(name));
    if feed.samples_calls() {
        feed.mark(streams, Deliver::WithHeartbeat);
    }
}

/// Whether a waiting circuit has waited for so long that its share must be raised. `None`: the
/// circuit is not waiting.
fn raises_share(replica: &impl LocalState, name: &CircuitName) -> Option<bool> {
    let since = replica.read(|machine| machine.waits_since(name))?;
    Some(since.ms_until(replica.now()) >= RAISE_SHARE_AFTER_MS)
}

fn is_registered(replica: &impl LocalState, name: &CircuitName) -> bool {
    replica.read(|machine| machine.available(name, machine.time()).is_some())
}

#[cfg(test)]
mod tests;
