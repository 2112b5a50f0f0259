//! Log output to standard error, as text or JSON.
//!
//! A separate thread writes the lines. If the reader of standard error is too slow or gone, lines
//! are dropped and the node continues.

use std::io::IsTerminal;

use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{LogConfig, LogFormat};

/// Why logging cannot be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoggingError {
    /// `log.level` is invalid. Not possible with a validated configuration.
    #[error("log.level is not a level or a list of directives: {0}")]
    Level(#[from] tracing_subscriber::filter::ParseError),
    /// Logging was set up before.
    #[error("logging is set up already: {0}")]
    Twice(#[from] tracing_subscriber::util::TryInitError),
}

/// Writes the buffered lines when it is dropped, as far as standard error accepts them.
#[must_use = "buffered lines are lost if the process ends before this is dropped"]
pub struct Log(#[allow(dead_code, reason = "dropping it writes the buffered lines")] WorkerGuard);

const MAX_BUFFERED_LINES: usize = 10_000;

/// Sends all log lines of this process to standard error. Can be called once.
pub fn init(config: &LogConfig) -> Result<Log, LoggingError> {
    let filter = filter(&config.level)?;
    let (writer, guard) = NonBlockingBuilder::default()
        .buffered_lines_limit(MAX_BUFFERED_LINES)
        .lossy(true)
        .thread_name("log")
        .finish(std::io::stderr());
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Internal errors would be written to standard error too, which panics if it is closed.
        .log_internal_errors(false)
        .with_writer(writer);
    match config.format {
        LogFormat::Text => lines.with_ansi(use_colours()).finish().try_init()?,
        LogFormat::Json => lines.json().flatten_event(true).finish().try_init()?,
    }
    Ok(Log(guard))
}

/// See <https://no-color.org>.
fn use_colours() -> bool {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    std::io::stderr().is_terminal() && variable("NO_COLOR").is_empty() && variable("TERM") != "dumb"
}

/// Libraries that log at `info` and below for their own developers.
const QUIET_LIBRARIES: [&str; 4] = ["openraft", "h2", "hyper_util", "tower"];

/// Sets `level` for Brama, and `warn` for [`QUIET_LIBRARIES`]. A directive for one of them, such as
/// `info,openraft=info`, overrides that.
fn filter(level: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    let least = match level.trim().to_ascii_lowercase().as_str() {
        "off" => "off",
        "error" => "error",
        _ => "warn",
    };
    // openraft logs the end of each heartbeat task as an error, even if it ended the task itself.
    // It also warns of every failed attempt to reach a peer, which `brama_raft` logs once.
    let errors = if least == "off" { "off" } else { "error" };
    let noise = if level.contains("openraft") {
        String::new()
    } else {
        let of_replication = [
            "core::raft_core",
            "replication",
            "proposer::leader",
            "engine::handler::replication_handler",
        ];
        let quiet: String = of_replication
            .map(|module| format!("openraft::{module}={errors},"))
            .concat();
        format!("openraft::core::heartbeat=off,{quiet}")
    };
    let quiet: Vec<String> = QUIET_LIBRARIES
        .iter()
        .map(|library| format!("{library}={least}"))
        .collect();
    EnvFilter::try_new(format!("{noise}{},{level}", quiet.join(",")))
}

#[cfg(test)]
mod tests {
    use super::filter;

    #[test]
    fn libraries_log_only_warnings_unless_a_directive_names_them() {
        let text = |level| filter(level).expect("a filter").to_string();
        assert!(text("info").contains("openraft=warn"));
        assert!(text("error").contains("openraft=error"));
        assert!(text("off").contains("openraft=off"));
        let asked = text("info,openraft=debug");
        assert!(
            asked.contains("openraft=debug") && !asked.contains("openraft=warn"),
            "{asked}"
        );
        assert!(filter("loud=louder").is_err());
    }
}
