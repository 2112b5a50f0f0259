//! One replica of the service, in a process of its own. It makes guarded calls to a dependency that
//! fails again and again, and follows the events of the cluster.
//!
//! The process reads [`Command`]s from its standard input and writes [`Message`]s to its standard
//! output: JSON, one on each line. It ends with SIGTERM, or at the end of its input.

use std::fmt;
use std::ops::AddAssign;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use brama_client::{
    CallError, CallOutcome, CircuitName, Client, ClientEvent, From as Begin, HealthEvent, Policy,
    ReportStats, Subscription, WatchItem, WithinError,
};
use futures::StreamExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt, Stdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{RwLock, mpsc};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The scope of the service's circuits.
pub(super) const SCOPE: &str = "service";
/// The scope of the circuits that the scenario registers to cause an event.
pub(super) const MARKERS: &str = "markers";
/// The longest time of a guarded call: until it is admitted, and then until it has a result.
pub(super) const CALL_TIMEOUT: Duration = ACQUIRE_TIMEOUT.saturating_add(RESULT_TIMEOUT);
const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(200);
const RESULT_TIMEOUT: Duration = Duration::from_millis(100);
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);
/// How long the service waits at its start for the registration of a circuit.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval of the calls of each circuit.
const CALL_INTERVAL: Duration = Duration::from_millis(25);
/// The pause before another attempt to open a stream.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The interval at which a thread checks whether the system runs this process.
const STALL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of waiting messages.
const QUEUE_CAPACITY: usize = 1000;

/// Whose calls a circuit guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    AllReplicas,
    Replica(u32),
}

impl Owner {
    pub(super) fn identifier(self) -> String {
        match self {
            Self::AllReplicas => "shared".to_owned(),
            Self::Replica(number) => format!("replica-{number}"),
        }
    }

    /// The policy in the code of the service. No two circuits have the same.
    pub(super) fn policy(self) -> Policy {
        let max_attempts = match self {
            Self::AllReplicas => 2,
            Self::Replica(number) => 2 + number,
        };
        Policy::new()
            .max_attempts(max_attempts)
            .expiry(Duration::from_millis(200))
            .probe_timeout(Duration::from_secs(1))
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllReplicas => f.write_str("all replicas together"),
            Self::Replica(number) => write!(f, "replica {number}"),
        }
    }
}

/// What the scenario sends to a replica.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    /// Make no more calls, report all outcomes within this time, and send [`Message::Paused`].
    Pause {
        /// Zero: report nothing.
        flush_within: Duration,
    },
    /// Make calls again.
    Resume,
}

/// What a replica sends to the scenario.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// A stream has delivered this circuit of the scope [`MARKERS`].
    Delivered { stream: StreamKind, marker: String },
    /// A stream has ended.
    Ended { stream: StreamKind, error: String },
    /// No call is in progress. The last message of the process is of this kind, too.
    Paused(Report),
}

/// How a replica follows the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum StreamKind {
    Subscription,
    Watch,
}

impl StreamKind {
    pub(super) const ALL: [Self; 2] = [Self::Subscription, Self::Watch];
}

impl fmt::Display for StreamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Subscription => "subscription",
            Self::Watch => "watch",
        })
    }
}

/// What a replica has observed since its start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The calls of the circuit that all replicas share.
    pub(super) shared: Calls,
    /// The calls of the replica's own circuit.
    pub(super) own: Calls,
    /// What the client says about their outcomes.
    pub(super) outcomes: Outcomes,
    /// What has happened since the last report.
    pub(super) recent: Recent,
}

/// The number of calls by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Calls {
    pub(super) successes: u64,
    pub(super) failures: u64,
    /// Of the failures: timeouts after a wait for the cluster or a stall, which do not count.
    pub(super) ignored: u64,
    pub(super) rejected: u64,
}

/// A copy of [`ReportStats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outcomes {
    pub(super) waiting: u64,
    pub(super) acknowledged: u64,
    pub(super) dropped: u64,
    pub(super) unknown: u64,
    pub(super) refused: u64,
    pub(super) not_found: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Recent {
    /// The calls of both circuits.
    pub(super) calls: Calls,
    /// Calls that were neither made nor rejected.
    pub(super) undecided: u64,
    /// The error of the last one.
    pub(super) last_error: String,
    pub(super) longest_call: Duration,
    /// The longest time for which the system did not run this process.
    pub(super) longest_stall: Duration,
    /// Whether the client has decided without the cluster.
    pub(super) was_degraded: bool,
}

type CallResult = Result<(), CallError<WithinError<&'static str>>>;

impl Report {
    fn add_outcome(&mut self, name: &CircuitName, outcome: CallOutcome) {
        let is_shared = name.identifier.as_str() == Owner::AllReplicas.identifier();
        let calls = if is_shared {
            &mut self.shared
        } else {
            &mut self.own
        };
        calls.ignored += u64::from(outcome == CallOutcome::Ignored);
    }

    fn add(&mut self, owner: Owner, result: CallResult, took: Duration) {
        let mut call = Calls::default();
        match result {
            Ok(()) => call.successes = 1,
            Err(CallError::Inner(_)) => call.failures = 1,
            Err(CallError::Rejected { .. }) => call.rejected = 1,
            Err(CallError::Cluster(error)) => {
                self.recent.undecided += 1;
                self.recent.last_error = error.to_string();
            }
        }
        match owner {
            Owner::AllReplicas => self.shared += call,
            Owner::Replica(_) => self.own += call,
        }
        self.recent.calls += call;
        self.recent.longest_call = self.recent.longest_call.max(took);
    }
}

impl AddAssign for Calls {
    fn add_assign(&mut self, other: Self) {
        self.successes += other.successes;
        self.failures += other.failures;
        self.ignored += other.ignored;
        self.rejected += other.rejected;
    }
}

impl AddAssign for Outcomes {
    fn add_assign(&mut self, other: Self) {
        self.waiting += other.waiting;
        self.acknowledged += other.acknowledged;
        self.dropped += other.dropped;
        self.unknown += other.unknown;
        self.refused += other.refused;
        self.not_found += other.not_found;
    }
}

impl From<ReportStats> for Outcomes {
    fn from(stats: ReportStats) -> Self {
        Self {
            waiting: stats.waiting,
            acknowledged: stats.acknowledged,
            dropped: stats.dropped,
            unknown: stats.unknown,
            refused: stats.refused,
            not_found: stats.not_found,
        }
    }
}

/// Runs one replica until SIGTERM, or until the end of the input.
///
/// # Errors
/// If an endpoint is invalid, or the output cannot be written.
pub async fn service_replica(endpoints: &[String], number: u32) -> anyhow::Result<()> {
    let mut termination = signal(SignalKind::terminate())?;
    let mut commands = read_commands();
    let (sender, mut messages) = mpsc::channel(QUEUE_CAPACITY);
    let replica = Replica::start(endpoints, number, &sender)?;
    let mut output = tokio::io::stdout();
    let mut paused = None;
    loop {
        tokio::select! {
            Some(message) = messages.recv() => write(&mut output, &message).await?,
            command = commands.recv() => match command {
                Some(Command::Pause { flush_within }) => {
                    paused = Some(replica.gate.clone().write_owned().await);
                    replica.flush(flush_within).await;
                    write(&mut output, &Message::Paused(replica.report())).await?;
                }
                Some(Command::Resume) => paused = None,
                None => return Ok(()),
            },
            _ = termination.recv() => {
                drop(paused);
                // Calls in progress get their results.
                let _last = replica.gate.write().await;
                replica.client.clone().close().await;
                return write(&mut output, &Message::Paused(replica.report())).await;
            }
        }
    }
}

/// Reads commands on a thread. Tokio cannot cancel a read of the standard input, so the process
/// would wait for it after SIGTERM.
fn read_commands() -> mpsc::Receiver<Command> {
    let (sender, commands) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let command = match serde_json::from_str(&line) {
                Ok(command) => command,
                Err(error) => return eprintln!("a replica received no command: {line} ({error})"),
            };
            if sender.blocking_send(command).is_err() {
                return;
            }
        }
    });
    commands
}

async fn write(output: &mut Stdout, message: &Message) -> anyhow::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line).await?;
    Ok(output.flush().await?)
}

struct Replica {
    client: Client,
    /// Each call holds it for reading.
    gate: Arc<RwLock<()>>,
    observed: Arc<Mutex<Report>>,
    _tasks: JoinSet<()>,
}

impl Replica {
    fn start(endpoints: &[String], number: u32, messages: &mpsc::Sender<Message>) -> anyhow::Result<Self> {
        let observed = Arc::new(Mutex::new(Report::default()));
        let hooked = observed.clone();
        let client = Client::builder()
            .endpoints(endpoints)
            .on_call(move |name, outcome, _| hooked.lock().add_outcome(name, outcome))
            .acquire_timeout(ACQUIRE_TIMEOUT)
            .unreachable_after(UNREACHABLE_AFTER)
            .connect_lazy()?;
        let gate = Arc::new(RwLock::new(()));
        measure_stalls(Arc::downgrade(&observed))?;
        let mut tasks = JoinSet::new();
        tasks.spawn(follow_health(client.clone(), observed.clone()));
        for owner in [Owner::AllReplicas, Owner::Replica(number)] {
            tasks.spawn(make_calls(client.clone(), owner, gate.clone(), observed.clone()));
        }
        tasks.spawn(follow_subscription(client.clone(), messages.clone()));
        tasks.spawn(follow_watch(client.clone(), messages.clone()));
        Ok(Self {
            client,
            gate,
            observed,
            _tasks: tasks,
        })
    }

    /// Waits until all outcomes are reported, or until the time is over.
    async fn flush(&self, within: Duration) {
        let flushed = async {
            while self.client.flush().await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        // Outcomes that still wait are in the report.
        let _ = tokio::time::timeout(within, flushed).await;
    }

    fn report(&self) -> Report {
        let mut observed = self.observed.lock();
        observed.outcomes = self.client.report_stats().into();
        let report = observed.clone();
        observed.recent = Recent::default();
        report
    }
}

/// The service: it registers its circuit, and continues if there is no answer.
async fn make_calls(client: Client, owner: Owner, gate: Arc<RwLock<()>>, observed: Arc<Mutex<Report>>) {
    let circuit = client.scoped(SCOPE, owner.identifier());
    let hasty = client
        .with_timeout(REGISTER_TIMEOUT)
        .named(circuit.name().clone());
    let _ = hasty.register_with(owner.policy()).await;
    let mut interval = tokio::time::interval(CALL_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        interval.tick().await;
        let _in_progress = gate.read().await;
        let began = Instant::now();
        let result = circuit.call_within(RESULT_TIMEOUT, call_dependency()).await;
        observed.lock().add(owner, result, began.elapsed());
    }
}

/// The dependency works, then fails, then hangs. All replicas see the same, because it follows the
/// clock of the machine.
async fn call_dependency() -> Result<(), &'static str> {
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    match time.as_millis() % 2000 {
        0..1200 => {
            tokio::time::sleep(Duration::from_millis(2)).await;
            Ok(())
        }
        1200..1600 => Err("the dependency is down"),
        _ => std::future::pending().await,
    }
}

async fn follow_health(client: Client, observed: Arc<Mutex<Report>>) {
    let mut events = client.health_events();
    while let Some(event) = events.next().await {
        if event == HealthEvent::Degraded {
            observed.lock().recent.was_degraded = true;
        }
    }
}

async fn follow_subscription(client: Client, messages: mpsc::Sender<Message>) {
    let stream = StreamKind::Subscription;
    let subscription = Subscription::new().from(Begin::Oldest).follow_new_cluster();
    let mut events = loop {
        match client.subscribe(subscription.clone()).await {
            Ok(events) => break events,
            // There is no cluster yet.
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    };
    let error = loop {
        match events.next().await {
            Some(Ok(ClientEvent::Event { event, .. })) => {
                delivered(stream, event.name.as_ref(), &messages).await;
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => break error.to_string(),
            None => break "without an error".to_owned(),
        }
    };
    // The scenario may have ended.
    let _ = messages.send(Message::Ended { stream, error }).await;
}

async fn follow_watch(client: Client, messages: mpsc::Sender<Message>) {
    let stream = StreamKind::Watch;
    let mut watch = loop {
        match client.watch([]).await {
            Ok(watch) => break watch,
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    };
    let error = loop {
        match watch.next().await {
            Some(Ok(WatchItem::Snapshot { circuits, .. })) => {
                for circuit in circuits {
                    delivered(stream, Some(&circuit.name), &messages).await;
                }
            }
            Some(Ok(WatchItem::Event(event))) => delivered(stream, event.name.as_ref(), &messages).await,
            Some(Ok(_)) => {}
            Some(Err(error)) => break error.to_string(),
            None => break "without an error".to_owned(),
        }
    };
    let _ = messages.send(Message::Ended { stream, error }).await;
}

/// Tells the scenario if this is one of its markers.
async fn delivered(stream: StreamKind, name: Option<&CircuitName>, messages: &mpsc::Sender<Message>) {
    if let Some(name) = name
        && name.scope.as_deref() == Some(MARKERS)
    {
        let marker = name.identifier.to_string();
        let _ = messages.send(Message::Delivered { stream, marker }).await;
    }
}

/// Measures on a thread how long the system does not run this process. On a busy machine, such a
/// stall prolongs calls. A client that blocks its runtime does not affect the thread.
fn measure_stalls(observed: Weak<Mutex<Report>>) -> std::io::Result<()> {
    let measure = move || {
        loop {
            let began = Instant::now();
            std::thread::sleep(STALL_INTERVAL);
            let stall = began.elapsed().saturating_sub(STALL_INTERVAL);
            let Some(observed) = observed.upgrade() else {
                return;
            };
            let mut report = observed.lock();
            report.recent.longest_stall = report.recent.longest_stall.max(stall);
        }
    };
    std::thread::Builder::new()
        .name("stalls".to_owned())
        .spawn(measure)?;
    Ok(())
}
