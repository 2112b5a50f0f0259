//! Errors in a configuration.

use std::path::PathBuf;

/// Why a configuration is rejected. Each message names the key, the origin of its value, and what
/// is allowed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Read {
        /// The path as given.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file is not valid TOML, has an unknown key, or a value of the wrong type. The source
    /// names the line.
    #[error("in the configuration file {}: {source}{}", path.display(), advice.as_deref().unwrap_or_default())]
    File {
        /// The path as given.
        path: PathBuf,
        /// The line, the column and the expected value.
        source: Box<toml::de::Error>,
        /// The cause of a syntax error, if it is a character that the line does not show.
        advice: Option<String>,
    },
    /// An environment variable that begins with `BRAMA_`, but is not a setting.
    #[error(
        "the environment variable {variable} is not a setting of Brama{}",
        hint(suggestion)
    )]
    UnknownVariable {
        /// The name of the variable.
        variable: String,
        /// A variable with a similar name.
        suggestion: Option<String>,
    },
    /// A flag `--set` with an unknown key.
    #[error("{origin}: `{key}` is not a setting of Brama{}", hint(suggestion))]
    UnknownKey {
        /// The key as given.
        key: String,
        /// The flag.
        origin: String,
        /// A similar key.
        suggestion: Option<String>,
    },
    /// A required key is missing.
    #[error("{key} is missing: {problem}")]
    Missing {
        /// The key, e.g. `node.id`.
        key: &'static str,
        /// The purpose of the key, and how to set it.
        problem: String,
    },
    /// An invalid value.
    #[error("{key} ({origin}) {problem}")]
    Invalid {
        /// The key, e.g. `node.id`.
        key: String,
        /// The origin of the value.
        origin: String,
        /// The problem, and what is allowed.
        problem: String,
    },
}

/// The error for a required key that is not set.
pub(super) fn missing(key: &'static str, problem: &str) -> ConfigError {
    let problem = problem.to_owned();
    ConfigError::Missing { key, problem }
}

fn hint(suggestion: &Option<String>) -> String {
    match suggestion {
        Some(name) => format!("; did you mean {name}?"),
        None => "; docs/reference/configuration.md lists them all".to_owned(),
    }
}
