//! The driver of the Rust client. tests/integrations/sdks/README.md specifies its commands.

mod databases;

use std::fmt::Display;
use std::time::Duration;

use anyhow::{bail, ensure};
use brama_client::{CallError, Classified, Client, HttpStatus, Policy};
use reqwest::Response;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Command {
    Libraries,
    Register { circuit: String },
    Call(Call),
    Flush,
}

#[derive(Deserialize)]
struct Call {
    circuit: String,
    library: String,
    url: String,
    timeout_ms: u64,
    #[serde(default)]
    statement: String,
    #[serde(default)]
    command: Vec<String>,
}

impl Call {
    async fn make(self, client: &Client, web: &reqwest::Client) -> anyhow::Result<Value> {
        ensure!(
            reqwest::Url::parse(&self.url)?.host_str() == Some("127.0.0.1"),
            "{} is not on the loopback",
            self.url
        );
        let (circuit, timeout) = (
            client.circuit(&self.circuit),
            Duration::from_millis(self.timeout_ms),
        );
        let request = async || web.get(&self.url).timeout(timeout).send().await;
        Ok(match self.library.as_str() {
            "reqwest" => {
                let work = async { request().await?.error_for_status() };
                answer(circuit.call_with(work, Classified::from_result).await)
            }
            "HttpStatus" => {
                let classifier = HttpStatus::with_headers(Response::status, Response::headers);
                answer(circuit.call_classified(request(), classifier).await)
            }
            "ureq" => {
                let request = ureq::get(&self.url)
                    .config()
                    .proxy(None)
                    .timeout_global(Some(timeout))
                    .build();
                answer(
                    circuit
                        .call(async { tokio::task::block_in_place(|| request.call()) })
                        .await,
                )
            }
            "tokio-postgres" | "postgres-anyhow" => self.postgres(&circuit).await,
            "redis" | "redis-pipeline" => self.redis(&circuit, timeout).await,
            other => bail!("{other} is no library of this driver"),
        })
    }
}

fn answer<T>(result: Result<T, CallError<impl Display>>) -> Value {
    match result {
        Ok(_) => json!({ "result": "ok" }),
        Err(CallError::Rejected { .. }) => json!({ "result": "rejected" }),
        Err(error) => json!({ "result": "error", "text": error.to_string() }),
    }
}

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let _context = runtime.enter();
    let (client, web) = (
        Client::builder().connect_lazy()?,
        reqwest::Client::builder().no_proxy().build()?,
    );
    let run = async |command| {
        match command {
            Command::Libraries => {
                let apis = json!({
                    "reqwest": "plain", "HttpStatus": "plain", "ureq": "plain",
                    "tokio-postgres": "postgres", "postgres-anyhow": "postgres",
                    "redis": "redis", "redis-pipeline": "redis",
                });
                return Ok(json!({ "apis": apis, "streams": [] }));
            }
            Command::Register { circuit } => drop(
                client
                    .circuit(&circuit)
                    .register_with(Policy::new().adaptive(true))
                    .await?,
            ),
            Command::Call(call) => return call.make(&client, &web).await,
            Command::Flush => client.flush().await?,
        }
        Ok(json!({}))
    };
    for line in std::io::stdin().lines() {
        println!("{}", runtime.block_on(run(serde_json::from_str(&line?)?))?);
    }
    Ok(())
}
