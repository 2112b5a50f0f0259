//! A replica of a service. For each of its requests, it makes a guarded call of the upstream.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use axum::body::Body;
use axum::http::{Method, Request, Uri};
use brama_client::{CallError, Circuit, Client, Policy};
use http_body_util::BodyExt;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Semaphore;

use crate::messages::{Call, Micros, Outcome, ReplicaMessage, now, send, stdin_closed};

pub(crate) const CIRCUIT: &str = "payment_api";
/// A call that takes longer has failed.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The consecutive failures that open the breaker of a replica without a cluster.
pub(crate) const OWN_MAX_ATTEMPTS: u32 = 5;
/// The open period of that breaker. bench/README.md compares Brama with the same one. The usual
/// default of a minute would keep the breaker open for the rest of the demo.
pub(crate) const OWN_EXPIRY: Duration = Duration::from_secs(3);
/// Limits the running calls after a stall of the machine. Further requests wait for their turn.
const MAX_CONCURRENT_CALLS: u32 = 100;

/// On a busy machine, an election can outlast the timeout of one attempt to send the last reports.
const FLUSH_ATTEMPTS: u32 = 10;

/// `brama-demo replica`
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// From 0
    #[arg(long)]
    number: usize,
    /// The nodes. The client uses the first one as long as it responds. Without nodes, the replica
    /// has a breaker of its own
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<String>,
    #[arg(long)]
    upstream: String,
    /// The mean number of requests in a second
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Replicas with the same origin, number and rate have their requests at the same times
    #[arg(long)]
    origin: Micros,
}

type Http = hyper_util::client::legacy::Client<HttpConnector, Body>;

/// The name under which the cluster knows a replica.
pub(crate) fn host(number: usize) -> String {
    format!("replica-{}", number + 1)
}

/// Makes calls until standard input is closed. Then sends the remaining reports.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let client = connect(&args).await?;
    let uri: Uri = format!("http://{}/pay?replica={}", args.upstream, args.number).parse()?;
    let running = Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS as usize));
    tokio::select! {
        result = make_calls(&args, client.circuit(CIRCUIT), uri, &running) => result?,
        () = stdin_closed() => {}
    }
    // Wait for the running calls, so that each one is counted.
    let _permits = running.acquire_many(MAX_CONCURRENT_CALLS).await?;
    flush(&client).await?;
    let reports = client.report_stats();
    send(&ReplicaMessage::Stopped {
        lost_reports: reports.dropped + reports.unknown + reports.refused + reports.not_found,
    });
    Ok(())
}

async fn flush(client: &Client) -> anyhow::Result<()> {
    for _ in 1..FLUSH_ATTEMPTS {
        if client.flush().await.is_ok() {
            return Ok(());
        }
    }
    client.flush().await.context("some reports could not be sent")
}

async fn connect(args: &Args) -> anyhow::Result<Client> {
    let builder = Client::builder().actor("checkout").origin(host(args.number));
    if !args.endpoints.is_empty() {
        let builder = builder.standalone(false).endpoints(&args.endpoints);
        return Ok(builder.begin_with_first().connect_lazy()?);
    }
    // The circuit of a standalone client is an ordinary breaker: closed, open, and one probe.
    let client = builder.standalone(true).connect_lazy()?;
    let policy = Policy {
        max_attempts: Some(OWN_MAX_ATTEMPTS),
        ..Policy::new().expiry(OWN_EXPIRY)
    };
    client.circuit(CIRCUIT).register(policy).await?;
    Ok(client)
}

async fn make_calls(args: &Args, circuit: Circuit, uri: Uri, running: &Arc<Semaphore>) -> anyhow::Result<()> {
    let http: Http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http();
    let started_at = now();
    for due_at in request_times(args).skip_while(|due_at| *due_at < started_at) {
        tokio::time::sleep(Duration::from_micros(due_at.saturating_sub(now()))).await;
        let permit = running.clone().acquire_owned().await?;
        let (circuit, http, uri) = (circuit.clone(), http.clone(), uri.clone());
        tokio::spawn(async move {
            let began_at = now();
            let outcome = match circuit.call_within(CALL_TIMEOUT, pay(http, uri)).await {
                Ok(()) => Outcome::Answered,
                Err(CallError::Inner(_)) => Outcome::Failed,
                Err(CallError::Rejected { .. }) => Outcome::Rejected,
                Err(CallError::Cluster(error)) => {
                    eprintln!("{error}");
                    Outcome::Rejected
                }
            };
            send(&ReplicaMessage::Ended(Call {
                due_at,
                began_at,
                ended_at: now(),
                outcome,
            }));
            drop(permit);
        });
    }
    Ok(())
}

/// The times of a Poisson process, like those of independent customers.
fn request_times(args: &Args) -> impl Iterator<Item = Micros> {
    let mut random = SmallRng::seed_from_u64(args.origin.wrapping_add(args.number as u64));
    let mean_pause = 1e6 / f64::from(args.rate);
    std::iter::successors(Some(args.origin), move |previous| {
        let pause = -mean_pause * (1.0 - random.random::<f64>()).ln();
        Some(previous + pause as Micros)
    })
    .skip(1)
}

async fn pay(http: Http, uri: Uri) -> anyhow::Result<()> {
    let request = Request::builder()
        .method(Method::POST)
        .uri(uri)
        .body(Body::empty())?;
    let response = http.request(request).await?;
    let status = response.status();
    // Read the whole body, so that the connection can be reused.
    let body = response.into_body().collect().await?.to_bytes();
    if !status.is_success() {
        bail!("{status}: {}", String::from_utf8_lossy(&body));
    }
    Ok(())
}
