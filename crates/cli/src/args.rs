//! Arguments that several commands share, and their conversion to the protocol.

pub(crate) mod caller;
pub(crate) mod period;
pub(crate) mod policy_flags;
pub(crate) mod selector;

use std::time::Duration;

use brama_core::status::condition::Condition;
use brama_policy_file::{Source, Written};
use brama_proto::convert::has_months;
pub(crate) use brama_proto::convert::{parse_mode, parse_state};
use brama_proto::v1;
use brama_proto::v1::consistency::Level;
use clap::{Args, ValueEnum};

use crate::exit::CommandError;
use crate::unicode;

/// The name of a circuit: an identifier and an optional scope.
#[derive(Args, Clone, Debug)]
pub(crate) struct NameArg {
    /// Name of the circuit, or 'SCOPE / NAME'
    #[arg(value_name = "NAME")]
    identifier: String,
    /// Scope of the circuit, if it has one
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
}

impl NameArg {
    pub(crate) fn name(&self) -> v1::CircuitName {
        v1::CircuitName {
            scope: self.scope.clone(),
            identifier: self.identifier.clone(),
        }
    }
}

/// The arguments that name a circuit in a shell.
pub(crate) fn shell_args(name: &v1::CircuitName) -> String {
    shell_args_with(name, "")
}

/// As [`shell_args`], with further options, each after a space. A name that looks like an option
/// comes last, after `--`.
pub(crate) fn shell_args_with(name: &v1::CircuitName, options: &str) -> String {
    let identifier = shell_quote(&name.identifier);
    let scope = match &name.scope {
        Some(scope) if scope.starts_with('-') => format!(" --scope={}", shell_quote(scope)),
        Some(scope) => format!(" --scope {}", shell_quote(scope)),
        None => String::new(),
    };
    match name.identifier.starts_with('-') {
        true => format!("{scope}{options} -- {identifier}")
            .trim_start()
            .to_owned(),
        false => format!("{identifier}{scope}{options}"),
    }
}

/// The conditions by which a command selects circuits.
#[derive(Args, Clone, Debug)]
pub(crate) struct ConditionArgs {
    /// Only circuits in this condition: down, limited, failing, forced or healthy; may be repeated
    #[arg(long = "condition", value_name = "CONDITION", value_parser = parse_condition, value_delimiter = ',')]
    pub(crate) conditions: Vec<Condition>,
}

/// Conditions as a request has them.
pub(crate) fn condition_numbers(conditions: &[Condition]) -> Vec<i32> {
    conditions
        .iter()
        .map(|condition| v1::Condition::from(*condition).into())
        .collect()
}

fn parse_condition(text: &str) -> Result<Condition, &'static str> {
    Condition::named(text).ok_or("expected down, limited, failing, forced or healthy")
}

/// The name of a circuit; without one, the command is about all circuits.
#[derive(Args, Clone, Debug)]
pub(crate) struct OptionalNameArg {
    /// Name of the circuit; without one, the command is about the options for all circuits
    #[arg(value_name = "NAME")]
    identifier: Option<String>,
    /// Scope of the circuit, if it has one
    #[arg(long, value_name = "SCOPE", requires = "identifier")]
    scope: Option<String>,
}

impl OptionalNameArg {
    pub(crate) fn name(&self) -> Option<v1::CircuitName> {
        let identifier = self.identifier.clone()?;
        Some(v1::CircuitName {
            scope: self.scope.clone(),
            identifier,
        })
    }
}

/// A response that contains all acknowledged changes.
pub(crate) const LINEARIZABLE: v1::Consistency = consistency(Level::Linearizable(true));
/// A response from the state of the node that gets the request.
pub(crate) const LOCAL: v1::Consistency = consistency(Level::Local(true));

const fn consistency(level: Level) -> v1::Consistency {
    v1::Consistency { level: Some(level) }
}

/// Parses `linearizable`, `local` or `at-least=REVISION`.
pub(crate) fn parse_consistency(text: &str) -> Result<v1::Consistency, String> {
    match text {
        "linearizable" => Ok(LINEARIZABLE),
        "local" => Ok(LOCAL),
        _ => text
            .strip_prefix("at-least=")
            .and_then(|revision| revision.parse().ok())
            .map(|revision| consistency(Level::AtLeast(revision)))
            .ok_or_else(|| "expected linearizable, local or at-least=REVISION".to_owned()),
    }
}

/// Parses a duration or `never`. The cluster checks the range.
pub(crate) fn parse_expiry(text: &str) -> Result<v1::Expiry, String> {
    let kind = match text {
        "never" => v1::expiry::Kind::Never(true),
        _ => {
            v1::expiry::Kind::Ms(parse_milliseconds(text).map_err(|problem| format!("{problem}, or never"))?)
        }
    };
    Ok(v1::Expiry { kind: Some(kind) })
}

/// Quotes a text so that a shell reads it as one word. Invisible characters would be lost when the
/// text is copied from a terminal, so they are written as escapes, which bash, zsh and ksh read.
fn shell_quote(text: &str) -> String {
    if unicode::escape_text(text) != text {
        let escape = |c: char| match c {
            '\'' | '\\' => format!("\\{c}"),
            ' '..='~' => c.to_string(),
            _ => format!("\\U{:08x}", u32::from(c)),
        };
        return format!("$'{}'", text.chars().map(escape).collect::<String>());
    }
    let is_plain = |c: char| c.is_alphanumeric() || "_-./:@%+,=".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Parses a duration. Months are not allowed, because users type their unit `M` for minutes.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let duration = humantime::parse_duration(text).ok()?;
    (!has_months(text)).then_some(duration)
}

/// What a flag with a duration takes.
pub(crate) const DURATION: &str = "a duration in whole milliseconds, such as 500ms, 30s or 1h 30m";

/// Parses a duration in whole milliseconds.
pub(crate) fn parse_milliseconds(text: &str) -> Result<u64, String> {
    let ms = Written::text(text).milliseconds(Source::Flag);
    ms.map_err(|_| format!("expected {DURATION}"))
}

pub(crate) fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Parses a permit as `brama acquire` prints it.
pub(crate) fn parse_permit(text: &str) -> Result<PermitId, String> {
    match hex::decode(text) {
        Ok(bytes) if bytes.len() == 16 => Ok(PermitId(bytes)),
        _ => Err("expected the 32 hexadecimal digits that `brama acquire` printed".to_owned()),
    }
}

/// The 16 bytes of a permit. Clap would take a plain `Vec` for a list of arguments.
#[derive(Clone, Debug)]
pub(crate) struct PermitId(pub(crate) Vec<u8>);

/// Returns a field that responses of this version always have.
pub(crate) fn require_field<T>(field: Option<T>, name: &str) -> Result<T, CommandError> {
    let missing = || format!("the response lacks the field {name}; does the node run another version?");
    field.ok_or_else(|| CommandError::general(missing()))
}

/// What decides about the calls through a circuit.
#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum ModeName {
    /// The state of the circuit
    Normal,
    /// No call passes, e.g. during maintenance
    #[value(alias = "forced-open")]
    ForcedOpen,
    /// All calls pass, e.g. because the circuit opens wrongly
    #[value(alias = "forced-closed")]
    ForcedClosed,
    /// All calls pass, to try a policy before it has an effect
    #[value(alias = "metrics-only")]
    MetricsOnly,
}

impl ModeName {
    pub(crate) fn to_proto(self) -> v1::Mode {
        match self {
            Self::Normal => v1::Mode::Normal,
            Self::ForcedOpen => v1::Mode::ForcedOpen,
            Self::ForcedClosed => v1::Mode::ForcedClosed,
            Self::MetricsOnly => v1::Mode::MetricsOnly,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_name_as_it_was() {
        assert_eq!(shell_quote("payment_api"), "payment_api");
        assert_eq!(shell_quote("caf\u{e9}"), "caf\u{e9}");
        assert_eq!(shell_quote("it's"), r"'it'\''s'");
        assert_eq!(shell_quote("a "), "'a '");
        assert_eq!(shell_quote("it's e\u{301}"), r"$'it\'s e\U00000301'");
    }
}
