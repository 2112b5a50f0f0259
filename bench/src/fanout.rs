//! Measures the fan-out of events: one circuit changes at a given rate, and many subscribers, each
//! with its own connection, receive every change.
//!
//! Latency counts from the time when the change should have been sent. Each change carries its
//! number, in the reason of the report or in the value of the key.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use brama_proto::v1;
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::connect;
use crate::connection::Connection;
use crate::cpu::Meter;
use crate::figures::{Figures, Latencies};
use crate::load::WARM_UP;
use crate::operations::{circuit, key};
use crate::pb::etcd;
use crate::pb::events::EventMessage;
use crate::system::Kind;
use crate::wire::Messages;

/// A delivery that takes longer than this counts as missing.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The circuit that changes.
const CIRCUIT: u64 = 0;

/// Records the deliveries of all changes.
struct Deliveries {
    begin: Instant,
    rate: f64,
    subscribers: u32,
    /// The first change that is measured.
    first: u64,
    received: Vec<AtomicU32>,
    each: Latencies,
    last: Latencies,
    delivered: AtomicU64,
}

impl Deliveries {
    fn intended(&self, change: u64) -> Instant {
        self.begin + Duration::from_secs_f64(change as f64 / self.rate)
    }

    fn record(&self, change: u64) {
        let Some(received) = self.received.get(usize::try_from(change).unwrap_or(usize::MAX)) else {
            return;
        };
        let received = received.fetch_add(1, Ordering::Relaxed) + 1;
        if change < self.first {
            return;
        }
        self.delivered.fetch_add(1, Ordering::Relaxed);
        let late = self.intended(change).elapsed();
        self.each.record(late);
        if received == self.subscribers {
            self.last.record(late);
        }
    }
}

/// Connected subscribers that wait for changes. Dropping it disconnects them.
pub(crate) struct Fanout {
    kind: Kind,
    addresses: Vec<SocketAddr>,
    subscribers: u32,
    streams: JoinSet<()>,
    thread: OwnThread,
    start: tokio::sync::watch::Sender<Option<Arc<Deliveries>>>,
}

impl Fanout {
    /// Opens the subscriptions, spread over the nodes.
    ///
    /// # Errors
    /// If a subscription fails.
    pub(crate) async fn open(kind: Kind, addresses: &[SocketAddr], subscribers: u32) -> anyhow::Result<Self> {
        let (start, deliveries) = tokio::sync::watch::channel(None::<Arc<Deliveries>>);
        let thread = OwnThread::new()?;
        let mut streams = JoinSet::new();
        let mut opened = Vec::new();
        for n in 0..subscribers {
            let address = addresses[n as usize % addresses.len()];
            let (ready, is_ready) = tokio::sync::oneshot::channel();
            opened.push(is_ready);
            let deliveries = deliveries.clone();
            let stream = async move {
                let outcome = match kind {
                    Kind::Brama => subscribe(address, ready, deliveries).await,
                    Kind::Etcd => watch(address, ready, deliveries).await,
                };
                if let Err(error) = outcome {
                    eprintln!("    a subscriber failed: {error:#}");
                }
            };
            streams.spawn_on(stream, thread.handle());
            if n % 50 == 49 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        for each in opened {
            tokio::time::timeout(TIMEOUT, each).await??;
        }
        Ok(Self {
            kind,
            addresses: addresses.to_vec(),
            subscribers,
            streams,
            thread,
            start,
        })
    }

    /// Sends `rate` changes per second, and waits until every subscriber has received all of them,
    /// or until the timeout. The measurement begins here, after all subscribers are connected.
    ///
    /// # Errors
    /// Never, because the addresses are valid. Refused changes are counted.
    pub(crate) async fn drive(self, rate: f64, how_long: Duration, pids: &[u32]) -> anyhow::Result<Figures> {
        let Self {
            kind,
            addresses,
            subscribers,
            mut streams,
            thread,
            start,
        } = self;
        let changes = ((how_long + WARM_UP).as_secs_f64() * rate) as u64;
        let first = (WARM_UP.as_secs_f64() * rate) as u64;
        let deliveries = Arc::new(Deliveries {
            begin: Instant::now() + Duration::from_millis(500),
            rate,
            subscribers,
            first,
            received: (0..changes).map(|_| AtomicU32::new(0)).collect(),
            each: Latencies::new(),
            last: Latencies::new(),
            delivered: AtomicU64::new(0),
        });
        start.send_replace(Some(deliveries.clone()));
        let errors = Arc::new(AtomicU64::new(0));
        let connections = connect::connections(&addresses, 16);
        let mut writes = JoinSet::new();
        let mut meter = None;
        for change in 0..changes {
            let intended = deliveries.intended(change);
            if intended > Instant::now() {
                tokio::time::sleep_until(intended).await;
            }
            if change >= first && meter.is_none() {
                meter = Some(Meter::start(pids));
            }
            let connection = connections[change as usize % connections.len()].clone();
            let errors = errors.clone();
            writes.spawn(async move {
                if write(kind, connection, change).await.is_err() {
                    errors.fetch_add(1, Ordering::Relaxed);
                }
            });
            while writes.try_join_next().is_some() {}
        }
        writes.join_all().await;
        let expected = (changes - first) * u64::from(subscribers);
        let deadline = Instant::now() + TIMEOUT;
        while deliveries.delivered.load(Ordering::Relaxed) < expected && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let took = deliveries.intended(first).elapsed();
        let cost = meter.map(|meter| meter.read()).unwrap_or_default();
        streams.abort_all();
        // The connections must be closed before the next measurement, because closing a thousand
        // connections is work for the servers.
        while streams.join_next().await.is_some() {}
        drop(thread);
        let mut figures = Figures::new(&deliveries.each, took, cost, errors.load(Ordering::Relaxed));
        figures.last_subscriber_ms = Some((
            deliveries.last.quantile_ms(0.5),
            deliveries.last.quantile_ms(0.99),
        ));
        figures.missing = Some(expected.saturating_sub(deliveries.delivered.load(Ordering::Relaxed)));
        Ok(figures)
    }
}

/// A thread for the subscribers. A change with a thousand deliveries delays neither the next change
/// nor a parallel load by more than its CPU time.
struct OwnThread(Option<Runtime>);

impl OwnThread {
    fn new() -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    fn handle(&self) -> &Handle {
        match &self.0 {
            Some(runtime) => runtime.handle(),
            None => unreachable!("the runtime is only taken when this is dropped"),
        }
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        // A runtime cannot be shut down synchronously within another one.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

async fn write(kind: Kind, connection: Connection, change: u64) -> Result<(), String> {
    match kind {
        Kind::Brama => {
            let request = v1::FailureRequest {
                name: Some(circuit(CIRCUIT)),
                reason: Some(change.to_string()),
                ..Default::default()
            };
            connection
                .call::<v1::OutcomeResponse>("/brama.v1.Circuits/Failure", &request)
                .await?;
        }
        Kind::Etcd => {
            let request = etcd::PutRequest {
                key: key(CIRCUIT),
                value: change.to_string().into_bytes(),
            };
            connection
                .call::<etcd::PutResponse>("/etcdserverpb.KV/Put", &request)
                .await?;
        }
    }
    Ok(())
}

type Ready = tokio::sync::oneshot::Sender<()>;
type Start = tokio::sync::watch::Receiver<Option<Arc<Deliveries>>>;

async fn subscribe(address: SocketAddr, ready: Ready, mut start: Start) -> anyhow::Result<()> {
    let request = v1::SubscribeRequest {
        names: vec![circuit(CIRCUIT)],
        ..Default::default()
    };
    let mut messages = Messages::open(address, "/brama.v1.Events/Subscribe", &request, true).await?;
    // The first message contains the position from which the stream continues.
    messages.next::<EventMessage>().await?;
    let _ = ready.send(());
    let deliveries = wait(&mut start).await?;
    loop {
        let message: EventMessage = messages.next().await?;
        if let Some(event) = message.event
            && let Ok(change) = event.reason.parse()
        {
            deliveries.record(change);
        }
    }
}

async fn watch(address: SocketAddr, ready: Ready, mut start: Start) -> anyhow::Result<()> {
    let request = etcd::WatchRequest {
        create_request: Some(etcd::WatchCreateRequest { key: key(CIRCUIT) }),
    };
    let mut messages = Messages::open(address, "/etcdserverpb.Watch/Watch", &request, false).await?;
    let created: etcd::WatchResponse = messages.next().await?;
    anyhow::ensure!(created.created && !created.canceled, "etcd refused to watch");
    let _ = ready.send(());
    let deliveries = wait(&mut start).await?;
    loop {
        let message: etcd::WatchResponse = messages.next().await?;
        for event in message.events {
            let value = event.kv.map(|kv| kv.value).unwrap_or_default();
            if let Ok(change) = String::from_utf8_lossy(&value).parse() {
                deliveries.record(change);
            }
        }
    }
}

async fn wait(start: &mut Start) -> anyhow::Result<Arc<Deliveries>> {
    let deliveries = start.wait_for(Option::is_some).await?;
    deliveries
        .clone()
        .ok_or_else(|| anyhow::anyhow!("the measurement ended before it began"))
}
