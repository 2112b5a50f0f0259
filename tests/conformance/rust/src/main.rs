//! The driver of the Rust client. tests/conformance/README.md specifies its commands.

mod calls;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use brama_client::{
    CallError, CircuitName, Classified, Client, ClientEvent, Error, Events, Expiry, Failure, Mode,
    OnUnreachable, OwnedPermit, Policy, Subscription,
};
use futures::StreamExt;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::calls::{Calls, FanOut};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Command {
    Features,
    Create(Settings),
    Register(Declaration),
    Calls(Calls),
    FanOut(FanOut),
    Begin { name: CircuitName, call: String },
    Item { call: String },
    End(Ending),
    ReadyIn { name: CircuitName },
    WaitReady { name: CircuitName, timeout_ms: u64 },
    Flush,
    Subscribe { name: CircuitName },
    Events,
    Health,
    Hooks,
    Status { name: CircuitName },
    Close { timeout_ms: u64 },
}

#[derive(Deserialize)]
struct Settings {
    report_interval_ms: Option<u64>,
    acquire_timeout_ms: Option<u64>,
    unreachable_after_ms: Option<u64>,
    on_unreachable: Option<String>,
    standalone: Option<bool>,
    drop_limit_ms: Option<u64>,
}

#[derive(Deserialize)]
struct Declaration {
    name: CircuitName,
    policy: Options,
    follow_deployment: Option<bool>,
}

#[derive(Deserialize)]
struct Options {
    max_attempts: Option<u32>,
    expiry_ms: Option<u64>,
    failure_rate_threshold: Option<f64>,
    initial_expiry_ms: Option<u64>,
    max_expiry_ms: Option<u64>,
    half_open_successes: Option<u32>,
    adaptive: Option<bool>,
}

#[derive(Deserialize)]
struct Ending {
    call: String,
    outcome: String,
    reason: Option<String>,
    class: Option<String>,
    status: Option<u16>,
    retry_after_ms: Option<u64>,
}

/// What the hooks have seen.
#[derive(Default, Serialize)]
struct Seen {
    #[serde(flatten)]
    outcomes: HashMap<&'static str, u64>,
    connectivity: Vec<bool>,
}

#[derive(Clone, Default)]
struct SharedSeen(Arc<Mutex<Seen>>);

impl SharedSeen {
    fn with<T>(&self, access: impl FnOnce(&mut Seen) -> T) -> T {
        access(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[derive(Default)]
struct Driver {
    /// It stays after `close`, for `health`.
    client: Option<Client>,
    seen: SharedSeen,
    calls: HashMap<String, OwnedPermit>,
    subscription: Option<Events>,
    events: Vec<&'static str>,
}

impl Driver {
    async fn run(&mut self, command: Command) -> Fallible<Value> {
        match command {
            Command::Features => {
                return Ok(
                    json!({ "features": ["standalone", "causes", "fan_out", "inside", "never_fails"] }),
                );
            }
            Command::Create(settings) => self.client = Some(create(&settings, &self.seen)?),
            Command::Register(declaration) => self.register(declaration).await?,
            Command::Calls(calls) => return calls.make(self.client()?).await,
            Command::FanOut(calls) => return Ok(calls.make(self.client()?).await),
            Command::Begin { name, call } => return self.begin(name, call).await,
            Command::Item { call } => self.calls.get_mut(&call).ok_or("there is no such call")?.item(),
            Command::End(ending) => self.end(ending)?,
            Command::ReadyIn { name } => {
                let left = self.client()?.named(name).ready_in();
                return Ok(json!({ "ready_in_ms": u64::try_from(left.as_nanos().div_ceil(1_000_000))? }));
            }
            Command::WaitReady { name, timeout_ms } => {
                let (circuit, timeout) = (self.client()?.named(name), Duration::from_millis(timeout_ms));
                return Ok(json!({ "ready": circuit.wait_ready(timeout).await }));
            }
            Command::Flush => self.client()?.flush().await?,
            Command::Status { name } => {
                self.client()?.flush().await?;
                let status = self.client()?.named(name).status().await?;
                return Ok(json!({ "state": status.state.name(), "failure_count": status.failure_count }));
            }
            Command::Subscribe { name } => {
                self.subscription = Some(
                    self.client()?
                        .subscribe(Subscription::new().circuit(name))
                        .await?,
                );
            }
            Command::Events => return self.events().await,
            Command::Health => return Ok(health(self.client()?)),
            Command::Hooks => return Ok(self.seen.with(|seen| json!(seen))),
            Command::Close { timeout_ms } => {
                self.client()?
                    .with_timeout(Duration::from_millis(timeout_ms))
                    .close()
                    .await;
            }
        }
        Ok(json!({}))
    }

    fn client(&self) -> Fallible<&Client> {
        self.client.as_ref().ok_or_else(|| "there is no client".into())
    }

    async fn register(&self, declaration: Declaration) -> Fallible<()> {
        let Declaration {
            name,
            policy: options,
            follow_deployment,
        } = declaration;
        let policy = Policy {
            max_attempts: options.max_attempts,
            expiry: options.expiry_ms.map(Expiry::Ms),
            failure_rate_threshold: options.failure_rate_threshold,
            initial_expiry_ms: options.initial_expiry_ms,
            max_expiry_ms: options.max_expiry_ms,
            half_open_successes: options.half_open_successes,
            adaptive: options.adaptive,
            ..Policy::default()
        };
        let circuit = self.client()?.with_timeout(Duration::from_secs(3)).named(name);
        let circuit = match follow_deployment {
            Some(true) => circuit.follow_deployment(),
            Some(false) => circuit.keep_policy(),
            None => circuit,
        };
        match circuit.register(policy).await {
            Err(error @ (Error::InvalidArgument { .. } | Error::LimitReached { .. })) => Err(error.into()),
            // Without an answer, the client registers the circuit later.
            _ => Ok(()),
        }
    }

    async fn begin(&mut self, name: CircuitName, call: String) -> Fallible<Value> {
        let circuit = self.client()?.named(name);
        match circuit.try_acquire().await {
            Ok(permit) => {
                self.calls.insert(call, permit.into_owned());
                Ok(json!({ "admitted": true }))
            }
            Err(CallError::Rejected {
                reason,
                retry_after,
                shedding_cause,
                ..
            }) => {
                let ms = retry_after.map(|time| time.as_secs_f64() * 1000.0);
                Ok(json!({
                    "admitted": false,
                    "reason": reason.as_deref(),
                    "retry_after_ms": ms,
                    "shedding_cause": shedding_cause.map(|cause| cause.name()),
                }))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn events(&mut self) -> Fallible<Value> {
        let stream = self.subscription.as_mut().ok_or("there is no subscription")?;
        while let Ok(Some(item)) = tokio::time::timeout(Duration::from_millis(50), stream.next()).await {
            if let ClientEvent::Event { event, .. } = item? {
                self.events.push(event.kind.name());
            }
        }
        Ok(json!({ "events": self.events }))
    }

    fn end(&mut self, ending: Ending) -> Fallible<()> {
        let permit = self.calls.remove(&ending.call).ok_or("there is no such call")?;
        let status = ending.status.map(StatusCode::from_u16).transpose()?;
        match (ending.outcome.as_str(), status) {
            ("success", _) => permit.success(),
            ("ignored", _) => permit.ignore(),
            ("cancelled", _) => drop(permit),
            ("response", Some(status)) => _ = permit.responded(status, &HeaderMap::new(), &[]),
            ("failure", Some(status)) => {
                permit.complete(Classified::from_error(&std::io::Error::other(status.to_string())))
            }
            ("failure", None) => {
                let mut failure = Failure::new(ending.reason.unwrap_or_default());
                if let Some(class) = ending.class {
                    failure = failure.class(class);
                }
                failure.retry_after = ending.retry_after_ms.map(Duration::from_millis);
                permit.failed(failure);
            }
            (other, _) => return Err(format!("{other} is no outcome").into()),
        }
        Ok(())
    }
}

fn health(client: &Client) -> Value {
    let stats = client.report_stats();
    json!({
        "connected": client.health().mode == Mode::Connected,
        "dropped": stats.dropped + stats.unknown + stats.refused,
        "last_error": client.last_error().as_deref(),
    })
}

fn create(settings: &Settings, seen: &SharedSeen) -> Fallible<Client> {
    let outcomes = ["success", "failure", "ignored", "rejected"].map(|outcome| (outcome, 0));
    seen.with(|seen| seen.outcomes = outcomes.into());
    let (calls, changes) = (seen.clone(), seen.clone());
    let mut builder = Client::builder()
        .on_call(move |_, outcome, _| {
            calls.with(|seen| *seen.outcomes.entry(outcome.name()).or_default() += 1)
        })
        .on_connectivity(move |is_online| changes.with(|seen| seen.connectivity.push(is_online)))
        .timeout(TIMEOUT)
        .on_unreachable(match settings.on_unreachable.as_deref() {
            Some("allow") => OnUnreachable::Allow,
            Some("reject") => OnUnreachable::Reject,
            _ => OnUnreachable::LocalBreaker,
        });
    // The scenarios look for the text of an error, unless they set the variable.
    if std::env::var_os("BRAMA_REASONS").is_none() {
        builder = builder.reasons(brama_client::Reasons::Text);
    }
    if let Some(ms) = settings.report_interval_ms {
        builder = builder.report_interval(Duration::from_millis(ms));
    }
    if let Some(ms) = settings.acquire_timeout_ms {
        builder = builder.acquire_timeout(Duration::from_millis(ms));
    }
    if let Some(ms) = settings.unreachable_after_ms {
        builder = builder.unreachable_after(Duration::from_millis(ms));
    }
    if let Some(ms) = settings.drop_limit_ms {
        builder = builder.drop_limit(Duration::from_millis(ms));
    }
    if let Some(is_standalone) = settings.standalone {
        builder = builder.standalone(is_standalone);
    }
    Ok(builder.connect_lazy()?)
}

fn main() -> Fallible<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_env_filter("warn")
        .init();
    // The worker runs the client's tasks while this thread waits for a command.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let mut driver = Driver::default();
    for line in std::io::stdin().lines() {
        let answer = runtime.block_on(driver.run(serde_json::from_str(&line?)?));
        println!(
            "{}",
            answer.unwrap_or_else(|error| json!({ "error": error.to_string() }))
        );
    }
    Ok(())
}
