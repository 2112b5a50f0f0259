//! Requests over HTTPS to any node of a secured cluster.

use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tower_service::Service as _;

use super::SecureCluster;
use crate::common::within;

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    head: String,
    pub(super) body: String,
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    #[track_caller]
    pub(super) fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{self:?}");
        self
    }
}

pub(super) fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}")
}

/// Reads a stream until it has a whole line with this text.
pub(super) async fn read_until(stream: &mut (impl AsyncRead + Unpin), text: &str) -> String {
    let mut read = String::new();
    while !(read.ends_with('\n') && read.contains(text)) {
        let byte = within("the stream continues", stream.read_u8()).await;
        read.push(
            byte.unwrap_or_else(|error| panic!("no {text:?} in {read}: {error}"))
                .into(),
        );
    }
    read
}

impl SecureCluster {
    /// Sends a request such as `POST /v1/circuits {..}`. The response has no chunks.
    pub(super) async fn begin(
        &self,
        i: usize,
        headers: &str,
        request: &str,
    ) -> impl AsyncRead + Unpin + use<> {
        let address = self.cluster.address(i);
        let uri = format!("http://{address}").parse().unwrap();
        let mut stream = self.tls.connector().call(uri).await.unwrap().into_inner();
        let (method, rest) = request.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let head = format!(
            "{method} {path} HTTP/1.0\nHost: {address}\nContent-Type: application/json\nContent-Length: {}\n{headers}",
            body.len()
        );
        let request = format!("{}\r\n\r\n{body}", head.trim_end().replace('\n', "\r\n"));
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        stream
    }

    pub(super) async fn send(&self, i: usize, headers: &str, request: &str) -> Answer {
        let mut stream = self.begin(i, headers, request).await;
        let mut text = String::new();
        within("a response", stream.read_to_string(&mut text))
            .await
            .unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        Answer {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    pub(super) fn admin_header(&self) -> String {
        bearer(self.cluster.certificates().first_token())
    }

    /// A request with all rights, which must succeed.
    pub(super) async fn must(&self, i: usize, request: &str) -> Answer {
        self.send(i, &self.admin_header(), request).await.expect(200)
    }

    /// Creates a token with these fields in JSON, and returns its secret.
    pub(super) async fn new_token(&self, i: usize, fields: &str) -> String {
        let created = self.must(i, &format!("POST /v1/tokens {{{fields}}}")).await;
        created.json()["secret"].as_str().unwrap().to_owned()
    }

    /// The events so far that a caller sees on a node. `query`: more parameters.
    pub(super) async fn events(&self, i: usize, headers: &str, query: &str) -> Vec<Value> {
        let revision = self.cluster.node(i).replica().read(|machine| machine.revision());
        let mark = format!("mark-{revision}-");
        self.must(
            i,
            &format!(r#"POST /v1/circuits {{"name":{{"scope":"shop","identifier":"{mark}"}}}}"#),
        )
        .await;
        let mut stream = self
            .begin(i, headers, &format!("GET /v1/events?from=oldest{query}"))
            .await;
        let text = read_until(&mut stream, &mark).await;
        let messages = text.lines().filter_map(|line| line.strip_prefix("data: "));
        messages
            .filter_map(|json| serde_json::from_str::<Value>(json).unwrap().get("event").cloned())
            .collect()
    }

    /// The value of a series on the first node.
    pub(super) async fn metric(&self, series: &str) -> u64 {
        let text = self.must(0, "GET /metrics").await.body;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {series}")).parse().unwrap()
    }
}
