//! The certificate of a node, for all its connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::connector::{Connector, Expected, Source};
use crate::error::TlsError;
use crate::expiry::Expiry;
use crate::files::CertificateFiles;
use crate::identity::Identity;
use crate::node_certificates::{Contents, NodeCertificates};
use crate::refusal::{close, refuse};
use crate::refusal_log::{Port, RefusalLog};
use crate::stream::{Plain, Stream, Tls};

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// The certificate of a node, with the CAs that it trusts. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    shared: Arc<Shared>,
}

struct Shared {
    files: CertificateFiles,
    identity: Identity,
    allows_plain: bool,
    /// All of it is replaced together, so that no connection uses a new certificate with old CAs.
    current: ArcSwap<NodeCertificates>,
    /// Earlier files whose certificate the current CAs refuse.
    previous: ArcSwapOption<NodeCertificates>,
    refusals: RefusalLog,
    plain_connections: AtomicU64,
}

/// A connection that a node has accepted.
#[derive(Debug)]
pub struct Accepted {
    /// The connection, after the handshake.
    pub stream: Stream,
    /// From the certificate of the other side, which a trusted CA has signed. `None`: it has none.
    pub identity: Option<Identity>,
}

impl NodeTls {
    /// Reads the files. The certificate must belong to the node `id` of `cluster`.
    /// `allows_plain`: also accept connections without TLS, and connect without TLS to nodes that
    /// do not speak it.
    pub fn load(
        files: &CertificateFiles,
        cluster: &str,
        id: u64,
        allows_plain: bool,
    ) -> Result<Self, TlsError> {
        let identity = Identity::node(cluster, id);
        let current = NodeCertificates::new(Contents::read(files)?, &identity)?;
        Ok(Self {
            shared: Arc::new(Shared {
                files: files.clone(),
                identity,
                allows_plain,
                current: ArcSwap::from_pointee(current),
                previous: ArcSwapOption::empty(),
                refusals: RefusalLog::default(),
                plain_connections: AtomicU64::new(0),
            }),
        })
    }

    /// Reads the files again, and uses them for new connections if they have changed. Returns
    /// whether they have.
    ///
    /// # Errors
    /// [`TlsError`], also if others would refuse the new certificates. Then nothing has changed.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let shared = &self.shared;
        let (contents, old) = (Contents::read(&shared.files)?, shared.current.load_full());
        if contents == old.contents {
            return Ok(false);
        }
        let new = NodeCertificates::new(contents, &shared.identity)?;
        new.check(Some(&old.contents))?;
        let mut earlier = [old].into_iter().chain(shared.previous.load_full());
        shared
            .previous
            .store(earlier.find(|each| each.accept(each) && !new.accept(each)));
        shared.current.store(new.into());
        Ok(true)
    }

    /// Whether the CAs in use refuse a certificate that this node had before a reload, and that has
    /// not expired. Other nodes may still have such certificates.
    pub fn refuses_previous(&self) -> bool {
        (self.shared.previous.load_full()).is_some_and(|previous| previous.accept(&previous))
    }

    /// Ends [`NodeTls::refuses_previous`], because no node has such a certificate any more.
    pub fn forget_previous(&self) {
        self.shared.previous.store(None);
    }

    /// Checks that others accept the certificates in use. [`NodeTls::load`] does not ask for that:
    /// a cluster of one node connects to no other.
    ///
    /// # Errors
    /// [`TlsError::Unusable`] with who refuses them, and why.
    pub fn check(&self) -> Result<(), TlsError> {
        self.shared.current.load().check(None)
    }

    /// When the certificate, the CA that signed it, and the public certificate expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.shared.current.load().expiries.clone()
    }

    /// The first of [`NodeTls::expiries`].
    pub fn valid_until(&self) -> SystemTime {
        let current = self.shared.current.load();
        let ends = current.expiries.iter().map(|expiry| expiry.at);
        ends.min().unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// Whether connections without TLS are accepted.
    pub fn allows_plain(&self) -> bool {
        self.shared.allows_plain
    }

    /// Connections without TLS that were accepted.
    pub fn plain_connections(&self) -> u64 {
        self.shared.plain_connections.load(Relaxed)
    }

    /// Accepts a connection of a client, with or without a certificate. The caller limits the time.
    ///
    /// # Errors
    /// The connection broke, or the client does not use TLS or has an invalid certificate.
    pub async fn accept_client(&self, stream: TcpStream) -> io::Result<Accepted> {
        let config = self.shared.current.load().for_clients.clone();
        self.accept(stream, config, Port::Clients).await
    }

    /// Accepts a connection of a node, which must have a certificate unless it uses no TLS. The
    /// caller limits the time.
    pub async fn accept_node(&self, stream: TcpStream) -> io::Result<Accepted> {
        let config = self.shared.current.load().for_nodes.clone();
        self.accept(stream, config, Port::Nodes).await
    }

    async fn accept(&self, stream: TcpStream, config: Arc<ServerConfig>, port: Port) -> io::Result<Accepted> {
        let from = stream.peer_addr()?;
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first != [TLS_HANDSHAKE] {
            if !self.shared.allows_plain {
                self.shared.refusals.plain(port, from);
                refuse(stream).await;
                return Err(io::Error::new(io::ErrorKind::InvalidData, "it does not use TLS"));
            }
            self.shared.plain_connections.fetch_add(1, Relaxed);
            return Ok(Accepted {
                stream: Plain(stream),
                identity: None,
            });
        }
        let stream = match TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                self.shared.refusals.handshake(port, from, &error);
                close(stream).await;
                return Err(error);
            }
        };
        let certificates = stream.get_ref().1.peer_certificates();
        let identity = certificates.and_then(|chain| Identity::of(chain.first()?));
        Ok(Accepted {
            stream: Tls(Box::new(TlsStream::Server(stream))),
            identity,
        })
    }

    /// Connects to other nodes of the cluster. `inner` makes the TCP connections. `node`: the id of
    /// the node that must answer, if it is known.
    pub fn connector<C>(&self, inner: C, node: Option<u64>) -> Connector<C> {
        let expected = Expected::Node {
            cluster: self.shared.identity.cluster.clone(),
            id: node,
        };
        Connector::new(
            inner,
            Source::Node(self.clone(), expected),
            self.shared.allows_plain,
        )
    }

    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        self.shared.current.load().to_nodes.clone()
    }
}
