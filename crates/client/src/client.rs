//! A client of a cluster: what concerns more than one circuit.

pub(crate) mod builder;
pub(crate) mod circuit;
pub(crate) mod standalone;
mod variables;

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "testing")]
use brama_core::ClusterTime;
use brama_core::policy::{EffectivePolicy, GlobalOptions};
use brama_core::selector::Selector;
use brama_core::{CircuitName, Name};
use brama_proto::rpc::{Idempotency, Rpc};
use brama_proto::v1;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_stream::wrappers::BroadcastStream;
use tokio_util::sync::CancellationToken;
use tonic::Response;

use crate::base::caller;
use crate::base::wire::{from_proto, selection};
use crate::client::builder::{ClientBuilder, clamp};
use crate::client::circuit::Circuit;
use crate::events::subscribe::{Events, Subscription};
use crate::events::watch::Watch;
use crate::session::cache::CachedCircuit;
use crate::session::cache::client_state::ClientState;
use crate::session::cache::connectivity::{Health, HealthEvent};
use crate::session::cache::registry::{Key, Registry};
use crate::session::feed::CacheSync;
use crate::session::report_task::{ReportQueue, ReportStats};
use crate::session::reporter::Reporter;
use crate::transport::pool::Pool;
use crate::transport::retry::{self, RequestError};
use crate::types::error::Error;
use crate::types::requests::{Config, Configure, List, Page};

/// A page of the longest list is larger than tonic's default limit of 4 MiB.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// A client of one cluster. Clones are cheap, and share connections, cached circuits and the queue
/// of reports.
///
/// Call [`Client::close`] before the process ends: it waits until all outcomes are reported. When
/// the last clone and the last [`Circuit`] are dropped without it, the client still tries to send
/// waiting outcomes for one timeout, if the tokio runtime runs that long. It logs what it gives up.
#[derive(Clone, Debug)]
pub struct Client {
    parts: Arc<Parts>,
    timeout: Duration,
}

/// What the clones of a client share.
#[derive(Debug)]
struct Parts {
    pool: Arc<Pool>,
    state: Arc<ClientState>,
    registry: Arc<Registry>,
    reports: ReportQueue,
    /// `None` once the task runs. It starts when a circuit is first used inside a runtime.
    unstarted_sync: Mutex<Option<CacheSync>>,
    /// Stops the cache sync when the last clone is dropped.
    stop: CancellationToken,
    /// Ends the waits for ready circuits.
    closed: CancellationToken,
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Client {
    /// Starts to build a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    pub(crate) fn new(settings: &ClientBuilder) -> Result<Self, Error> {
        let pool = Arc::new(settings.pool()?);
        let mut state = settings.state();
        state.has_holds = pool.has_holds.clone();
        let state = Arc::new(state);
        let registry = Arc::new(Registry::new(state.clone()));
        let timeout = settings.request_timeout();
        let reports = ReportQueue::new(
            Reporter::new(pool.clone(), timeout, state.sessions.clone()),
            state.clone(),
            registry.clone(),
            settings.report_interval,
        );
        let cache_sync = CacheSync {
            pool: pool.clone(),
            registry: registry.clone(),
            state: state.clone(),
            unreachable_after: settings.unreachable_after,
            has_stream: settings.stream.unwrap_or(true),
        };
        let parts = Parts {
            pool,
            state,
            registry,
            reports,

            unstarted_sync: Mutex::new(Some(cache_sync)),
            stop: CancellationToken::new(),
            closed: CancellationToken::new(),
        };
        Ok(Self {
            parts: Arc::new(parts),
            timeout,
        })
    }

    /// Returns this client with another timeout: the longest time of a request over all attempts,
    /// at most 60 s.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: clamp(timeout),
            ..self.clone()
        }
    }

    /// The circuit with this identifier and no scope. Sends nothing.
    pub fn circuit(&self, identifier: impl Into<Name>) -> Circuit {
        self.named(CircuitName {
            scope: None,
            identifier: identifier.into(),
        })
    }

    /// The circuit with this scope and identifier. Sends nothing.
    pub fn scoped(&self, scope: impl Into<Name>, identifier: impl Into<Name>) -> Circuit {
        self.named(CircuitName {
            scope: Some(scope.into()),
            identifier: identifier.into(),
        })
    }

    /// The circuit with this name. Sends nothing.
    pub fn named(&self, name: CircuitName) -> Circuit {
        Circuit::new(self.clone(), name)
    }

    /// Lists circuits, one page at a time.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], or the cluster did not respond.
    pub async fn list(&self, list: List) -> Result<Page, Error> {
        let request = v1::ListRequest {
            conditions: Vec::new(),
            scope: list.scope,
            states: list
                .states
                .into_iter()
                .map(|state| v1::State::from(state).into())
                .collect(),
            identifier_prefix: list.identifier_prefix,
            page_size: list.page_size,
            page_token: list.page.unwrap_or_default(),
            consistency: list.consistency.to_proto(),
            selector: Some(selection::to_proto(&list.selector)?),
        };
        let response = self.call(request).await?;
        Ok(Page {
            circuits: from_proto::circuits(response.circuits)?,
            next: Some(response.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// The cluster's default policy and global options.
    ///
    /// # Errors
    /// The cluster did not respond.
    pub async fn config(&self) -> Result<Config, Error> {
        self.get_config(None).await
    }

    /// Changes the cluster's default policy and global options. This affects all circuits that do
    /// not set these options themselves, also existing ones.
    ///
    /// Returns the default policy in effect, and whether anything changed. Values that are already
    /// set change nothing.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::OutcomeUnknown`], or the cluster did not respond.
    pub async fn configure(
        &self,
        options: Configure,
        global: GlobalOptions,
    ) -> Result<(EffectivePolicy, bool), Error> {
        self.set_config(None, options, Some(global), None).await
    }

    /// A new session, for programs that batch outcomes themselves. [`Circuit::call`] and the other
    /// methods of this client do not need one.
    pub fn session(&self) -> Reporter {
        Reporter::new(self.parts.pool.clone(), self.timeout, Arc::default())
    }

    /// Subscribes to the selected events, on a connection of its own. No event is missed from the
    /// moment this returns.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an unknown event name or an invalid filter,
    /// [`Error::EventsCompacted`], [`Error::CursorForeign`], or no node responded within the
    /// timeout.
    pub async fn subscribe(&self, subscription: Subscription) -> Result<Events, Error> {
        self.pool().check_cluster()?;
        Events::open(self.parts.pool.clone(), self.timeout, subscription).await
    }

    /// A consistent snapshot of these circuits, followed by their events. Without names: of all
    /// circuits.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn watch(&self, names: impl IntoIterator<Item = CircuitName>) -> Result<Watch, Error> {
        let selection = names.into_iter().fold(Subscription::new(), Subscription::circuit);
        self.pool().check_cluster()?;
        Watch::open(self.parts.pool.clone(), self.timeout, selection).await
    }

    /// As [`Client::watch`], for all circuits that match, including those that are registered
    /// later.
    ///
    /// If the selector has states, a circuit can enter and leave the selection. The event that
    /// changes its state is the first or the last one. Conditions for modes apply to the snapshot
    /// only.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn watch_matching(&self, selector: Selector) -> Result<Watch, Error> {
        let selection = Subscription::new().selector(selector);
        self.pool().check_cluster()?;
        Watch::open(self.parts.pool.clone(), self.timeout, selection).await
    }

    /// How many outcomes this client and its clones have counted, by what happened to them.
    pub fn report_stats(&self) -> ReportStats {
        self.parts.reports.stats()
    }

    /// Waits until all outcomes so far are acknowledged, or dropped; see [`Client::report_stats`].
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if that takes longer than the timeout. The outcomes stay queued.
    pub async fn flush(&self) -> Result<(), Error> {
        self.parts.reports.flush(self.timeout).await
    }

    /// Waits until all outcomes are reported, as [`Client::flush`], and returns whether that was in
    /// time. Call it before the process ends.
    ///
    /// It returns at once if every node refuses a connection. Outcomes that are not reported are
    /// logged, and count as [dropped](ReportStats::dropped). From now on, [`Circuit::wait_ready`]
    /// does not wait.
    pub async fn close(self) -> bool {
        self.parts.closed.cancel();
        self.parts
            .registry
            .change_all(|gate, now| gate.return_spare_permit(now));
        let is_flushed = tokio::select! {
            biased;
            flushed = self.flush() => flushed.is_ok(),
            () = self.pool().stays_down() => false,
        };
        is_flushed || self.parts.reports.give_up(self.last_error()) == 0
    }

    /// Whether the cluster is reachable, since when, and how old the cached states are.
    pub fn health(&self) -> Health {
        let state = &self.parts.state;
        state.connectivity.health(|| state.known_revision())
    }

    /// Why a connection, a stream, a registration or a report was last refused, in the words of the
    /// node if it has answered. It stays after the client has recovered.
    pub fn last_error(&self) -> Option<Arc<str>> {
        self.pool().last_error()
    }

    /// Changes of the [`Client::health`] mode from now on. A slow reader misses the oldest ones.
    pub fn health_events(&self) -> impl Stream<Item = HealthEvent> + Send + Unpin + 'static + use<> {
        let events = BroadcastStream::new(self.parts.state.connectivity.events());
        events.filter_map(|event| std::future::ready(event.ok()))
    }

    /// The circuit in the cache. One that is in use is found without a lock and without allocation.
    #[inline]
    pub(crate) fn cached_key(&self, key: Key<'_>) -> Result<Arc<CachedCircuit>, Error> {
        if let Some(circuit) = self.parts.registry.get(&key) {
            return Ok(circuit);
        }
        let circuit = self.parts.registry.get_or_insert(&CircuitName {
            scope: key.scope.map(Name::new),
            identifier: Name::new(key.identifier),
        })?;
        self.start_tasks();
        Ok(circuit)
    }

    /// Starts the background tasks, if they do not run yet and there is a runtime.
    pub(crate) fn start_tasks(&self) {
        self.parts.reports.start();
        if let Ok(runtime) = tokio::runtime::Handle::try_current()
            && let Some(cache_sync) = self.parts.unstarted_sync.lock().take()
        {
            if !self.parts.state.settings.ignores_deadlines {
                self.parts.state.stalls.start(&runtime);
            }
            runtime.spawn(cache_sync.run(self.parts.stop.clone()));
        }
    }

    pub(crate) fn state(&self) -> &ClientState {
        &self.parts.state
    }

    pub(crate) fn closed(&self) -> &CancellationToken {
        &self.parts.closed
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.parts.registry
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.parts.pool
    }

    /// Whether the cache has every event of `cluster` up to `revision`, and knows that it is
    /// `time`.
    #[cfg(feature = "testing")]
    pub(crate) fn is_at(&self, cluster: &str, revision: u64, time: ClusterTime) -> bool {
        let circuits = self.parts.registry.all();
        circuits.is_empty()
            || (self.parts.state.cluster_id() == cluster
                && self.parts.state.known_revision() >= revision
                && self.parts.state.cluster_time() >= time
                && circuits
                    .iter()
                    .all(|circuit| circuit.read(|gate| gate.is_known())))
    }

    /// Who sends the requests: the fields `actor` and `origin`.
    pub(crate) fn caller(&self) -> (Option<String>, Option<String>) {
        caller::fields(&self.parts.state.caller)
    }

    pub(crate) fn reports(&self) -> &ReportQueue {
        &self.parts.reports
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Waits until a node accepts a connection.
    pub(crate) async fn wait_for_connection(&self) -> Result<(), Error> {
        if self.pool().is_standalone() {
            self.start_tasks();
            return Ok(());
        }
        retry::call(
            &self.parts.pool,
            Idempotency::ReadOnly,
            Instant::now() + self.timeout,
            (),
            |_, _| async { Ok(Response::new(())) },
        )
        .await
        .map_err(Error::from)
    }

    /// Sends a request, with retries until the client's timeout.
    pub(crate) async fn call<R: Rpc>(&self, request: R) -> Result<R::Response, RequestError> {
        self.call_until(Instant::now() + self.timeout, request).await
    }

    /// As [`Client::call`], with retries until `deadline`.
    pub(crate) async fn call_until<R: Rpc>(
        &self,
        deadline: Instant,
        request: R,
    ) -> Result<R::Response, RequestError> {
        let send = |channel, request| R::send(channel, request, MAX_RESPONSE_BYTES);
        retry::call(self.pool(), request.idempotency(), deadline, request, send).await
    }
}
