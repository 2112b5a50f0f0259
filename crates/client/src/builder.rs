//! Settings of a client.

use std::path::PathBuf;
use std::time::Duration;

use brama_core::command::Caller;

use crate::caller;
use crate::client::Client;
use crate::connectivity::OnUnreachable;
use crate::error::Error;
use crate::random;
use crate::transport::channel::{CredentialSources, TokenSource};

/// The longest timeout of a request. The nodes have the same limit.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// Settings of a [`Client`]; see [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    pub(crate) timeout: Duration,
    keeps_order: bool,
    pub(crate) acquire_timeout: Duration,
    pub(crate) report_interval: Duration,
    pub(crate) on_unreachable: OnUnreachable,
    pub(crate) unreachable_after: Duration,
    pub(crate) drop_limit: Option<Duration>,
    pub(crate) caller: Caller,
    pub(crate) credentials: CredentialSources,
}

impl ClientBuilder {
    pub(crate) fn new() -> Self {
        Self {
            endpoints: Vec::new(),
            timeout: Duration::from_secs(5),
            keeps_order: false,
            acquire_timeout: Duration::from_secs(1),
            report_interval: Duration::from_secs(1),
            on_unreachable: OnUnreachable::default(),
            unreachable_after: Duration::from_secs(3),
            drop_limit: None,
            caller: caller::this_program(),
            credentials: CredentialSources::default(),
        }
    }

    /// The addresses of the nodes, as `host:port` or `http://host:port`. Give all of them: the
    /// client uses one, and continues with the others when it fails.
    pub fn endpoints<I>(mut self, endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// The longest time of a request over all attempts. Default: 5 s, at most 60 s.
    /// [`Client::with_timeout`] sets another one for some requests.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts with the first endpoint, for example because it is near. Default: a random one, so
    /// that the clients of a fleet are spread over the nodes.
    pub fn begin_with_first(mut self) -> Self {
        self.keeps_order = true;
        self
    }

    /// How long a guarded call may wait for the cluster before it is made: for a permit of a
    /// half-open circuit, for the state of a circuit at its first use, and for the answer to
    /// failures that would open it. Default: 1 s, at most 60 s.
    pub fn acquire_timeout(mut self, timeout: Duration) -> Self {
        self.acquire_timeout = timeout;
        self
    }

    /// How long outcomes that cannot change a decision may wait before they are reported: successes
    /// of a closed circuit without failures, and rejected calls. Default: 1 s, from 1 ms to 1 min.
    /// A node with many clients asks for a longer interval.
    pub fn report_interval(mut self, interval: Duration) -> Self {
        self.report_interval = interval.clamp(Duration::from_millis(1), Duration::from_secs(60));
        self
    }

    /// How the client decides while the cluster is unreachable. Default:
    /// [`OnUnreachable::LocalBreaker`].
    pub fn on_unreachable(mut self, decision: OnUnreachable) -> Self {
        self.on_unreachable = decision;
        self
    }

    /// The cluster counts as unreachable if no node with a quorum has responded for this long. An
    /// election takes about a second. Default: 3 s, from 100 ms to 1 h.
    pub fn unreachable_after(mut self, time: Duration) -> Self {
        self.unreachable_after = time.clamp(Duration::from_millis(100), Duration::from_secs(3600));
        self
    }

    /// A guarded call that is dropped after this time counts as a failure. Without this setting,
    /// and before this time, it counts as ignored.
    ///
    /// A call is dropped when somebody outside of it does not wait any longer: a timeout around
    /// [`Circuit::call`](crate::Circuit::call) or around a tower layer, or a server whose caller
    /// has disconnected. If only they end the calls of a dependency that hangs, its circuit opens
    /// only with this setting. Choose a time within which a healthy dependency responds.
    ///
    /// [`Circuit::set_drop_limit`](crate::Circuit::set_drop_limit) sets it for one circuit. Calls
    /// of circuits with this setting take a little longer, because they read a clock.
    pub fn drop_limit(mut self, limit: Duration) -> Self {
        self.drop_limit = Some(limit);
        self
    }

    /// Who changes circuits with this client: a person or a program. Events of registrations,
    /// changed policies and manual commands show it. At most 255 bytes; longer texts are cut.
    /// Default: the name of this program's file.
    pub fn actor(mut self, actor: impl AsRef<str>) -> Self {
        self.caller.actor = Some(actor.as_ref().into());
        self
    }

    /// Where the requests of this client come from, for the same events. At most 255 bytes; longer
    /// texts are cut. Default: the name of the host.
    pub fn origin(mut self, origin: impl AsRef<str>) -> Self {
        self.caller.origin = Some(origin.as_ref().into());
        self
    }

    /// The token of this program, from `brama token create`. [`ClientBuilder::token_file`] is
    /// usually better: a new token needs no restart.
    ///
    /// It is sent only over encrypted connections, or to this machine.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.credentials.token = Some(TokenSource::Text(token.into().into()));
        self
    }

    /// A file with the token of this program. Each new connection uses the token that the file has
    /// then. If a node refuses a token and the file has another one, requests and streams continue
    /// with that.
    ///
    /// It is sent only over encrypted connections, or to this machine.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.token = Some(TokenSource::File(path.into()));
        self
    }

    /// Encrypts connections, and accepts only nodes whose certificates one of these CAs has signed.
    /// The file is in PEM format. Each new connection uses it as it is then.
    #[cfg(feature = "tls")]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.files.ca = path.into();
        self.credentials.system_roots = false;
        self
    }

    /// Encrypts connections, and trusts the CAs of the operating system in place of
    /// [`ClientBuilder::ca_file`]. The certificate of each endpoint must name its host.
    #[cfg(feature = "tls")]
    pub fn system_roots(mut self) -> Self {
        self.credentials.system_roots = true;
        self
    }

    /// A certificate of this program and its private key, in PEM format. It can take the place of a
    /// token. Needs [`ClientBuilder::ca_file`] or [`ClientBuilder::system_roots`].
    #[cfg(feature = "tls")]
    pub fn certificate_files(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.credentials.files.certificate = Some((certificate.into(), key.into()));
        self
    }

    /// Reads CA, certificate and token from the same variables as the command line: `BRAMA_CA`,
    /// `BRAMA_CERT` and `BRAMA_KEY` with paths of files, and `BRAMA_TOKEN_FILE` or `BRAMA_TOKEN`.
    /// Variables that are not set change nothing.
    #[cfg(feature = "tls")]
    pub fn credentials_from_env(mut self) -> Self {
        let variable = std::env::var_os;
        if let Some(path) = variable("BRAMA_CA") {
            self = self.ca_file(path);
        }
        if let (Some(certificate), Some(key)) = (variable("BRAMA_CERT"), variable("BRAMA_KEY")) {
            self = self.certificate_files(certificate, key);
        }
        if let Some(path) = variable("BRAMA_TOKEN_FILE") {
            return self.token_file(path);
        }
        match variable("BRAMA_TOKEN") {
            Some(token) => self.token(token.to_string_lossy()),
            None => self,
        }
    }

    /// The endpoints in the order in which they are tried. If each client has another order, those
    /// of a dead node spread over all others.
    pub(crate) fn ordered_endpoints(&self) -> Vec<String> {
        let mut endpoints = self.endpoints.clone();
        if !self.keeps_order {
            (1..endpoints.len()).for_each(|i| endpoints.swap(i, random::index(i + 1)));
        }
        endpoints
    }

    /// Creates a client that connects at its first use.
    ///
    /// # Errors
    /// [`Error::InvalidEndpoint`] if an endpoint is not an address, or no endpoint is given.
    pub fn connect_lazy(self) -> Result<Client, Error> {
        Client::new(&self)
    }

    /// Creates a client, and waits until it is connected to a node.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect_lazy`], and [`Error::Unreachable`] if no node accepts a
    /// connection within the timeout.
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.connect_lazy()?;
        client.wait_for_connection().await?;
        Ok(client)
    }
}

pub(crate) fn clamp(timeout: Duration) -> Duration {
    timeout.clamp(Duration::from_millis(1), MAX_TIMEOUT)
}
