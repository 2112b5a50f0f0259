//! A checkout service in Rust. ../../README.md describes it.

use std::env;
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, Uri};
use brama_client::{CallError, Circuit, Client, Policy};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

type Http = hyper_util::client::legacy::Client<HttpConnector, Body>;

async fn charge(http: Http, bank: Uri) -> Result<(), String> {
    match http.get(bank).await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(format!("HTTP status {}", response.status())),
        Err(error) => Err(error.to_string()),
    }
}

async fn checkout(payments: Circuit, http: Http, bank: Uri) -> (StatusCode, &'static str) {
    let limit = Duration::from_secs(10);
    match payments.call_within(limit, charge(http, bank)).await {
        Ok(()) => (StatusCode::OK, "paid\n"),
        Err(CallError::Rejected { .. }) => (StatusCode::SERVICE_UNAVAILABLE, "rejected\n"),
        Err(_) => (StatusCode::BAD_GATEWAY, "failed\n"),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder()
        .endpoints(env::var("BRAMA_ENDPOINTS")?.split(','))
        .credentials_from_env()
        .actor("checkout-rust")
        .timeout(Duration::from_secs(30))
        .unreachable_after(Duration::from_secs(30))
        .connect()
        .await?;
    let payments = client.circuit("payments");
    let policy = Policy::new().max_attempts(3);
    payments.follow_deployment().register(policy).await?;

    let bank: Uri = env::var("PAYMENTS_URL")?.parse()?;
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http();
    let service = axum::Router::new().fallback(move || checkout(payments, http, bank));
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", env::var("PORT")?.parse()?)).await?;
    Ok(axum::serve(listener, service).await?)
}
