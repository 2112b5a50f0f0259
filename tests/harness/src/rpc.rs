//! Calls to the nodes through generated gRPC clients, without retries: the workload decides which
//! calls are repeated, and at which node.
//!
//! This client shares no code with the client library of the product on purpose: retries, caches
//! and errors of the library could hide errors of the nodes.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::cluster_client::ClusterClient;
use brama_proto::v1::control_client::ControlClient;
use brama_proto::v1::events_client::EventsClient;
use brama_tls::ClientTls;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt;

use crate::processes::Host;

/// Long enough for a busy machine. On loopback, a closed port fails at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Each request has a deadline for the node. If no answer arrives, the harness gives up this much
/// later.
const GRACE: Duration = Duration::from_millis(100);

/// The reason of a refusal by a node that does not know the request.
pub const UNIMPLEMENTED: &str = "UNIMPLEMENTED";

/// Connections to all nodes. They are made when they are needed, and again after they broke.
#[derive(Clone, Debug)]
pub struct Nodes {
    channels: Vec<Channel>,
}

/// The reason why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The call was not applied: the node said so, or there was no connection. Contains the reason
    /// in the `ErrorInfo`, or `CONNECT`.
    Refused {
        /// The stable name of the reason.
        reason: String,
        /// The readable description.
        message: String,
    },
    /// The call may have been applied, or may still be.
    Unknown(String),
}

impl Nodes {
    /// Creates connections to these addresses.
    ///
    /// # Errors
    /// If an address is invalid.
    pub fn new(addresses: impl IntoIterator<Item = SocketAddr>) -> anyhow::Result<Self> {
        Self::connect(None, None, addresses)
    }

    /// Creates connections from a host, which is this one without `host`. They are encrypted with
    /// `tls`.
    ///
    /// # Errors
    /// If an address is invalid.
    pub fn connect(
        host: Option<Arc<dyn Host>>,
        tls: Option<&ClientTls>,
        addresses: impl IntoIterator<Item = SocketAddr>,
    ) -> anyhow::Result<Self> {
        let channel = |address| {
            let mut endpoint = endpoint(address)?;
            if host.is_some() {
                // Dropped packets close no connection. Only missing answers reveal them.
                endpoint = endpoint
                    .connect_timeout(Duration::from_millis(500))
                    .http2_keep_alive_interval(Duration::from_secs(1))
                    .keep_alive_timeout(Duration::from_secs(2))
                    .keep_alive_while_idle(true);
            }
            let dial = host.as_ref().map(|host| {
                let host = host.clone();
                let dial = move |_: http::Uri| {
                    let host = host.clone();
                    async move { anyhow::Ok(TokioIo::new(dial(&*host, address).await?)) }
                };
                tower::service_fn(dial)
            });
            anyhow::Ok(match (dial, tls) {
                (None, None) => endpoint.connect_lazy(),
                (None, Some(tls)) => endpoint.connect_with_connector_lazy(tls.connector()),
                (Some(dial), None) => endpoint.connect_with_connector_lazy(dial),
                (Some(dial), Some(tls)) => endpoint.connect_with_connector_lazy(tls.connector_over(dial)),
            })
        };
        let channels = addresses
            .into_iter()
            .map(channel)
            .collect::<anyhow::Result<_>>()?;
        Ok(Self { channels })
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.channels.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.channels.is_empty()
    }

    /// The connections, by position.
    pub fn channels(&self) -> &[Channel] {
        &self.channels
    }

    /// The client for circuits, connected to the node at this position.
    pub fn circuits(&self, node: usize) -> CircuitsClient<Channel> {
        CircuitsClient::new(self.channels[node].clone())
    }

    /// The client for events, connected to the node at this position.
    pub fn events(&self, node: usize) -> EventsClient<Channel> {
        EventsClient::new(self.channels[node].clone())
    }

    /// The client for modes, bulk commands and profiles, connected to the node at this position.
    pub fn control(&self, node: usize) -> ControlClient<Channel> {
        ControlClient::new(self.channels[node].clone())
    }

    /// The client for operators, connected to the node at this position.
    pub fn cluster(&self, node: usize) -> ClusterClient<Channel> {
        ClusterClient::new(self.channels[node].clone())
    }
}

/// The settings of all connections of the harness.
///
/// # Errors
/// If the address is invalid.
pub fn endpoint(address: SocketAddr) -> anyhow::Result<Endpoint> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true))
}

async fn dial(host: &dyn Host, address: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = host.socket()?.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Creates a request with a deadline for the node.
pub fn timed<M>(message: M, within: Duration) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(within);
    request
}

/// Waits for the answer to a [`timed`] request with the same `within`.
///
/// # Errors
/// [`Failure`].
pub async fn answer<T>(
    within: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(within + GRACE, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Failure::of(&status)),
        Err(_) => Err(Failure::Unknown("no answer in time".into())),
    }
}

impl Failure {
    /// Determines from a status whether the call was applied.
    pub fn of(status: &Status) -> Self {
        let message = status.message().to_owned();
        match reason(status) {
            Some(reason) if reason == "OUTCOME_UNKNOWN" => Self::Unknown(message),
            Some(reason) => Self::Refused { reason, message },
            None if never_connected(status) => Self::Refused {
                reason: "CONNECT".into(),
                message,
            },
            // A node of an earlier release does not know the request.
            None if status.code() == Code::Unimplemented => Self::Refused {
                reason: UNIMPLEMENTED.into(),
                message,
            },
            None => Self::Unknown(format!("{:?}: {message}", status.code())),
        }
    }

    /// The reason, if the call was refused.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused { reason, .. } => Some(reason),
            Self::Unknown(_) => None,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused { reason, message } => write!(f, "refused ({reason}): {message}"),
            Self::Unknown(message) => write!(f, "unknown: {message}"),
        }
    }
}

impl std::error::Error for Failure {}

/// The reason in the `ErrorInfo` of a status.
pub fn reason(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    (info.domain == "brama").then_some(info.reason)
}

/// A value in the metadata of the `ErrorInfo`.
pub fn detail(status: &Status, key: &str) -> Option<String> {
    status.get_details_error_info()?.metadata.get(key).cloned()
}

/// Whether no connection was made, so that nothing was sent.
fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic_types::ErrorDetails;

    fn status_with(code: Code, reason: &str) -> Status {
        let details = ErrorDetails::with_error_info(reason, "brama", [] as [(String, String); 0]);
        Status::with_error_details(code, "a message", details)
    }

    #[test]
    fn only_known_reasons_and_missing_connections_are_refusals() {
        let refusal = |status: &Status| Failure::of(status).refusal().map(str::to_owned);
        assert_eq!(
            refusal(&status_with(Code::Unavailable, "NO_LEADER")).as_deref(),
            Some("NO_LEADER")
        );
        assert_eq!(
            refusal(&status_with(Code::DeadlineExceeded, "OUTCOME_UNKNOWN")),
            None
        );
        assert_eq!(
            refusal(&Status::unavailable("broken pipe")),
            None,
            "it may have been sent"
        );
        assert_eq!(refusal(&Status::deadline_exceeded("client")), None);
    }

    #[tokio::test]
    async fn a_closed_port_is_a_refusal() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let nodes = Nodes::new([address]).unwrap();
        let within = Duration::from_secs(1);
        let request = timed(brama_proto::v1::ClusterStatusRequest {}, within);
        let failure = answer(within, nodes.cluster(0).status(request))
            .await
            .unwrap_err();
        assert_eq!(failure.refusal(), Some("CONNECT"), "{failure}");
    }
}
