//! Settings of a client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;

use crate::admission::{OnUnreachable, Settings};
use crate::base;
use crate::base::{caller, random};
use crate::client::Client;
use crate::client::variables::Variables;
use crate::outcome::ending::CallOutcome;
use crate::outcome::failure::{Failure, Reasons};
use crate::session::cache::client_state::ClientState;
use crate::session::hooks::Hooks;
use crate::transport::pool::Pool;
use crate::transport::tls::{CredentialSources, TokenSource};
use crate::types::error::Error;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest timeout of a request. The nodes have the same limit.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(1);
/// The client cannot see a timeout around a call. A wait of this length leaves most calls their
/// time, and is enough for a first connection.
const DEFAULT_VIEW_TIMEOUT: Duration = Duration::from_millis(250);

/// Settings of a [`Client`]; see [`Client::builder`]. A setting wins over its `BRAMA_*` variable.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    pub(crate) endpoints: Vec<String>,
    pub(crate) timeout: Option<Duration>,
    keeps_order: bool,
    acquire_timeout: Option<Duration>,
    pub(crate) report_interval: Duration,
    on_unreachable: OnUnreachable,
    pub(crate) unreachable_after: Duration,
    drop_limit: Option<Duration>,
    pub(crate) actor: Option<Arc<str>>,
    origin: Option<Arc<str>>,
    pub(crate) credentials: CredentialSources,
    pub(crate) standalone: Option<bool>,
    pub(crate) stream: Option<bool>,
    pub(crate) reasons: Option<Reasons>,
    pub(crate) warn_unseen: Option<bool>,
    hooks: Hooks,
    /// See `ClientState::ignores_deadlines`.
    pub(crate) ignores_deadlines: bool,
}

impl ClientBuilder {
    pub(crate) fn new() -> Self {
        Self {
            endpoints: Vec::new(),
            timeout: None,
            keeps_order: false,
            acquire_timeout: None,
            report_interval: Duration::from_secs(1),
            on_unreachable: OnUnreachable::default(),
            unreachable_after: Duration::from_secs(3),
            drop_limit: None,
            actor: None,
            origin: None,
            credentials: CredentialSources::default(),
            standalone: None,
            stream: None,
            reasons: None,
            warn_unseen: None,
            hooks: Hooks::default(),
            ignores_deadlines: false,
        }
    }

    /// The addresses of the nodes, as `host:port` or `http://host:port`. Give all of them: the
    /// client uses one, and continues with the others when it fails. Each address of a name is a
    /// node.
    ///
    /// Without endpoints, the client reads them from `BRAMA_ENDPOINTS`, and the credentials that
    /// the program has not set from `BRAMA_CA`, `BRAMA_CERT`, `BRAMA_KEY`, and `BRAMA_TOKEN_FILE`
    /// or `BRAMA_TOKEN`.
    pub fn endpoints<I>(mut self, endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// The longest time of a request over all attempts. Default: `BRAMA_TIMEOUT` or 5 s, at most 60
    /// s. [`Client::with_timeout`] sets another one for some requests.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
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
    /// failures that would open it. At most 60 s. Default: 250 ms for the state, and 1 s for the
    /// others.
    ///
    /// [`Circuit::call_within`](crate::Circuit::call_within) waits for only a part of its limit.
    pub fn acquire_timeout(mut self, timeout: Duration) -> Self {
        self.acquire_timeout = Some(timeout);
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

    /// A guarded call that is dropped after this time counts as a timeout, and before it as
    /// ignored. A call is dropped by a timeout around it, or by a server whose caller has left.
    ///
    /// Without this setting, a dropped call is always ignored. If five in a row are dropped after
    /// the same wait and none is answered, the client admits only one call per wait, and at least
    /// one every 2 s. Any answer ends that.
    ///
    /// [`Circuit::set_drop_limit`](crate::Circuit::set_drop_limit) sets it for one circuit. Calls
    /// of circuits with this setting take a little longer, because they read a clock.
    pub fn drop_limit(mut self, limit: Duration) -> Self {
        self.drop_limit = Some(limit);
        self
    }

    /// Works without a cluster: each circuit is a breaker of this process, with all rules of its
    /// policy. Requests other than `register` and `status` fail with [`Error::Unreachable`].
    /// Default: `BRAMA_STANDALONE`, or false.
    pub fn standalone(mut self, is_standalone: bool) -> Self {
        self.standalone = Some(is_standalone);
        self
    }

    /// False: the client keeps no stream, and asks for the states of its circuits once a second.
    /// That is for proxies that buffer responses. Default: `BRAMA_STREAM`, or true.
    pub fn stream(mut self, has_stream: bool) -> Self {
        self.stream = Some(has_stream);
        self
    }

    /// What the fleet learns about errors. Default: `BRAMA_REASONS` (`text` or `type`), or
    /// [`Reasons::Type`]. It gets a reason that the program states with either value.
    pub fn reasons(mut self, reasons: Reasons) -> Self {
        self.reasons = Some(reasons);
        self
    }

    /// Whether to warn once of each type of stream or lazy query that a guarded call returns. The
    /// client sees the end of a stream only with [`call_stream`](crate::Circuit::call_stream).
    /// Default: `BRAMA_WARN_UNSEEN`, or true.
    pub fn warn_unseen(mut self, warns: bool) -> Self {
        self.warn_unseen = Some(warns);
        self
    }

    /// Lets `describe` choose the reason and the class of each failed call. It gets the circuit and
    /// the failure with its whole text, and runs in the caller. If it returns another text, the
    /// fleet gets that, without its secrets. After a panic, the failure has no reason.
    pub fn describe_failure(
        mut self,
        describe: impl Fn(&CircuitName, Failure) -> Failure + Send + Sync + 'static,
    ) -> Self {
        self.hooks.describe_failure = Some(Arc::new(describe));
        self
    }

    /// Calls `hook` after each guarded call with its circuit, its outcome, and the time since its
    /// admission, which is zero for a rejection. The hook runs in the caller with no lock held. Its
    /// panics are logged.
    ///
    /// With this hook, each call reads a clock and takes a lock of its circuit.
    pub fn on_call(
        mut self,
        hook: impl Fn(&CircuitName, CallOutcome, Duration) + Send + Sync + 'static,
    ) -> Self {
        self.hooks.on_call = Some(Arc::new(hook));
        self
    }

    /// Calls `hook` with true when the client is connected, and with false when it begins to decide
    /// alone. The hook runs on a thread for blocking work, so no call or report waits for it. Its
    /// panics are logged.
    pub fn on_connectivity(mut self, hook: impl Fn(bool) + Send + Sync + 'static) -> Self {
        self.hooks.on_connectivity = Some(Arc::new(hook));
        self
    }

    /// Exports metrics of calls to this provider of OpenTelemetry, and adds the circuit and the
    /// outcome of each call to the current span. The hooks of the program still run.
    ///
    /// As with [`ClientBuilder::on_call`], each call then reads a clock and takes a lock.
    #[cfg(feature = "opentelemetry")]
    pub fn opentelemetry(mut self, provider: &(impl opentelemetry::metrics::MeterProvider + ?Sized)) -> Self {
        let telemetry = crate::session::open_telemetry::OpenTelemetry::new(&provider.meter("brama"));
        self.hooks.telemetry = Some(Arc::new(telemetry));
        self
    }

    /// Who changes circuits with this client: a person or a program. Events of registrations,
    /// changed policies and manual commands show it. It is also the service whose deployments
    /// [a policy follows](crate::Circuit::follow_deployment). Texts are cut to 255 bytes.
    /// Default: `BRAMA_SERVICE`, or the name of this program's file.
    pub fn actor(mut self, actor: impl AsRef<str>) -> Self {
        self.actor = Some(actor.as_ref().into());
        self
    }

    /// Where the requests of this client come from, for the same events. At most 255 bytes; longer
    /// texts are cut. Default: the name of the host.
    pub fn origin(mut self, origin: impl AsRef<str>) -> Self {
        self.origin = Some(origin.as_ref().into());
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
    /// They replace what the program has set before. Variables that are not set change nothing.
    #[cfg(feature = "tls")]
    pub fn credentials_from_env(mut self) -> Self {
        let variables = Variables::OF_PROCESS;
        if let Some(path) = variables.ca() {
            self = self.ca_file(path);
        }
        if let (Some(certificate), Some(key)) = variables.certificate() {
            self = self.certificate_files(certificate, key);
        }
        self.credentials.token = variables.token().or(self.credentials.token);
        self
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.standalone == Some(true)
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        clamp(self.timeout.unwrap_or(DEFAULT_TIMEOUT))
    }

    pub(crate) fn pool(&self) -> Result<Pool, Error> {
        if self.is_standalone() {
            return Ok(Pool::default());
        }
        let mut pool = Pool::new(&self.ordered_endpoints(), self.credentials.read()?)?;
        if !self.keeps_order {
            pool.rotation = random::index(usize::from(u16::MAX));
        }
        Ok(pool)
    }

    pub(crate) fn state(&self) -> ClientState {
        let acquire_timeout = clamp(self.acquire_timeout.unwrap_or(DEFAULT_ACQUIRE_TIMEOUT));
        let mut state = ClientState::default();
        state.settings = Settings {
            on_unreachable: self.on_unreachable,
            acquire_timeout,
            view_timeout: match self.acquire_timeout {
                None if !self.ignores_deadlines => DEFAULT_VIEW_TIMEOUT,
                _ => acquire_timeout,
            },
            unreachable_after: self.unreachable_after,
            drop_limit: self.drop_limit,
            ignores_deadlines: self.ignores_deadlines,
            is_standalone: self.is_standalone(),
        };
        state.has_service = self.actor.is_some();
        state.caller = caller::this_program();
        state.caller.actor = self.actor.clone().or(state.caller.actor);
        state.caller.origin = self.origin.clone().or(state.caller.origin);
        // On some systems, the age counts from here.
        base::age::get();
        state.info = caller::client_info(&state.caller);
        state.hooks = self.hooks.clone();
        state.reasons = self.reasons.unwrap_or_default();
        state.unseen_types = self.warn_unseen.unwrap_or(true).then(Default::default);
        if self.is_standalone() {
            state.set_standalone();
        }
        state
    }

    /// The endpoints in the order in which they are tried. If each client has another order, those
    /// of a dead node spread over all others.
    fn ordered_endpoints(&self) -> Vec<String> {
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
    /// [`Error::InvalidArgument`] if a variable or a file of the credentials is invalid.
    pub fn connect_lazy(mut self) -> Result<Client, Error> {
        Variables::OF_PROCESS.complete(&mut self)?;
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
