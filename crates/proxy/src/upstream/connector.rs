//! Opens connections. It knows only the upstream's address, so no request can go elsewhere.

use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use http_body::Body;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use tower_service::Service;

use crate::limits::MAX_HEAD_BYTES;
use crate::problem::{Kind, Problem};
use crate::settings::{Settings, StartError};
use crate::upstream::socket::{Output, Socket};
use crate::upstream::tls;

/// The kernel would take megabytes of an upload. The timeout would then begin long before a slow
/// upstream has the end of the body.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 * 1024;

pub(crate) struct Connector {
    url: Uri,
    tcp: HttpConnector,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The address on which the proxy itself listens.
    own: SocketAddr,
    timeout: Duration,
}

/// A connection for requests with the body `B`. Dropping it closes the connection.
pub(crate) struct Link<B> {
    pub(super) sender: SendRequest<B>,
    pub(super) output: Arc<Mutex<Output>>,
    task: AbortOnDropHandle<()>,
}

impl<B> Link<B> {
    /// Takes no further request. The task ends when the current one is written.
    pub(crate) fn into_task(self) -> AbortOnDropHandle<()> {
        self.task
    }
}

impl Connector {
    pub(crate) fn new(settings: &Settings, own: SocketAddr) -> Result<Self, StartError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Ok(Self {
            url: settings.upstream.url.clone(),
            tcp,
            tls: settings
                .upstream
                .is_tls
                .then(|| tls::connector(settings))
                .transpose()?,
            own,
            timeout: settings.timeout,
        })
    }

    /// Each connection resolves the upstream's name again. It has a limit of its own, because the
    /// timeout of an upload begins only at its end.
    pub(super) async fn connect<B>(&self) -> Result<Link<B>, Problem>
    where
        B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let limit = self.timeout;
        let late =
            |_| Kind::UpstreamTimeout.because(format!("cannot connect to the upstream within {limit:?}"));
        tokio::time::timeout(limit, self.open()).await.map_err(late)?
    }

    async fn open<B>(&self) -> Result<Link<B>, Problem>
    where
        B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let stream = self.tcp.clone().call(self.url.clone()).await;
        let stream = stream.map_err(|error| no_connection(&error))?.into_inner();
        if self.is_own(&stream) {
            return Err(Kind::Loop.because("the upstream of this proxy is the proxy itself"));
        }
        // Without it, the connection works too.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
        match &self.tls {
            Some((tls, name)) => {
                let stream = tls.connect(name.clone(), stream).await;
                begin(stream.map_err(|error| no_connection(&error))?).await
            }
            None => begin(stream).await,
        }
    }

    fn is_own(&self, stream: &TcpStream) -> bool {
        let (Ok(local), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else {
            return false;
        };
        let [own_ip, local_ip, peer_ip] = [self.own, local, peer].map(|address| address.ip().to_canonical());
        let is_this_host = peer_ip.is_loopback() || peer_ip == local_ip;
        let is_covered = own_ip.is_unspecified() && (own_ip.is_ipv6() || peer_ip.is_ipv4());
        peer.port() == self.own.port() && (peer_ip == own_ip || (is_covered && is_this_host))
    }
}

async fn begin<B>(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Link<B>, Problem>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let output = Arc::<Mutex<Output>>::default();
    let socket = Socket {
        stream,
        output: output.clone(),
    };
    let (sender, mut connection) = Builder::new()
        .max_buf_size(MAX_HEAD_BYTES)
        .max_header_size(MAX_HEAD_BYTES)
        .preserve_header_case(true)
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(socket))
        .await
        .map_err(|error| no_connection(&error))?;
    let polled = output.clone();
    let task = AbortOnDropHandle::new(tokio::spawn(poll_fn(move |cx| {
        polled.lock().is_polled = true;
        // The request or its response gets each error of the connection.
        let result = Pin::new(&mut connection).poll(cx).map(drop);
        polled.lock().is_polled = false;
        result
    })));
    Ok(Link { sender, output, task })
}

/// Nothing of a request was used yet, so the error can be shown.
fn no_connection(error: &(dyn Error + 'static)) -> Problem {
    let cause = std::iter::successors(Some(error), |error| (*error).source()).last();
    Kind::UpstreamUnreachable.because(format!(
        "cannot connect to the upstream: {}",
        cause.unwrap_or(error)
    ))
}
