//! One dependency as the current configuration describes it, and the circuit for each of its paths.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use brama_client::CircuitName;
use tokio_util::sync::CancellationToken;

use crate::guard::Guard;
use crate::limits::{CallSlot, RunningCalls};
use crate::message::division::HeadStart;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::upstream::pool::Pool;

/// What the requests for a dependency share. `B` is their body.
pub(crate) struct Dependency<B> {
    pub(crate) settings: Settings,
    /// Where it listens. Unlike the setting, it never has the port 0.
    pub(crate) address: SocketAddr,
    pub(crate) pool: Pool<B>,
    /// Those of its own circuit.
    pub(crate) metrics: Arc<Metrics>,
    /// Cancelled when the proxy begins to stop, or a reload removes the listener.
    pub(crate) stopping: CancellationToken,
    /// Set once all dependencies of the same configuration exist. The links form no cycle.
    pub(crate) fallback: OnceLock<Arc<Self>>,
    calls: RunningCalls,
    /// For the paths without a prefix.
    main: Route,
    /// The prefixes include the upstream's base path. The longest is first.
    prefixed: Vec<(Vec<u8>, Route)>,
}

/// A circuit, and the timeouts of its calls.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) guard: Arc<Guard>,
    /// It is at most `stream_timeout`, because no body begins before its response's headers.
    pub(crate) timeout: Duration,
    pub(crate) stream_timeout: Option<Duration>,
    pub(crate) metrics: Arc<Metrics>,
}

impl<B> Dependency<B> {
    /// `before`: what has served this address so far. Its connections and its calls go on.
    pub(crate) fn new(
        settings: Settings,
        address: SocketAddr,
        pool: Pool<B>,
        before: Option<&Self>,
        mut route: impl FnMut(&CircuitName, Duration) -> Route,
    ) -> Self {
        let mut route = |circuit, timeout: Duration, stream_timeout: Option<Duration>| Route {
            stream_timeout,
            ..route(circuit, timeout.min(stream_timeout.unwrap_or(timeout)))
        };
        let main = route(&settings.circuit, settings.timeout, settings.stream_timeout);
        let base = settings.upstream.url.path().trim_end_matches('/');
        let mut prefixed = Vec::new();
        for own in &settings.routes {
            let prefix = [base, own.prefix.trim_end_matches('/')].concat();
            prefixed.push((
                prefix.into_bytes(),
                route(&own.circuit, own.timeout, own.stream_timeout),
            ));
        }
        prefixed.sort_by_key(|(prefix, _)| Reverse(prefix.len()));
        Self {
            settings,
            address,
            pool,
            metrics: main.metrics.clone(),
            stopping: before.map(|it| it.stopping.clone()).unwrap_or_default(),
            fallback: OnceLock::new(),
            calls: before.map(|it| it.calls.clone()).unwrap_or_default(),
            main,
            prefixed,
        }
    }

    /// A prefix fits only whole segments of the target that the upstream gets.
    pub(crate) fn route(&self, start: &HeadStart) -> &Route {
        let fits = |prefix: &[u8]| {
            matches!(
                start.target().strip_prefix(prefix),
                Some([] | [b'/' | b'?' | b' ', ..])
            )
        };
        let found = self.prefixed.iter().find(|(prefix, _)| fits(prefix));
        found.map_or(&self.main, |(_, route)| route)
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = &Route> {
        self.prefixed.iter().map(|(_, route)| route).chain([&self.main])
    }

    /// `None`: the dependency has its most running calls.
    pub(crate) fn begin_call(&self) -> Option<CallSlot> {
        self.calls.begin(self.settings.max_calls)
    }
}
