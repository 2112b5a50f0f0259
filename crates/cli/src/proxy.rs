//! `brama proxy`: runs a sidecar until a signal stops it.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use brama_client::{CircuitName, Client};
use brama_node::config::{LogConfig, LogFormat, logging};
use brama_proxy::{Origin, Proxy, Settings, StartError};
use sd_notify::NotifyState;
use tokio::sync::Mutex;

use crate::exit::{CommandError, CommandResult, ExitCode, with_causes};
use crate::serve::{ReceivedSignal, Signals};
use crate::{process, systemd};

/// The threads that resolve names. A name server that hangs must not start hundreds.
const MAX_BLOCKING_THREADS: usize = 16;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The cluster and the service come from the variables of all clients: \
    BRAMA_ENDPOINTS, BRAMA_SERVICE, BRAMA_TOKEN_FILE, BRAMA_CA and the others."
)]
pub(crate) struct ProxyArgs {
    /// The circuit. It is registered as adaptive, unless it exists
    name: String,
    /// The scope of the circuit
    #[arg(long)]
    scope: Option<String>,
    /// The address for callers, such as 127.0.0.1:8401
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Allow an address for callers that is not loopback. They then share suspensions and limits
    #[arg(long)]
    allow_remote: bool,
    /// Where all requests go, such as https://api.bank.example. A path is put before each path
    #[arg(long, value_name = "URL", value_parser = origin)]
    #[allow(rustdoc::bare_urls, reason = "this text is the help")]
    upstream: Origin,
    /// The CAs of the upstream, in PEM format [default: those of the system]
    #[arg(long, value_name = "FILE")]
    upstream_ca: Option<PathBuf>,
    /// The longest time from the end of a request to the head of its response. Set it a little
    /// below the timeout of the callers
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// The longest pause in a body, and the longest life of an unused connection of a caller
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = humantime::parse_duration)]
    idle_timeout: Duration,
    /// How long running requests may go on after SIGTERM
    #[arg(long, value_name = "TIME", default_value = "25s", value_parser = humantime::parse_duration)]
    drain_timeout: Duration,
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
    process::disable_huge_pages();
    let general = |message| CommandError::new(ExitCode::General, message);
    let log = LogConfig {
        format: LogFormat::Text,
        level: "info".to_owned(),
    };
    let _log = logging::init(&log).map_err(|error| general(error.to_string()))?;
    // One thread serves the programs of a host, and hands no request to another thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .enable_all()
        .build()
        .map_err(|error| general(format!("cannot start a runtime: {error}")))?;
    let result = runtime.block_on(serve(args));
    runtime.shutdown_background();
    result
}

async fn serve(args: ProxyArgs) -> CommandResult {
    // Created before the proxy listens, so that no signal is lost.
    let signals = Mutex::new(Signals::new()?);
    let drain_timeout = args.drain_timeout;
    let settings = settings(args)?;
    let client = Client::builder().connect_lazy().map_err(|error| {
        CommandError::usage(with_causes(&error))
            .with_hint("BRAMA_ENDPOINTS names the nodes; BRAMA_STANDALONE=true works without a cluster")
    })?;
    let proxy = Proxy::start(settings, client.clone())
        .await
        .map_err(start_error)?;
    let mut lines = format!("listening on http://{}\n", proxy.address());
    if let Some(address) = proxy.admin_address() {
        lines += &format!("health and metrics on http://{address}\n");
    }
    // The proxy also serves if nobody reads its output.
    let _ = std::io::stdout().write_all(lines.as_bytes());
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify the service manager; check NOTIFY_SOCKET");
    }
    let cut = async {
        tracing::info!("stopping: running requests go on for up to {drain_timeout:?}");
        systemd::report_stopping().await;
        let _ = tokio::time::timeout(drain_timeout, stop_requested(&signals)).await;
    };
    proxy.run(stop_requested(&signals), cut).await;
    client.close().await;
    Ok(())
}

/// Closed terminals and log rotation send SIGHUP, so it does not stop a proxy.
async fn stop_requested(signals: &Mutex<Signals>) {
    while signals.lock().await.next().await == ReceivedSignal::HangUp {}
}

fn settings(args: ProxyArgs) -> Result<Settings, CommandError> {
    let circuit = CircuitName::new(args.scope.as_deref(), &args.name);
    Ok(Settings {
        circuit: circuit.map_err(|error| CommandError::usage(error.to_string()))?,
        listen: args.listen,
        allows_remote: args.allow_remote,
        admin_listen: args.admin_listen,
        upstream: args.upstream,
        upstream_ca: args.upstream_ca,
        timeout: args.timeout,
        idle_timeout: args.idle_timeout,
        max_connections: possible_connections(args.max_connections as usize),
    })
}

/// Lowers the limit to what the file descriptors allow, so that each caller gets an answer.
fn possible_connections(wanted: usize) -> usize {
    let descriptors = process::raise_descriptors().and_then(|limit| usize::try_from(limit).ok());
    let possible = descriptors.map_or(wanted, |all| {
        (all.saturating_sub(Proxy::SPARE_DESCRIPTORS) / 2).max(1)
    });
    if possible < wanted {
        tracing::warn!(
            descriptors,
            accepted_connections = possible,
            "the limit of open files is too low for --max-connections; raise it (ulimit -n, LimitNOFILE)"
        );
    }
    possible.min(wanted)
}

fn start_error(error: StartError) -> CommandError {
    let message = with_causes(&error);
    match error {
        StartError::Listen { .. } => CommandError::new(ExitCode::General, message),
        StartError::NotLoopback(_) => CommandError::usage(message).with_hint(
            "listen on 127.0.0.1, or add --allow-remote if only trusted callers reach the address",
        ),
        _ => CommandError::usage(message),
    }
}
