//! The driver of the Rust client. tests/conformance/README.md specifies its commands.

use std::collections::HashMap;
use std::time::Duration;

use brama_client::{
    CallError, Circuit, CircuitName, Client, ClientEvent, Error, Events, Expiry, Failure, OnUnreachable,
    OwnedPermit, Policy, Subscription,
};
use futures::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Command {
    Features,
    Create(Settings),
    Register {
        name: CircuitName,
        policy: Options,
    },
    Calls {
        name: CircuitName,
        outcomes: String,
        error: Option<String>,
    },
    Begin {
        name: CircuitName,
        call: String,
    },
    End(Ending),
    Flush,
    Subscribe {
        name: CircuitName,
    },
    Events,
    Status {
        name: CircuitName,
    },
    Close {
        timeout_ms: u64,
    },
}

#[derive(Deserialize)]
struct Settings {
    report_interval_ms: Option<u64>,
    acquire_timeout_ms: Option<u64>,
    unreachable_after_ms: Option<u64>,
    on_unreachable: Option<String>,
}

#[derive(Deserialize)]
struct Options {
    max_attempts: Option<u32>,
    expiry_ms: Option<u64>,
}

#[derive(Deserialize)]
struct Ending {
    call: String,
    outcome: String,
    reason: Option<String>,
    class: Option<String>,
    retry_after_ms: Option<u64>,
}

#[derive(Default)]
struct Driver {
    client: Option<Client>,
    calls: HashMap<String, OwnedPermit>,
    subscription: Option<Events>,
    events: Vec<&'static str>,
}

impl Driver {
    async fn run(&mut self, command: Command) -> Fallible<Value> {
        match command {
            Command::Features => return Ok(json!({ "features": [] })),
            Command::Create(settings) => self.client = Some(create(&settings)?),
            Command::Register { name, policy } => self.register(name, &policy).await?,
            Command::Calls {
                name,
                outcomes,
                error,
            } => {
                return calls(&self.client()?.named(name), &outcomes, &error.unwrap_or_default()).await;
            }
            Command::Begin { name, call } => return self.begin(name, call).await,
            Command::End(ending) => self.end(ending)?,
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
            Command::Close { timeout_ms } => {
                self.client()?
                    .with_timeout(Duration::from_millis(timeout_ms))
                    .close()
                    .await;
                self.client = None;
            }
        }
        Ok(json!({}))
    }

    fn client(&self) -> Fallible<&Client> {
        self.client.as_ref().ok_or_else(|| "there is no client".into())
    }

    async fn register(&self, name: CircuitName, options: &Options) -> Fallible<()> {
        let policy = Policy {
            max_attempts: options.max_attempts,
            expiry: options.expiry_ms.map(Expiry::Ms),
            ..Policy::default()
        };
        let circuit = self.client()?.with_timeout(Duration::from_secs(3)).named(name);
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
                reason, retry_after, ..
            }) => {
                let ms = retry_after.map(|time| time.as_secs_f64() * 1000.0);
                Ok(json!({ "admitted": false, "reason": reason.as_deref(), "retry_after_ms": ms }))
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
        match ending.outcome.as_str() {
            "success" => permit.success(),
            "ignored" => permit.ignore(),
            "cancelled" => drop(permit),
            "failure" => {
                let mut failure = Failure::new(ending.reason.unwrap_or_default());
                if let Some(class) = ending.class {
                    failure = failure.class(class);
                }
                failure.retry_after = ending.retry_after_ms.map(Duration::from_millis);
                permit.failed(failure);
            }
            other => return Err(format!("{other} is no outcome").into()),
        }
        Ok(())
    }
}

fn create(settings: &Settings) -> Fallible<Client> {
    let endpoints = std::env::var("BRAMA_ENDPOINTS")?;
    let mut builder = Client::builder()
        .endpoints(endpoints.split(','))
        .credentials_from_env()
        .timeout(TIMEOUT)
        .on_unreachable(match settings.on_unreachable.as_deref() {
            Some("allow") => OnUnreachable::Allow,
            Some("reject") => OnUnreachable::Reject,
            _ => OnUnreachable::LocalBreaker,
        });
    if let Some(ms) = settings.report_interval_ms {
        builder = builder.report_interval(Duration::from_millis(ms));
    }
    if let Some(ms) = settings.acquire_timeout_ms {
        builder = builder.acquire_timeout(Duration::from_millis(ms));
    }
    if let Some(ms) = settings.unreachable_after_ms {
        builder = builder.unreachable_after(Duration::from_millis(ms));
    }
    Ok(builder.connect_lazy()?)
}

async fn calls(circuit: &Circuit, outcomes: &str, error: &str) -> Fallible<Value> {
    let mut rejected = 0_usize;
    for letter in outcomes.chars() {
        let result = if letter == 'f' { Err(error) } else { Ok(()) };
        match circuit.call(std::future::ready(result)).await {
            Ok(()) | Err(CallError::Inner(_)) => {}
            Err(CallError::Rejected { .. }) => rejected += 1,
            Err(CallError::Cluster(error)) => return Err(error.into()),
        }
    }
    Ok(json!({ "admitted": outcomes.len() - rejected, "rejected": rejected }))
}

fn main() -> Fallible<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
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
