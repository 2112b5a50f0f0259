//! The background task that reports outcomes to the cluster, exactly once.
//!
//! Outcomes come from two places. The cached circuits sum up the outcomes of their calls (see
//! [`crate::session::cache`]), and a bounded queue has the items whose callers wait for the
//! acknowledgement. The task sends all of them as one batch of its session, and retries until the
//! batch is acknowledged. Then it sends what has accumulated since. So only one batch is in flight,
//! and batches grow by themselves when the cluster is slow.
//!
//! A batch begins at once if a caller waits, and otherwise as the [`ReportSchedule`] says.
//! If a batch can change a decision, its response brings the views that have changed.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use brama_core::command::reply::ItemReply;
use brama_proto::convert::escaped;
use brama_proto::v1;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Status};

use super::batch::{Batch, Origin, ReplySender};
use super::denied_scopes::DeniedScopes;
use crate::admission::{Due, Gate, ReportKind, ReportSchedule, needs_views};
use crate::base::{clock, random};
use crate::session::cache::CachedCircuit;
use crate::session::cache::client_state::ClientState;
use crate::session::cache::registry::Registry;
use crate::session::item::Item;
use crate::session::reporter::{ReportError, Reporter};
use crate::session::requester::registration::register_for_report;
use crate::transport::retry::pauses;
use crate::types::error::Error;

/// Messages in the queue. Its length is limited, so that a client does not grow while the cluster
/// is unreachable: further callers wait for space until their timeout.
const QUEUE_CAPACITY: usize = 10_000;
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Numbers of outcomes (successes, failures, ignored and slow calls, and rejections) by what
/// happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReportStats {
    /// The outcomes that are not acknowledged yet.
    pub waiting: u64,
    /// Acknowledged: the cluster counted them exactly once.
    pub acknowledged: u64,
    /// Given up: too many waited, [`Client::close`](crate::Client::close) could not report them, or
    /// the runtime ended before they were acknowledged.
    pub dropped: u64,
    /// Sent, but the cluster may have forgotten the session before it responded: they count once or
    /// not at all.
    pub unknown: u64,
    /// Refused by the cluster, because of a bug or because the client is not authorized.
    pub refused: u64,
    /// The outcomes of circuits that are not registered.
    pub not_found: u64,
    /// The number of acknowledged batches.
    pub batches: u64,
}

/// The callers' side of the report task.
#[derive(Debug)]
pub(crate) struct ReportQueue {
    sender: mpsc::Sender<Message>,
    client: Arc<ClientState>,
    registry: Arc<Registry>,
    /// `None` once the task runs. It starts at the first use inside a runtime, because a client can
    /// be created outside of one.
    unstarted: Mutex<Option<(ReportTask, mpsc::Receiver<Message>)>>,
}

#[derive(Debug)]
enum Message {
    Item(Box<Item>, ReplySender),
    Flush(oneshot::Sender<()>),
}

impl ReportQueue {
    pub(crate) fn new(
        mut reporter: Reporter,
        client: Arc<ClientState>,
        registry: Arc<Registry>,
        report_interval: Duration,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        reporter.client = Some(client.info.clone());
        let task = ReportTask {
            reporter,
            client: client.clone(),
            registry: registry.clone(),
            messages: VecDeque::new(),
            circuits: VecDeque::new(),
            schedule: ReportSchedule::new(report_interval, random::random()),
            denied: DeniedScopes::default(),
            logged_drops: 0,
        };
        Self {
            sender,
            client,
            registry,
            unstarted: Mutex::new(Some((task, receiver))),
        }
    }

    /// Reports an item and waits for the acknowledgement.
    pub(crate) async fn report(&self, item: Item, timeout: Duration) -> Result<ItemReply, Error> {
        let (reply_sender, reply) = oneshot::channel();
        let exchange = async {
            let slot = self.sender.reserve().await.map_err(|_| stopped())?;
            add(&self.client.reports.counted, item.outcomes());
            slot.send(Message::Item(Box::new(item), reply_sender));
            reply.await.map_err(|_| stopped())?
        };
        self.within(timeout, exchange).await
    }

    /// Waits until all outcomes and items so far are acknowledged or dropped.
    pub(crate) async fn flush(&self, timeout: Duration) -> Result<(), Error> {
        let (done_sender, done) = oneshot::channel();
        let exchange = async {
            self.sender
                .send(Message::Flush(done_sender))
                .await
                .map_err(|_| stopped())?;
            done.await.map_err(|_| stopped())
        };
        self.within(timeout, exchange).await
    }

    async fn within<T>(
        &self,
        waited: Duration,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.start();
        tokio::time::timeout(waited, work).await.map_err(|_| {
            let message = "the report is still queued, and counts once it is sent".to_owned();
            Error::OutcomeUnknown { waited, message }
        })?
    }

    pub(crate) fn stats(&self) -> ReportStats {
        stats(&self.client, &self.registry)
    }

    pub(crate) fn give_up(&self, last_error: Option<Arc<str>>) -> u64 {
        give_up(&self.client, &self.registry, last_error)
    }

    /// Starts the task, if it does not run yet and there is a runtime.
    pub(crate) fn start(&self) {
        if self.unstarted.lock().is_none() {
            return;
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current()
            && let Some((task, receiver)) = self.unstarted.lock().take()
        {
            runtime.spawn(task.run(receiver));
        }
    }
}

fn stats(client: &ClientState, registry: &Registry) -> ReportStats {
    registry.change_all(|gate, now| gate.collect(now));
    let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let counters = &client.reports;
    let mut stats = ReportStats {
        waiting: 0,
        acknowledged: get(&counters.acknowledged),
        dropped: get(&counters.dropped),
        unknown: get(&counters.unknown),
        refused: get(&counters.refused),
        not_found: get(&counters.not_found),
        batches: get(&counters.batches),
    };
    let done = stats.acknowledged + stats.dropped + stats.unknown + stats.refused + stats.not_found;
    let given_up = get(&counters.given_up_at).saturating_sub(done);
    stats.dropped += given_up;
    stats.waiting = get(&counters.counted).saturating_sub(done + given_up);
    stats
}

/// Counts the outcomes that wait as dropped, logs that, and returns their number. While the report
/// task runs, it still tries to send them.
fn give_up(client: &ClientState, registry: &Registry, last_error: Option<Arc<str>>) -> u64 {
    let outcomes = stats(client, registry).waiting;
    if outcomes > 0 && client.standalone.is_none() {
        let counters = &client.reports;
        counters
            .given_up_at
            .store(counters.counted.load(Ordering::Relaxed), Ordering::Relaxed);
        tracing::warn!(
            outcomes,
            last_error = last_error.as_deref(),
            "the client ends, and has dropped outcomes that it has not reported"
        );
    }
    outcomes
}

#[derive(Debug)]
struct ReportTask {
    reporter: Reporter,
    client: Arc<ClientState>,
    registry: Arc<Registry>,
    /// Taken from the queue, and not in a batch yet.
    messages: VecDeque<Message>,
    /// Circuits whose outcomes go into the next batches.
    circuits: VecDeque<(Arc<CachedCircuit>, ReportKind)>,
    schedule: ReportSchedule,
    denied: DeniedScopes,
    /// The dropped outcomes that the log has.
    logged_drops: u64,
}

impl Drop for ReportTask {
    /// The runtime can end before the task, e.g. when `main` returns without `Client::close`.
    fn drop(&mut self) {
        give_up(&self.client, &self.registry, self.reporter.pool.last_error());
    }
}

impl ReportTask {
    /// Runs until all clones of the client are dropped, and the rest is sent or dropped.
    async fn run(mut self, mut queue: mpsc::Receiver<Message>) {
        let mut received = Vec::new();
        loop {
            // New messages are taken only when those before are in a batch. So the queue stays
            // bounded.
            let is_open = if self.messages.is_empty() && self.circuits.is_empty() {
                self.receive(&mut queue, &mut received).await
            } else {
                true
            };
            self.messages.extend(received.drain(..));
            if !is_open {
                self.collect();
            }
            let batch = self.next_batch();
            let flushes = if batch.items.is_empty() || self.client.standalone.is_some() {
                // The offline breakers of a standalone client have counted its outcomes.
                add(&self.client.reports.acknowledged, batch.outcomes());
                batch.flushes
            } else {
                self.send(batch, &queue).await
            };
            for done in flushes {
                let _ = done.send(());
            }
            if !is_open && self.messages.is_empty() && self.circuits.is_empty() {
                return;
            }
        }
    }

    /// Waits until there is something to report. Returns false if no client is left.
    async fn receive(&mut self, queue: &mut mpsc::Receiver<Message>, received: &mut Vec<Message>) -> bool {
        let client = self.client.clone();
        loop {
            let (has_early, now) = (client.has_urgent(), clock::now());
            let (pace, short) = (client.pace.report_interval(), client.short_interval.interval());
            let (due, at) = self.schedule.next(pace, short, has_early, now);
            // A timer would round the time up to the next millisecond.
            let sleep = async {
                if now < at {
                    tokio::time::sleep_until(at.into()).await;
                }
            };
            tokio::select! {
                biased;
                // Callers come before early reports, which a busy client always has.
                count = queue.recv_many(received, QUEUE_CAPACITY), if due == Due::Early || now < at => {
                    return count > 0;
                }
                () = sleep => {}
                () = client.urgent_added.notified(), if !has_early => continue,
                () = client.short_interval.shortened.notified() => continue,
            }
            match due {
                Due::All => self.collect(),
                Due::Short => self.collect_short(pace),
                Due::Early => self.schedule.begin(due, None, clock::now()),
            }
            return true;
        }
    }

    /// Puts the outcomes of all circuits into the next batches.
    fn collect(&mut self) {
        self.schedule.begin(Due::All, None, clock::now());
        let queued = self
            .circuits
            .drain(..)
            .map(|(circuit, _)| circuit)
            .chain(self.client.take_urgent());
        let all = queued
            .filter(|circuit| circuit.is_evicted())
            .chain(self.registry.all());
        self.circuits = all.map(|circuit| (circuit, ReportKind::Regular)).collect();
    }

    /// Puts the outcomes of circuits with a short interval into the next batches.
    fn collect_short(&mut self, pace: Duration) {
        let regular = self.schedule.interval(pace);
        self.client.short_interval.recompute(|| {
            let intervals = self.registry.all().into_iter().filter_map(|circuit| {
                let interval = circuit.read(Gate::report_interval)?;
                if interval < regular {
                    self.circuits.push_back((circuit, ReportKind::Regular));
                }
                Some(interval)
            });
            intervals.min()
        });
        self.schedule
            .begin(Due::Short, self.client.short_interval.interval(), clock::now());
    }

    fn next_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        batch.can_wait = !self.client.cannot_wait.swap(false, Ordering::Relaxed) && self.messages.is_empty();
        while batch.has_capacity() {
            match self.messages.pop_front() {
                Some(Message::Item(item, reply)) => batch.add(*item, Origin::Caller(reply)),
                Some(Message::Flush(done)) => {
                    // The flush includes the outcomes that the circuits have now.
                    self.collect();
                    if !self.add_circuits(&mut batch) {
                        self.messages.push_front(Message::Flush(done));
                        return batch;
                    }
                    batch.flushes.push(done);
                    break;
                }
                None => break,
            }
        }
        let urgent = self.client.take_urgent().into_iter();
        self.circuits
            .extend(urgent.map(|circuit| (circuit, ReportKind::Early)));
        self.add_circuits(&mut batch);
        batch
    }

    /// Adds the outcomes of the circuits. Returns false if the batch is full before.
    fn add_circuits(&mut self, batch: &mut Batch) -> bool {
        while let Some((circuit, kind)) = self.circuits.pop_front() {
            let has_capacity = batch.has_capacity();
            let take = |item| {
                batch.add(Item(item), Origin::Circuit(circuit.clone()));
                batch.has_capacity()
            };
            if !(has_capacity && circuit.take_items(kind, take)) {
                self.circuits.push_front((circuit, kind));
                return false;
            }
        }
        true
    }

    /// Sends a batch until it is acknowledged or must be dropped. Returns the flushes that waited
    /// for it.
    async fn send(&mut self, mut batch: Batch, queue: &mpsc::Receiver<Message>) -> Vec<oneshot::Sender<()>> {
        let flushes = std::mem::take(&mut batch.flushes);
        let circuits = batch.circuits();
        let not_found = self.send_items(batch, queue).await;
        circuits
            .iter()
            .for_each(|circuit| circuit.change(|gate, _| gate.on_batch_done()));
        let (registered, unknown) = self.register(not_found, queue).await;
        let still_missing = self.send_items(registered, queue).await;
        add(
            &self.client.reports.not_found,
            unknown.outcomes() + still_missing.outcomes(),
        );
        flushes
    }

    /// Sends the items of a batch. Returns those of circuits that the cluster does not have.
    async fn send_items(&mut self, batch: Batch, queue: &mpsc::Receiver<Message>) -> Batch {
        let Some(first) = batch.items.first().map(|item| item.0.name.clone()) else {
            return Batch::default();
        };
        let outcomes = batch.outcomes();
        let client = self.client.clone();
        let counters = &client.reports;
        let mut not_found = Batch::default();
        let mut pauses = pauses();
        let dropped = counters.dropped.load(Ordering::Relaxed);
        if let Some(info) = &mut self.reporter.client {
            info.dropped_outcomes = dropped;
        }
        if std::mem::replace(&mut self.logged_drops, dropped) < dropped && !queue.is_closed() {
            tracing::warn!(
                dropped,
                "too many outcomes waited for the cluster; the client has dropped some"
            );
        }
        let needs_views = needs_views(batch.can_wait, batch.items.iter().map(|item| &item.0));
        let circuits = if needs_views { batch.circuits() } else { Vec::new() };
        let wanted = circuits
            .iter()
            .map(|circuit| circuit.read(Gate::wanted))
            .collect();
        let mut result = self
            .reporter
            .send(batch.items.clone(), batch.can_wait, wanted)
            .await;
        while let Err(ReportError::Pending(error)) = &result {
            if queue.is_closed() {
                tracing::warn!(%error, outcomes, "the client was dropped before its outcomes were reported");
                add(&counters.dropped, outcomes);
                return not_found;
            }
            tracing::debug!(%error, outcomes, "could not report outcomes; retrying");
            tokio::time::sleep(pauses.next().unwrap_or(MAX_PAUSE)).await;
            result = self.reporter.send_pending().await;
        }
        let is_refused = matches!(result, Err(ReportError::Refused(_)));
        let result = match result {
            Ok(reply) => {
                add(&counters.batches, 1);
                if reply.items.first().is_some_and(Result::is_ok) {
                    self.denied.remove(&first);
                }
                self.registry.on_response(reply.response);
                Ok(reply.items)
            }
            Err(ReportError::OutcomeUnknown(error)) => {
                tracing::warn!(%error, outcomes, "it is unknown whether the cluster counted outcomes");
                add(&counters.unknown, outcomes);
                Err(error)
            }
            Err(ReportError::Refused(error @ Error::Denied { .. }))
                if self.reporter.lacked_rights.load(Ordering::Relaxed) =>
            {
                if self.denied.insert(&first) {
                    let circuit = escaped(&first);
                    tracing::warn!(%error, circuit, "the cluster refuses the outcomes of this scope");
                }
                add(&counters.refused, outcomes);
                Err(error)
            }
            Err(ReportError::Refused(Error::Other { status })) if status.code() == Code::Unimplemented => {
                self.reporter.pool.on_low_level(&status);
                add(&counters.refused, outcomes);
                Err(Error::Other { status })
            }
            Err(ReportError::Refused(error) | ReportError::Pending(error)) => {
                tracing::warn!(%error, outcomes, "the cluster refused outcomes");
                self.reporter.pool.set_last_error(&error.to_string());
                add(&counters.refused, outcomes);
                Err(error)
            }
            // Only after the last client was dropped: the batch before was dropped above.
            Err(error @ ReportError::NotTaken { .. }) => {
                add(&counters.dropped, outcomes);
                Err(Error::protocol(error.to_string()))
            }
        };
        let error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let refusal = match &result {
            Err(Error::Denied { message }) if is_refused => Some(Status::permission_denied(message)),
            Err(Error::Other { status }) if is_refused => Some(Status::clone(status)),
            _ => None,
        };
        let failure = || {
            refusal
                .clone()
                .map_or_else(|| unknown(&error), Error::from_status)
        };
        let is_acknowledged = result.is_ok();
        let mut replies = result.unwrap_or_default().into_iter();
        for (item, origin) in batch.items.into_iter().zip(batch.origins) {
            let reply = match replies.next().transpose() {
                Ok(reply) => reply,
                Err(error) => {
                    self.on_item_error(&item, origin, error);
                    continue;
                }
            };
            let is_not_found = reply == Some(ItemReply::NotFound);
            if is_acknowledged && !is_not_found {
                add(&counters.acknowledged, item.outcomes());
            }
            match (origin, reply) {
                (Origin::Caller(sender), reply) => {
                    let _ = sender.send(reply.ok_or_else(failure));
                    if is_not_found {
                        add(&counters.not_found, item.outcomes());
                    }
                }
                (origin, Some(ItemReply::NotFound)) => not_found.push(item, origin),
                (Origin::Circuit(circuit), Some(reply)) => {
                    let time = client.cluster_time();
                    circuit.adapt(|gate| gate.view_after_reply(&reply, item.0.reason.as_ref(), time));
                }
                (Origin::Circuit(_), None) => {}
            }
        }
        not_found
    }

    /// The cluster has applied the batch without this item.
    fn on_item_error(
        &mut self,
        item: &Item,
        origin: Origin,
        v1::ReportError { code, message, .. }: v1::ReportError,
    ) {
        let counters = &self.client.reports;
        let (counter, error) = match Code::from(code) {
            Code::PermissionDenied => (&counters.refused, Error::Denied { message }),
            Code::DeadlineExceeded => (&counters.unknown, unknown(&message)),
            _ => (&counters.refused, Error::invalid("item", message)),
        };
        add(counter, item.outcomes());
        let circuit = escaped(&item.0.name);
        if !matches!(error, Error::Denied { .. }) {
            tracing::warn!(%error, circuit, "the cluster did not acknowledge outcomes");
        } else if self.denied.insert(&item.0.name) {
            tracing::warn!(%error, circuit, "the cluster refuses the outcomes of this scope");
        }
        if let Origin::Caller(sender) = origin {
            let _ = sender.send(Err(error));
        }
    }

    /// Registers the circuits of these items that the program has registered, and that this cluster
    /// has never had: it is new, or the program started without it. Returns the items of circuits
    /// that may be registered, and the others.
    async fn register(&self, not_found: Batch, queue: &mpsc::Receiver<Message>) -> (Batch, Batch) {
        let (mut registered, mut others) = (Batch::default(), Batch::default());
        let cluster = self.client.cluster_id();
        let answered = &self.reporter.cluster_id;
        let is_replaced = !cluster.is_empty() && !answered.is_empty() && cluster != *answered;
        let mut done = HashMap::new();
        for (item, origin) in not_found.items.into_iter().zip(not_found.origins) {
            let Origin::Circuit(circuit) = &origin else {
                continue;
            };
            let is_registered = match done.get(circuit.name()) {
                Some(is_registered) => *is_registered,
                None => {
                    let registration = || circuit.read(|gate| gate.registration.get().cloned());
                    let register = if is_replaced {
                        registration()
                    } else {
                        circuit.read(|gate| gate.registration.if_new())
                    };
                    let is_registered = match register {
                        Some(register) => {
                            let is_closed = || queue.is_closed();
                            register_for_report(&self.reporter.pool, circuit, &register, is_closed).await
                        }
                        // Somebody may have registered it since the cluster responded, e.g. another
                        // client.
                        None => registration().is_some(),
                    };
                    done.insert(circuit.name().clone(), is_registered);
                    is_registered
                }
            };
            match is_registered {
                true => registered.push(item, origin),
                false => others.push(item, origin),
            }
        }
        (registered, others)
    }
}

fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}

fn unknown(message: &str) -> Error {
    Error::OutcomeUnknown {
        waited: Duration::ZERO,
        message: message.to_owned(),
    }
}

fn stopped() -> Error {
    unknown("the client's runtime has stopped")
}
