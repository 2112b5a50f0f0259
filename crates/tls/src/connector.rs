//! Makes encrypted connections, and checks who answers.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, Error as RustlsError};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tower_service::Service;

use crate::client::ClientTls;
use crate::error::{explain, tls_cause};
use crate::identity::{Identity, Subject, describe};
use crate::node::NodeTls;
use crate::stream::{Plain, Stream, Tls};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There is no TCP connection.
    #[error(transparent)]
    Tcp(BoxError),
    /// The handshake failed.
    #[error("no encrypted connection: {}", handshake_problem(.0))]
    Handshake(io::Error),
    /// The other side speaks no TLS.
    #[error("the server does not use TLS")]
    Plain,
    /// The certificate belongs to somebody else.
    #[error("the certificate belongs to {found}, and not to {expected}")]
    OtherIdentity {
        /// To whom it belongs.
        found: String,
        /// To whom it must belong.
        expected: String,
    },
    /// The certificate does not name the host, and belongs to no node.
    #[error("the certificate is not for {host}")]
    OtherHost {
        /// The host of the address.
        host: String,
    },
}

impl ConnectError {
    /// Whether a server has answered, but with a certificate that this side does not accept.
    pub fn is_about_certificate(&self) -> bool {
        match self {
            Self::Handshake(error) => matches!(tls_cause(error), Some(RustlsError::InvalidCertificate(_))),
            Self::OtherIdentity { .. } | Self::OtherHost { .. } => true,
            Self::Tcp(_) | Self::Plain => false,
        }
    }
}

fn handshake_problem(error: &io::Error) -> String {
    match tls_cause(error) {
        Some(cause @ RustlsError::InvalidCertificate(_)) => {
            format!("the certificate of the server is refused: {}", explain(cause))
        }
        _ => error.to_string(),
    }
}

/// Makes TCP connections for small messages.
pub fn tcp_connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector
}

/// Who must answer.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    /// A node of this cluster, and if `id` is set, this node.
    Node { cluster: String, id: Option<u64> },
    /// Any node, or a server with a certificate for the host.
    Server,
    /// A server with a certificate for the host.
    Host,
}

/// Where the certificates come from.
#[derive(Clone)]
pub(crate) enum Source {
    Node(NodeTls, Expected),
    Client(ClientTls),
}

/// Makes encrypted connections on the TCP connections of `C`. For
/// `tonic::transport::Endpoint::connect_with_connector`.
#[derive(Clone)]
pub struct Connector<C> {
    inner: C,
    source: Source,
    /// Connect without TLS to servers that do not speak it.
    allows_plain: bool,
}

impl<C> Connector<C> {
    pub(crate) fn new(inner: C, source: Source, allows_plain: bool) -> Self {
        Self {
            inner,
            source,
            allows_plain,
        }
    }
}

impl<C> Service<Uri> for Connector<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>> + Clone + Send + 'static,
    C::Error: Into<BoxError>,
    C::Future: Send,
{
    type Response = TokioIo<Stream>;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ConnectError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        let ready = self.inner.poll_ready(cx);
        ready.map_err(|error| ConnectError::Tcp(error.into()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // `poll_ready` was called on `self.inner`, so that one must be used.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let (source, allows_plain) = (self.source.clone(), self.allows_plain);
        Box::pin(async move {
            let mut tcp = async || {
                let connected = inner.call(uri.clone()).await;
                connected.map_err(|error| ConnectError::Tcp(error.into()))
            };
            let (config, expected) = match source {
                Source::Node(tls, expected) => (tls.client_config(), expected),
                Source::Client(tls) => tls.client_config().await,
            };
            let stream = tcp().await?.into_inner();
            let stream = match encrypt(stream, config, uri.host().unwrap_or_default(), &expected).await {
                Err(ConnectError::Plain) if allows_plain => Plain(tcp().await?.into_inner()),
                stream => stream?,
            };
            Ok(TokioIo::new(stream))
        })
    }
}

async fn encrypt(
    stream: TcpStream,
    config: Arc<ClientConfig>,
    host: &str,
    expected: &Expected,
) -> Result<Stream, ConnectError> {
    let other_host = || ConnectError::OtherHost {
        host: host.to_owned(),
    };
    let plain_host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let name = ServerName::try_from(plain_host.unwrap_or(host).to_owned()).map_err(|_| other_host())?;
    let stream = TlsConnector::from(config).connect(name.clone(), stream).await;
    let stream = stream.map_err(|error| match speaks_no_tls(&error) {
        true => ConnectError::Plain,
        false => ConnectError::Handshake(error),
    })?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.ok_or_else(other_host)?;
    check(certificate, expected, &name)?;
    Ok(Tls(Box::new(TlsStream::Client(stream))))
}

/// Whether the other side answered the first message with something else, or closed the connection.
fn speaks_no_tls(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(tls_cause(error), Some(RustlsError::InvalidMessage(_)))
        || matches!(
            error.kind(),
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
        )
}

fn check(
    certificate: &CertificateDer<'_>,
    expected: &Expected,
    name: &ServerName<'_>,
) -> Result<(), ConnectError> {
    let found = Identity::of(certificate);
    let is_expected = match (expected, &found) {
        (Expected::Node { cluster, id }, Some(found)) => match found.subject {
            Subject::Node(node) => found.cluster == *cluster && id.is_none_or(|id| id == node),
            Subject::Client(_) => false,
        },
        (Expected::Server, Some(found)) if matches!(found.subject, Subject::Node(_)) => true,
        (Expected::Server | Expected::Host, _) => {
            let certificate = ParsedCertificate::try_from(certificate);
            certificate.is_ok_and(|certificate| verify_server_name(&certificate, name).is_ok())
        }
        (Expected::Node { .. }, None) => false,
    };
    match expected {
        _ if is_expected => Ok(()),
        Expected::Server | Expected::Host => Err(ConnectError::OtherHost {
            host: name.to_str().into_owned(),
        }),
        Expected::Node { cluster, id } => Err(ConnectError::OtherIdentity {
            found: found.as_ref().map_or("no node".to_owned(), describe),
            expected: match id {
                Some(id) => describe(&Identity::node(cluster, *id)),
                None => format!("a node of cluster {cluster:?}"),
            },
        }),
    }
}
