//! Guards requests of `reqwest`: one, or all of a client. Run `brama dev` in one terminal, and
//! `cargo run -p brama-client --example reqwest http://127.0.0.1:7401/readyz` in another.

use brama_client::{Circuit, Classified, Client, HttpStatus};
use reqwest::{Request, Response};
use reqwest_middleware::{ClientBuilder, Error, Middleware, Next, Result};

/// Guards requests with a circuit.
struct Guard(Circuit);

#[tonic::async_trait]
impl Middleware for Guard {
    async fn handle(
        &self,
        request: Request,
        extensions: &mut http::Extensions,
        next: Next<'_>,
    ) -> Result<Response> {
        let permit = self.0.try_acquire_owned().await.map_err(Error::middleware)?;
        let result = next.run(request, extensions).await;
        match &result {
            Ok(response) => _ = permit.responded(response.status(), response.headers(), &[]),
            Err(error) => permit.complete(Classified::from_error(error)),
        }
        result
    }
}

#[tokio::main]
async fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "http://127.0.0.1:7401/readyz".to_owned());
    let client = Client::builder()
        .endpoints(["127.0.0.1:7401", "127.0.0.1:7402"])
        .connect_lazy()?;
    let upstream = client.circuit("upstream").scope("reqwest");

    let web = reqwest::Client::new();
    let request = web.get(&url).send();
    let classifier = HttpStatus::with_headers(Response::status, Response::headers);
    let response = upstream.call_classified(request, classifier).await?;
    println!("one request: {}", response.status());

    let web = ClientBuilder::new(web).with(Guard(upstream)).build();
    for _ in 0..10 {
        match web.get(&url).send().await {
            Ok(response) => println!("{}", response.status()),
            Err(error) => println!("{error}"),
        }
    }
    client.close().await;
    Ok(())
}
