//! Arguments that several commands share, and their conversion to the protocol.

use std::time::Duration;

use brama_core::Name;
use brama_core::policy::ClassRule;
use brama_core::status::condition::Condition;
use brama_proto::convert::{OFF, has_months};
pub(crate) use brama_proto::convert::{parse_mode, parse_state};
use brama_proto::{convert, v1};
use clap::{Args, ValueEnum};

use super::connection::Connection;
use super::names;
use crate::exit::{CommandError, ExitCode};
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

    /// The name of the circuit that a command changes: see [`names::resolve`].
    pub(super) async fn resolve(&self, connection: &Connection) -> Result<v1::CircuitName, CommandError> {
        names::resolve(connection, self.name()).await
    }
}

/// The arguments that name a circuit in a shell.
pub(crate) fn shell_args(name: &v1::CircuitName) -> String {
    let identifier = shell_quote(&name.identifier);
    match &name.scope {
        Some(scope) => format!("{identifier} --scope {}", shell_quote(scope)),
        None => identifier,
    }
}

/// The conditions by which a command selects circuits.
#[derive(Args, Clone, Debug)]
pub(crate) struct ConditionArgs {
    /// Only circuits in this condition: down, limited, failing, forced or healthy; may be repeated
    #[arg(long = "condition", value_name = "CONDITION", value_parser = parse_condition, value_delimiter = ',')]
    pub(crate) conditions: Vec<Condition>,
}

impl ConditionArgs {
    /// Nodes already select, but those before 0.10.0 ignore conditions.
    pub(crate) fn selects(&self, circuit: &v1::Circuit) -> bool {
        self.conditions.is_empty() || self.conditions.contains(&convert::condition_of(circuit))
    }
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

/// Policy options. An option that is not given is inherited. docs/concepts/policies.md says how to
/// choose.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Policy")]
pub(crate) struct PolicyArgs {
    /// Number of failures in a row that opens the circuit, or off
    #[arg(long, value_name = "N", value_parser = parse_max_attempts)]
    max_attempts: Option<u32>,
    /// How long the circuit stays open, e.g. 30s or 5m; never: until it is closed manually
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    expiry: Option<v1::Expiry>,
    /// fixed: each open period has the same length; progressive: they get longer until the circuit
    /// closes
    #[arg(long, value_name = "STRATEGY")]
    strategy: Option<Strategy>,
    /// Progressive: length of the first open period
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    initial_expiry: Option<u64>,
    /// Progressive: maximum length of an open period
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    max_expiry: Option<u64>,
    /// Progressive: factor from one open period to the next, 1.0 to 100.0
    #[arg(long, value_name = "FACTOR")]
    backoff_factor: Option<f64>,
    /// Number of probes that may run at the same time while half-open, over all clients
    #[arg(long, value_name = "N")]
    half_open_max_probes: Option<u32>,
    /// Number of successful probes that closes the circuit
    #[arg(long, value_name = "N")]
    half_open_successes: Option<u32>,
    /// How long to wait for the report of a probe before another one may take its place
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    probe_timeout: Option<u64>,
    /// Share of failed calls that opens the circuit, e.g. 50% or 0.5, or off
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    failure_rate_threshold: Option<f64>,
    /// Number of failed calls in the window that opens the circuit, or off
    #[arg(long, value_name = "N", value_parser = parse_number_or_off)]
    failure_count_threshold: Option<u32>,
    /// The calls over which rates and counts are computed, e.g. 10s or "100 calls"
    #[arg(long, value_name = "WINDOW", value_parser = parse_window)]
    window: Option<v1::Window>,
    /// Number of calls in the window that rates need
    #[arg(long, value_name = "N")]
    minimum_calls: Option<u32>,
    /// Calls that take longer are slow, or off
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds_or_off)]
    slow_call_duration: Option<u64>,
    /// Share of slow calls that opens the circuit, e.g. 80%
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    slow_call_rate_threshold: Option<f64>,
    /// Whether slow calls count as failed calls in the window
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    slow_as_failure: Option<bool>,
    /// Number of clients that must report the failures, 1 to 16
    #[arg(long, value_name = "N")]
    min_reporters: Option<u32>,
    /// Number of failures in a row of an error class that opens the circuit, or off, or ignored;
    /// may be repeated, and replaces all rules of classes (none: no rules)
    #[arg(long = "class", value_name = "CLASS=N", value_parser = parse_class, value_delimiter = ',')]
    classes: Vec<ClassArg>,
    /// Number of failed probes that opens a half-open circuit again
    #[arg(long, value_name = "N")]
    half_open_failures: Option<u32>,
    /// How long the circuit can be half-open, or off
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds_or_off)]
    half_open_timeout: Option<u64>,
    /// The state after --half-open-timeout
    #[arg(long, value_name = "STATE")]
    half_open_timeout_to: Option<TimeoutState>,
    /// How long clients admit only a rising share of the calls after the circuit closed, or off
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds_or_off)]
    ramp_duration: Option<u64>,
    /// The share of the calls at the start of the ramp, e.g. 10%
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    ramp_min: Option<f64>,
    /// Lengthens each open period by a random part of itself, up to this share, or off
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    expiry_jitter: Option<f64>,
    /// Whether a failure with a time to retry after opens the circuit for that time
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    honor_retry_after: Option<bool>,
    /// Whether to shed calls by the results of the whole fleet, instead of opening for all
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    adaptive: Option<bool>,
    /// Whether --minimum-calls and a window of calls grow with the number of clients
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    window_per_client: Option<bool>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Strategy {
    Fixed,
    Progressive,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TimeoutState {
    Open,
    Closed,
}

/// A value of `--class`.
#[derive(Clone, Debug)]
enum ClassArg {
    Rule(Name, ClassRule),
    /// `none`: no class has a rule of its own.
    NoRules,
}

impl PolicyArgs {
    pub(crate) fn policy(self) -> v1::Policy {
        let rules = self.classes.iter().filter_map(|class| match class {
            ClassArg::Rule(name, rule) => Some((name.to_string(), (*rule).into())),
            ClassArg::NoRules => None,
        });
        let classes = v1::ClassRules {
            rules: rules.collect(),
        };
        v1::Policy {
            max_attempts: self.max_attempts,
            expiry: self.expiry,
            expiry_strategy: self.strategy.map(|strategy| match strategy {
                Strategy::Fixed => v1::ExpiryStrategy::Fixed.into(),
                Strategy::Progressive => v1::ExpiryStrategy::Progressive.into(),
            }),
            initial_expiry_ms: self.initial_expiry,
            max_expiry_ms: self.max_expiry,
            backoff_factor: self.backoff_factor,
            half_open_max_probes: self.half_open_max_probes,
            half_open_successes: self.half_open_successes,
            probe_timeout_ms: self.probe_timeout,
            window: self.window,
            minimum_calls: self.minimum_calls,
            failure_rate_threshold: self.failure_rate_threshold,
            failure_count_threshold: self.failure_count_threshold,
            slow_call_duration_ms: self.slow_call_duration,
            slow_call_rate_threshold: self.slow_call_rate_threshold,
            slow_as_failure: self.slow_as_failure,
            min_reporters: self.min_reporters,
            classes: (!self.classes.is_empty()).then_some(classes),
            half_open_failures: self.half_open_failures,
            half_open_timeout_ms: self.half_open_timeout,
            half_open_timeout_to: self.half_open_timeout_to.map(|state| match state {
                TimeoutState::Open => v1::State::Open.into(),
                TimeoutState::Closed => v1::State::Closed.into(),
            }),
            ramp_duration_ms: self.ramp_duration,
            ramp_min: self.ramp_min,
            expiry_jitter: self.expiry_jitter,
            honor_retry_after: self.honor_retry_after,
            adaptive: self.adaptive,
            window_per_client: self.window_per_client,
        }
    }
}

/// How up to date a response must be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConsistencyArg {
    Linearizable,
    Local,
    AtLeast(u64),
}

impl ConsistencyArg {
    pub(crate) fn to_proto(self) -> v1::Consistency {
        use v1::consistency::Level;
        let level = match self {
            Self::Linearizable => Level::Linearizable(true),
            Self::Local => Level::Local(true),
            Self::AtLeast(revision) => Level::AtLeast(revision),
        };
        v1::Consistency { level: Some(level) }
    }
}

/// Parses `linearizable`, `local` or `at-least=REVISION`.
pub(crate) fn parse_consistency(text: &str) -> Result<ConsistencyArg, String> {
    match text {
        "linearizable" => Ok(ConsistencyArg::Linearizable),
        "local" => Ok(ConsistencyArg::Local),
        _ => text
            .strip_prefix("at-least=")
            .and_then(|revision| revision.parse().ok())
            .map(ConsistencyArg::AtLeast)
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

/// Parses a number, or `off`.
fn parse_max_attempts(text: &str) -> Result<u32, String> {
    convert::parse_number_or_off(text, u32::MAX).ok_or_else(|| "expected a number, or off".to_owned())
}

/// Parses a number, or `off` for 0.
fn parse_number_or_off(text: &str) -> Result<u32, String> {
    convert::parse_number_or_off(text, 0).ok_or_else(|| "expected a number, or off".to_owned())
}

/// Parses a duration in whole milliseconds, or `off` for 0.
fn parse_milliseconds_or_off(text: &str) -> Result<u64, String> {
    if text == OFF {
        return Ok(0);
    }
    parse_milliseconds(text).map_err(|problem| format!("{problem}, or off"))
}

/// Parses `50%`, `0.5`, or `off` for 0.
fn parse_rate(text: &str) -> Result<f64, String> {
    convert::parse_rate(text).ok_or_else(|| "expected a share such as 50% or 0.5, or off".to_owned())
}

/// Parses `10s` or `100 calls`.
fn parse_window(text: &str) -> Result<v1::Window, String> {
    let kind = match convert::parse_calls(text) {
        Some(calls) => v1::window::Kind::Calls(calls),
        None => v1::window::Kind::Ms(parse_milliseconds(text).map_err(|_| {
            "expected a duration such as 10s or 5m, or a number of calls such as \"100 calls\"".to_owned()
        })?),
    };
    Ok(v1::Window { kind: Some(kind) })
}

/// Parses `timeout=3`, `timeout=off`, `404=ignored` or `none`.
fn parse_class(text: &str) -> Result<ClassArg, String> {
    if text == "none" {
        return Ok(ClassArg::NoRules);
    }
    match convert::parse_class_rule(text) {
        Some((class, rule)) => Ok(ClassArg::Rule(class, rule)),
        None => Err("expected CLASS=N, CLASS=off or CLASS=ignored, such as timeout=3, or none".to_owned()),
    }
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

/// Parses a duration in whole milliseconds.
pub(crate) fn parse_milliseconds(text: &str) -> Result<u64, String> {
    let expected = || "expected a duration in whole milliseconds, such as 500ms, 30s or 1h 30m".to_owned();
    let duration = parse_duration(text).ok_or_else(expected)?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(expected());
    }
    u64::try_from(duration.as_millis()).map_err(|_| expected())
}

/// Parses `KEY=VALUE`.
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
    field.ok_or_else(|| {
        CommandError::new(
            ExitCode::General,
            format!("the response lacks the field {name}; does the node run another version?"),
        )
    })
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
