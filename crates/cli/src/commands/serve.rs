//! `brama serve`: runs one node until a signal stops it.

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_node::config::{Config, logging};
use brama_node::{Node, fault_build};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::commands::config::ConfigArgs;
use crate::exit::{CommandError, CommandResult, ExitCode, with_causes};
use crate::{process, systemd, unicode};

/// A process ends within 5 seconds after a signal. The node gets most of that time to stop.
const STOP_TIMEOUT: Duration = Duration::from_millis(4500);
/// How long blocking calls have to end after the node has stopped. They cannot be cancelled.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) fn run(args: ConfigArgs) -> CommandResult {
    process::create_private_files();
    let mut config = args.load()?.config;
    let _log = logging::init(&config.log)
        .map_err(|error| CommandError::new(ExitCode::General, error.to_string()))?;
    fault_build::prepare().map_err(CommandError::usage)?;
    process::prepare(&mut config);
    let no_threads = |error| CommandError::new(ExitCode::General, format!("cannot start threads: {error}"));
    let (runtime, consensus) = (
        runtime().map_err(no_threads)?,
        consensus_runtime().map_err(no_threads)?,
    );
    let result = runtime.block_on(serve(config, consensus.handle().clone()));
    for runtime in [runtime, consensus] {
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    }
    result
}

/// Starts one worker thread less than the machine has cores, unless `TOKIO_WORKER_THREADS` is set.
/// The last core is left to consensus and its log. One more worker would only take work from the
/// others, which adds a sixth to the latency of a report on two cores.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        builder.worker_threads(cores.saturating_sub(1).max(1));
    }
    builder.enable_all().build()
}

/// See [`Node::start_on`]. It has one thread: consensus applies one entry after the other.
fn consensus_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .thread_name("consensus")
        .enable_all()
        .build()
}

async fn serve(config: Config, consensus: tokio::runtime::Handle) -> CommandResult {
    // Created before the node starts, so that no signal is lost.
    let mut signals = Signals::new()?;
    let starting = Node::start_on(config.clone(), unicode::visible_form, consensus);
    let node = tokio::select! {
        node = starting => node.map_err(|error| CommandError::new(ExitCode::General, with_causes(&error)))?,
        () = signals.stop_requested(async || {}) => return Ok(()),
    };
    tracing::info!(
        node = config.node.id,
        cluster = config.cluster.name,
        clients = %node.client_address(),
        nodes = %config.node.peer_listen,
        data_dir = %absolute(&config.node.data_dir).display(),
        "started"
    );
    let result = tokio::select! {
        message = node.failed() => {
            let code = if node.replica().was_removed() { ExitCode::Removed } else { ExitCode::General };
            Err(CommandError::new(code, format!("this node cannot continue: {message}")))
        }
        () = signals.stop_requested(async || node.reload_certificates().await) => Ok(()),
        never = systemd::report(&node) => match never {},
    };
    systemd::report_stopping().await;
    tokio::select! {
        () = node.stop(STOP_TIMEOUT) => result,
        () = signals.stop_requested(async || {}) => Err(CommandError::new(ExitCode::General, "a second signal stopped the node at once, before it could hand over its work")),
    }
}

/// The absolute path: readers of the log may not know the working directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceivedSignal {
    /// SIGINT or SIGTERM.
    Stop,
    /// SIGHUP.
    HangUp,
}

/// The signals that `brama serve` and `brama dev` handle.
pub(crate) struct Signals {
    hang_up: Signal,
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, CommandError> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                CommandError::new(ExitCode::General, format!("cannot listen for signals: {error}"))
            })
        };
        Ok(Self {
            hang_up: listen(SignalKind::hangup())?,
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> ReceivedSignal {
        tokio::select! {
            _ = self.interrupt.recv() => ReceivedSignal::Stop,
            _ = self.terminate.recv() => ReceivedSignal::Stop,
            _ = self.hang_up.recv() => ReceivedSignal::HangUp,
        }
    }

    /// Waits for SIGINT or SIGTERM. After each SIGHUP it calls `reload`: closed terminals and log
    /// rotation send that signal, too, so it must not stop a node.
    async fn stop_requested(&mut self, reload: impl AsyncFn()) {
        while self.next().await == ReceivedSignal::HangUp {
            tracing::info!(
                "SIGHUP: reading the certificates again; all other settings are read only at the start"
            );
            reload().await;
        }
    }
}
