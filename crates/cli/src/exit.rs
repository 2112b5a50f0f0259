//! Errors of commands: the message on standard error, and the exit code.

use std::io::{self, Write as _};
use std::process;

use crate::unicode;

#[derive(Debug)]
pub(crate) struct CommandError {
    pub(crate) code: ExitCode,
    /// `None`: standard output has the answer already, or is closed.
    pub(crate) message: Option<String>,
    /// What the user can do next.
    pub(crate) hint: Option<String>,
}

/// The exit codes; docs/reference/cli.md lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ExitCode {
    /// Not an error: the reader of standard output closed it.
    OutputClosed = 0,
    /// Any error without a code of its own.
    General = 1,
    /// The command line, the configuration, or a value in it is wrong.
    Usage = 2,
    /// The circuit does not exist, or no circuit matches.
    NotFound = 3,
    /// The circuit exists already.
    AlreadyExists = 4,
    /// The circuit does not allow the call.
    Rejected = 5,
    /// No node responded, or the cluster has no leader. Nothing was changed.
    Unavailable = 6,
    /// The outcome is unknown: the change may have been applied, or may still be.
    Unknown = 7,
    /// The requested events are no longer kept.
    Compacted = 8,
    /// The policy or the profile has another revision than the command expects.
    PolicyChanged = 9,
    /// The node does not know the caller, or the caller may not do this.
    Denied = 10,
    /// `serve`: the node was removed from its cluster, so no restart helps.
    Removed = 11,
    /// Not an error: the policy files differ from the cluster.
    Differences = 12,
}

pub(crate) type CommandResult = Result<(), CommandError>;

impl CommandError {
    pub(crate) fn new(code: ExitCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
            hint: None,
        }
    }

    pub(crate) fn general(message: impl Into<String>) -> Self {
        Self::new(ExitCode::General, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(ExitCode::Usage, message)
    }

    /// A usage error with the text of another error.
    pub(crate) fn invalid(error: impl ToString) -> Self {
        Self::usage(error.to_string())
    }

    /// An error without a message.
    pub(crate) fn silent(code: ExitCode) -> Self {
        Self {
            code,
            message: None,
            hint: None,
        }
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// For errors of standard output; all others are converted where they occur.
impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            // As in `brama events | head -1`.
            return Self::silent(ExitCode::OutputClosed);
        }
        Self::general(format!("cannot write to standard output: {error}"))
    }
}

/// Writes a line to standard error, with invisible characters escaped. Errors are ignored.
pub(crate) fn eprint_line(line: &str) {
    let _ = writeln!(io::stderr(), "{}", unicode::escape_message(line));
}

pub(crate) fn warn(text: &str) {
    eprint_line(&format!("warning: {text}"));
}

/// The text of an error and of its causes, without repetitions.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}

/// Prints the error, if any, and returns the exit code of the process.
pub(crate) fn finish(result: CommandResult) -> process::ExitCode {
    let Err(error) = result else {
        return process::ExitCode::SUCCESS;
    };
    if let Some(message) = &error.message {
        eprint_line(&format!("error: {message}"));
    }
    if let Some(hint) = &error.hint {
        eprint_line(&format!("  hint: {hint}"));
    }
    process::ExitCode::from(error.code as u8)
}
