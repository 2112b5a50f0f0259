//! The runner's client of the upstream: sets its fault, and reads the recorded requests.

use anyhow::Context;
use axum::body::Body;
use axum::http::{Method, Request, header};
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;

use crate::messages::{Fault, Micros, UpstreamRequest};

pub(crate) struct UpstreamClient {
    http: Client<HttpConnector, Body>,
    address: String,
}

impl UpstreamClient {
    pub(crate) fn new(address: String) -> Self {
        Self {
            http: Client::builder(TokioExecutor::new()).build_http(),
            address,
        }
    }

    /// Gives the upstream a fault, or lets it work again. Returns the time of the change.
    pub(crate) async fn set_fault(&self, fault: Option<Fault>) -> anyhow::Result<Micros> {
        self.send(Method::POST, "/fault", serde_json::to_vec(&fault)?.into())
            .await
    }

    /// All requests that the upstream has received.
    pub(crate) async fn requests(&self) -> anyhow::Result<Vec<UpstreamRequest>> {
        self.send(Method::GET, "/requests", Body::empty()).await
    }

    async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: Body) -> anyhow::Result<T> {
        let uri = format!("http://{}{path}", self.address);
        let request = Request::builder().method(method).uri(uri);
        let request = request
            .header(header::CONTENT_TYPE, "application/json")
            .body(body)?;
        let response = self.http.request(request).await;
        let response = response.context("the upstream does not respond")?;
        let body = response.into_body().collect().await?.to_bytes();
        Ok(serde_json::from_slice(&body)?)
    }
}
