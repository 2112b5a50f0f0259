//! The upstream service: an HTTP server with a pool of workers, which records every request.
//!
//! Like most real servers, it has no limit for its queue, and it also works on a request whose
//! caller has given up. Its work is a sleep, so an overload costs no processor time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};

use crate::messages::{Fault, Listening, Micros, UpstreamRequest, now, send, stdin_closed};

/// The demo sends about 10,000 requests.
const MAX_RECORDED: usize = 200_000;

/// `brama-demo upstream`
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// The requests on which the server works at a time
    #[arg(long)]
    workers: usize,
    /// How long a worker needs for a request, in milliseconds
    #[arg(long)]
    work_ms: u64,
}

struct Upstream {
    workers: Semaphore,
    work: Duration,
    fault: Mutex<Option<Fault>>,
    requests: Mutex<Vec<UpstreamRequest>>,
}

#[derive(Deserialize)]
struct Caller {
    replica: usize,
}

type Response = (StatusCode, &'static str);

/// Serves until standard input is closed.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", 0))
        .await
        .context("no free port for the upstream")?;
    let address = listener.local_addr()?.to_string();
    let upstream = Upstream {
        workers: Semaphore::new(args.workers),
        work: Duration::from_millis(args.work_ms),
        fault: Mutex::default(),
        requests: Mutex::default(),
    };
    let routes = Router::new()
        .route("/pay", post(pay))
        .route("/fault", post(set_fault))
        .route("/requests", get(requests))
        .with_state(Arc::new(upstream));
    send(&Listening { address });
    axum::serve(listener, routes)
        .with_graceful_shutdown(stdin_closed())
        .await?;
    Ok(())
}

async fn pay(State(upstream): State<Arc<Upstream>>, Query(caller): Query<Caller>) -> Response {
    // The task outlives this handler, which ends when its caller disconnects.
    let response = tokio::spawn(async move { upstream.serve(caller.replica).await }).await;
    response.unwrap_or((StatusCode::INTERNAL_SERVER_ERROR, "the worker has died"))
}

impl Upstream {
    async fn serve(&self, replica: usize) -> Response {
        let received_at = now();
        // The fault at arrival decides, because summaries assign requests to phases by arrival.
        let response = match *self.fault.lock().await {
            Some(Fault::Outage) => (StatusCode::SERVICE_UNAVAILABLE, "payments are unavailable"),
            Some(Fault::ExpiredKey { replica: sick }) if sick == replica => {
                // Without such a code, a 401 can be the mistake of one user, and stops nobody.
                (StatusCode::UNAUTHORIZED, "api_key_expired")
            }
            _ => (StatusCode::OK, "paid"),
        };
        self.work().await;
        let mut requests = self.requests.lock().await;
        if requests.len() < MAX_RECORDED {
            requests.push(UpstreamRequest {
                replica,
                received_at,
                responded_at: now(),
                failed: !response.0.is_success(),
            });
        }
        response
    }

    /// Waits for a worker, in the order of arrival, and keeps it busy.
    async fn work(&self) {
        let _worker = self.workers.acquire().await;
        let factor = match *self.fault.lock().await {
            Some(Fault::Slow { factor }) => factor,
            _ => 1,
        };
        tokio::time::sleep(self.work * factor).await;
    }
}

/// Changes the fault, and returns the time of the change.
async fn set_fault(State(upstream): State<Arc<Upstream>>, Json(fault): Json<Option<Fault>>) -> Json<Micros> {
    *upstream.fault.lock().await = fault;
    Json(now())
}

async fn requests(State(upstream): State<Arc<Upstream>>) -> Json<Vec<UpstreamRequest>> {
    Json(upstream.requests.lock().await.clone())
}
