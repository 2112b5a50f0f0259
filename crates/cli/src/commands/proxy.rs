//! `brama proxy`: runs a sidecar until a signal stops it.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_client::{CircuitName, Client};
use brama_node::config::{LogConfig, LogFormat, logging};
use brama_proxy::{Config, Environment, Origin, Proxy, ProxyVariables, Reloader, Settings, StartError};
use listenfd::ListenFd;
use sd_notify::NotifyState;
use tokio::sync::Mutex;

use crate::commands::serve::{ReceivedSignal, Signals};
use crate::exit::{CommandError, CommandResult, with_causes};
use crate::{process, systemd};

/// The threads that resolve names and read certificates. A name that hangs takes one each second,
/// and must leave some for the other dependencies.
const MAX_BLOCKING_THREADS: usize = 128;

#[derive(clap::Args, Debug)]
#[command(
    override_usage = "brama proxy [OPTIONS] --listen <ADDRESS> --upstream <URL> --timeout <TIME> <NAME>\n       \
    brama proxy --config <FILE>",
    after_help = "The cluster and the service come from the variables of all clients: \
    BRAMA_ENDPOINTS, BRAMA_SERVICE, BRAMA_TOKEN_FILE, BRAMA_CA and the others."
)]
pub(crate) struct ProxyArgs {
    /// A file in TOML with many dependencies, in place of all other arguments. SIGHUP reads it
    /// again
    #[arg(long, value_name = "FILE", conflicts_with = "Flags")]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

// The short form of a file with one dependency.
#[derive(clap::Args, Debug)]
struct Flags {
    /// The circuit. It is registered as adaptive, unless it exists
    #[arg(required_unless_present = "config")]
    name: Option<String>,
    /// The scope of the circuit
    #[arg(long)]
    scope: Option<String>,
    /// The address for callers, such as 127.0.0.1:8401
    #[arg(long, value_name = "ADDRESS", required_unless_present = "config")]
    listen: Option<SocketAddr>,
    /// Allow an address for callers that is not loopback. They then share suspensions and limits
    #[arg(long)]
    allow_remote: bool,
    /// Another name by which callers reach the proxy, such as one of /etc/hosts. Can be repeated
    #[arg(long, value_name = "NAME")]
    allow_host: Vec<String>,
    /// Accept requests of web pages, and any name as Host
    #[arg(long)]
    allow_web_pages: bool,
    /// Where all requests go, such as https://api.bank.example. A path is put before each path
    #[arg(long, value_name = "URL", value_parser = origin, required_unless_present = "config")]
    #[allow(rustdoc::bare_urls, reason = "this text is the help")]
    upstream: Option<Origin>,
    /// The CAs of the upstream, or its self-signed certificate, in PEM format [default: the CAs of
    /// the system]
    #[arg(long, value_name = "FILE")]
    upstream_ca: Option<PathBuf>,
    /// The certificate that the proxy presents to the upstream, in PEM format
    #[arg(long, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// Its private key [default: in the file of the certificate]
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,
    /// Connect to the upstream directly, although HTTPS_PROXY is set
    #[arg(long)]
    direct: bool,
    /// Leave redirects as they are, so that callers can follow them around the proxy
    #[arg(long)]
    keep_redirects: bool,
    /// The longest wait for the upstream to read a request or to begin its response. Set it a
    /// little below the timeout of the callers
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, required_unless_present = "config")]
    timeout: Option<Duration>,
    /// The longest wait for the first or the next piece of a response's body. A longer one ends the
    /// response as a timeout [default: none]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    stream_timeout: Option<Duration>,
    /// The longest pause in a body, and the longest life of an unused connection of a caller
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = humantime::parse_duration)]
    idle_timeout: Duration,
    /// How long running requests may go on after SIGTERM. The last reports then take up to
    /// BRAMA_TIMEOUT
    #[arg(long, value_name = "TIME", default_value = "25s", value_parser = humantime::parse_duration)]
    drain_timeout: Duration,
    /// The most running calls. Further ones are rejected [default: any number]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_calls: Option<u32>,
    /// The most connections of callers
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: u32,
    /// The address for /healthz and /metrics [default: none]
    #[arg(long, value_name = "ADDRESS")]
    admin_listen: Option<SocketAddr>,
}

fn origin(text: &str) -> Result<Origin, String> {
    text.parse::<Origin>().map_err(|error| error.to_string())
}

pub(crate) fn run(args: ProxyArgs) -> CommandResult {
    let sockets = inherited_sockets()?;
    process::disable_huge_pages();
    let log = LogConfig {
        format: LogFormat::Text,
        level: "info".to_owned(),
    };
    let _log = logging::init(&log).map_err(|error| CommandError::general(error.to_string()))?;
    // One thread serves the programs of a host, and hands no request to another thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .enable_all()
        .build()
        .map_err(|error| CommandError::general(format!("cannot start a runtime: {error}")))?;
    let environment = Environment {
        sockets,
        descriptors: process::raise_descriptors().and_then(|limit| usize::try_from(limit).ok()),
        variables: ProxyVariables::from_env(),
    };
    let result = runtime.block_on(serve(args, environment));
    runtime.shutdown_background();
    result
}

async fn serve(args: ProxyArgs, environment: Environment) -> CommandResult {
    // Created before the proxy listens, so that no signal is lost.
    let signals = Mutex::new(Signals::new()?);
    let config = match &args.config {
        Some(file) => read(file).await?,
        None => config_of(args.flags)?,
    };
    let client = Client::builder().connect_lazy().map_err(|error| {
        CommandError::usage(with_causes(&error))
            .with_hint("BRAMA_ENDPOINTS names the nodes; BRAMA_STANDALONE=true works without a cluster")
    })?;
    let (proxy, mut reloader) = Proxy::start(config.clone(), environment, client.clone())
        .await
        .map_err(start_error)?;
    let mut lines = String::new();
    for address in proxy.addresses() {
        lines += &format!("listening on http://{address}\n");
    }
    if let Some(address) = proxy.admin_address() {
        lines += &format!("health and metrics on http://{address}\n");
    }
    // The proxy also serves if nobody reads its output.
    let _ = std::io::stdout().write_all(lines.as_bytes());
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify the service manager; check NOTIFY_SOCKET");
    }
    let stop = stop_requested(&signals, async || {
        match reload(&mut reloader, args.config.as_deref(), &config).await {
            Ok(()) => tracing::info!("SIGHUP: the settings are loaded again"),
            Err(error) => tracing::error!(error = error.message, "SIGHUP: the proxy keeps its old settings"),
        }
    });
    let cut = async {
        systemd::report_stopping().await;
        stop_requested(&signals, async || {}).await;
    };
    proxy.run(stop, cut).await;
    client.close().await;
    Ok(())
}

/// Closed terminals and log rotation send SIGHUP too, so it never stops a proxy.
async fn stop_requested(signals: &Mutex<Signals>, mut on_hang_up: impl AsyncFnMut()) {
    while signals.lock().await.next().await == ReceivedSignal::HangUp {
        on_hang_up().await;
    }
}

/// Without a file, the settings stay, and the certificates are read again.
async fn reload(reloader: &mut Reloader, file: Option<&Path>, first: &Config) -> CommandResult {
    let config = match file {
        Some(file) => read(file).await?,
        None => first.clone(),
    };
    reloader.reload(config).await.map_err(start_error)
}

async fn read(file: &Path) -> Result<Config, CommandError> {
    let file = file.to_owned();
    let read = tokio::task::spawn_blocking(move || Config::read(&file)).await;
    read.map_err(|error| CommandError::general(error.to_string()))?
        .map_err(|error| CommandError::usage(with_causes(&error)))
}

fn config_of(flags: Flags) -> Result<Config, CommandError> {
    let (Some(name), Some(listen), Some(upstream), Some(timeout)) =
        (flags.name, flags.listen, flags.upstream, flags.timeout)
    else {
        return Err(CommandError::usage(
            "a proxy needs --config, or a name, --listen, --upstream and --timeout",
        ));
    };
    let circuit = CircuitName::new(flags.scope.as_deref(), &name);
    let settings = Settings {
        circuit: circuit.map_err(CommandError::invalid)?,
        listen,
        allows_remote: flags.allow_remote,
        allows_web_pages: flags.allow_web_pages,
        allowed_hosts: flags
            .allow_host
            .iter()
            .map(|host| host.to_ascii_lowercase())
            .collect(),
        upstream,
        upstream_ca: flags.upstream_ca,
        client_certificate: (flags.client_cert).map(|file| (file.clone(), flags.client_key.unwrap_or(file))),
        is_direct: flags.direct,
        rewrites_redirects: !flags.keep_redirects,
        timeout,
        stream_timeout: flags.stream_timeout,
        idle_timeout: flags.idle_timeout,
        max_connections: flags.max_connections as usize,
        max_calls: flags.max_calls.map(|most| most as usize),
        routes: Vec::new(),
        headers: Vec::new(),
        fallback: None,
    };
    Ok(Config {
        dependencies: vec![settings],
        admin_listen: flags.admin_listen,
        drain_timeout: flags.drain_timeout,
    })
}

/// It removes the variables of socket activation, so no other thread may run yet.
fn inherited_sockets() -> Result<Vec<std::net::TcpListener>, CommandError> {
    let mut passed = ListenFd::from_env();
    let sockets = (0..passed.len()).filter_map(|at| passed.take_tcp_listener(at).transpose());
    sockets
        .collect::<Result<_, _>>()
        .map_err(|error| start_error(StartError::Inherited(error)))
}

fn start_error(error: StartError) -> CommandError {
    let message = with_causes(&error);
    match error {
        StartError::Listen { .. } => CommandError::general(message),
        StartError::NotLoopback(_) => CommandError::usage(message).with_hint(
            "listen on 127.0.0.1, or add --allow-remote if only trusted callers reach the address",
        ),
        StartError::ForwardProxy(_) => CommandError::usage(message).with_hint(
            "to do without it, name the upstream in NO_PROXY, or add --direct (in a file: direct = true)",
        ),
        _ => CommandError::usage(message),
    }
}
