//! Opens connections. It knows only the upstream's address, so no request can go elsewhere.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use brama_tunnel::ForwardProxy;
use tokio::net::TcpStream;

use crate::message::origin::Origin;
use crate::problem::{Kind, Problem};
use crate::settings::Settings;
use crate::upstream::dialer::Dialer;
use crate::upstream::forward_proxy::Way;
use crate::upstream::link::{Link, RequestBody, begin, no_connection};
use crate::upstream::tls::Tls;

/// The kernel would take megabytes of an upload. The timeout would then begin long before a slow
/// upstream has the end of the body. The limit does not apply to bytes that are in flight.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 16 * 1024;

pub(crate) struct Connector {
    upstream: Origin,
    dialer: Dialer,
    forward_proxy: Option<ForwardProxy>,
    tls: Option<Tls>,
    /// The address on which the proxy itself listens.
    own: SocketAddr,
    timeout: Duration,
}

impl Connector {
    pub(crate) fn new(settings: &Settings, own: SocketAddr, tls: Option<Tls>, way: Way) -> Self {
        Self {
            upstream: settings.upstream.clone(),
            dialer: Dialer::new(settings.timeouts().fold(Duration::MAX, Duration::min)),
            forward_proxy: match way {
                Way::Through(proxy) => Some(proxy),
                Way::Direct(_) => None,
            },
            tls,
            own,
            timeout: settings.timeouts().fold(Duration::ZERO, Duration::max),
        }
    }

    /// Each connection resolves the upstream's name again. It has a limit of its own, because the
    /// timeout of an upload begins only at its end.
    pub(super) async fn connect<B: RequestBody>(&self) -> Result<Link<B>, Problem> {
        let limit = self.timeout;
        let late =
            |_| Kind::UpstreamTimeout.because(format!("cannot connect to the upstream within {limit:?}"));
        tokio::time::timeout(limit, self.open()).await.map_err(late)?
    }

    async fn open<B: RequestBody>(&self) -> Result<Link<B>, Problem> {
        let (host, port) = (self.upstream.host(), self.upstream.port);
        let stream = match &self.forward_proxy {
            Some(proxy) => self.tunnel(proxy).await?,
            None => (self.dialer.connect(host, port).await).map_err(|error| no_connection(&error))?,
        };
        if self.is_own(&stream) {
            return Err(Kind::Loop.because("the upstream of this proxy is the proxy itself"));
        }
        // Without it, the connection works too.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
        match &self.tls {
            Some(tls) => begin(tls.connect(stream).await.map_err(|error| no_connection(&error))?).await,
            None => begin(stream).await,
        }
    }

    /// The forward proxy gets the upstream's name, which this host may be unable to resolve.
    async fn tunnel(&self, proxy: &ForwardProxy) -> Result<TcpStream, Problem> {
        let (host, port) = (proxy.host(), proxy.port());
        let failed = |cause: &dyn Display| {
            Kind::UpstreamUnreachable.because(format!(
                "cannot connect to the upstream through the forward proxy {host}:{port}: {cause}"
            ))
        };
        let mut stream = (self.dialer.connect(host, port).await).map_err(|error| failed(&error))?;
        let opened = proxy.tunnel(&mut stream, self.upstream.host(), self.upstream.port);
        (opened.await).map_err(|error| failed(&format_args!("it {error}")))?;
        Ok(stream)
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
