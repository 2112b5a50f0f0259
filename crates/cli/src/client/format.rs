//! Formats names, states, times, policies and tables as text.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use brama_core::policy::{EffectivePolicy, Policy};
use brama_core::{ClusterTime, FeatureLevel, ramp};
pub(crate) use brama_proto::convert::system_time;
use brama_proto::convert::{OFF, rate_text};
use brama_proto::{convert, v1};
use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
use prost_types::Timestamp;
use unicode_width::UnicodeWidthStr as _;

use crate::unicode;

/// A time in UTC for people: 2026-12-17 14:03:22.512.
pub(crate) fn event_time(time: &Timestamp) -> String {
    let text = humantime::format_rfc3339_millis(system_time(time)).to_string();
    text.replace('T', " ").trim_end_matches('Z').to_owned()
}

/// The cluster's time when it sent the response; the local time if the node does not send it.
pub(crate) fn cluster_time(header: Option<&v1::ResponseHeader>) -> SystemTime {
    let cluster_time = header.and_then(|header| header.cluster_time.as_ref());
    cluster_time.map_or_else(SystemTime::now, system_time)
}

/// Pads a text to this width on a terminal, where a character takes up to two columns.
pub(crate) fn pad(text: &str, width: usize) -> String {
    let missing = width.saturating_sub(text.width());
    format!("{text}{}", " ".repeat(missing))
}

/// A rounded duration: 350ms, 3.2s, 42s, 5m 12s, 3h 20m, 2d 4h.
pub(crate) fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 => format!("{}ms", duration.as_millis()),
        1..10 => format!("{:.1}s", duration.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3600 => two_units(seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => two_units(seconds / 3600, "h", seconds % 3600 / 60, "m"),
        _ => two_units(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

fn two_units(big: u64, unit: &str, small: u64, small_unit: &str) -> String {
    if small == 0 {
        format!("{big}{unit}")
    } else {
        format!("{big}{unit} {small}{small_unit}")
    }
}

/// An exact duration in the syntax of the command line: 1s 500ms.
pub(crate) fn exact_duration(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}

/// The time since `time`; zero if that is in the future.
pub(crate) fn elapsed(time: &Timestamp, now: SystemTime) -> Duration {
    now.duration_since(system_time(time)).unwrap_or_default()
}

/// The time until `time`; zero if that is in the past.
pub(crate) fn remaining(time: &Timestamp, now: SystemTime) -> Duration {
    system_time(time).duration_since(now).unwrap_or_default()
}

/// "3.2s ago", or "-".
pub(crate) fn ago(time: Option<&Timestamp>, now: SystemTime) -> String {
    time.map_or_else(
        || "-".to_owned(),
        |time| format!("{} ago", duration(elapsed(time, now))),
    )
}

/// `identifier`, or `scope / identifier`.
pub(crate) fn circuit_name(name: Option<&v1::CircuitName>) -> String {
    match name {
        Some(v1::CircuitName {
            scope: Some(scope),
            identifier,
        }) => format!(
            "{} / {}",
            unicode::escape_name(scope),
            unicode::escape_name(identifier)
        ),
        Some(v1::CircuitName {
            scope: None,
            identifier,
        }) => unicode::escape_name(identifier).into_owned(),
        None => "(all circuits)".to_owned(),
    }
}

pub(crate) fn state(state: v1::State) -> &'static str {
    match state {
        v1::State::Unspecified => "-",
        v1::State::Closed => "closed",
        v1::State::Open => "open",
        v1::State::HalfOpen => "half-open",
    }
}

/// The name of a mode, as the command line takes it.
pub(crate) fn mode(mode: v1::Mode) -> String {
    mode.as_str_name().trim_start_matches("MODE_").to_lowercase()
}

/// The state that clients obey, with its details: "open, half-open in 6.8s, opened 3.2s ago". With
/// a mode: "open (forced_open, ends in 2h), underneath closed".
pub(crate) fn circuit_state(circuit: &v1::Circuit, now: SystemTime) -> String {
    let Some(status) = &circuit.mode else {
        return own_state(circuit, now);
    };
    let mut end = status.ends_at.as_ref().map_or_else(
        || "no end set".to_owned(),
        |at| format!("ends in {}", duration(remaining(at, now))),
    );
    if let Some(replaced) = status.replaced.first() {
        end += &format!(", then {}", mode(replaced.mode()));
    }
    let underneath = v1::Circuit {
        state: status.underlying_state,
        opened_at: status.underlying_opened_at,
        expires_at: status.underlying_expires_at,
        changed_at: status.underlying_changed_at,
        ..circuit.clone()
    };
    format!(
        "{} ({}, {end}), underneath {}",
        state(circuit.state()),
        mode(status.mode()),
        own_state(&underneath, now)
    )
}

/// Who set a mode, and why: "set 12s ago by alice (brama@host-7), "maintenance"".
pub(crate) fn mode_origin(mode: &v1::ModeStatus, now: SystemTime) -> String {
    let caller = caller(mode.actor.as_deref(), mode.origin.as_deref());
    let caller = caller.map_or_else(String::new, |caller| format!(" {caller}"));
    let reason = mode.reason.as_ref();
    let reason = reason.map_or_else(String::new, |reason| format!(", {reason:?}"));
    format!("set {}{caller}{reason}", ago(mode.set_at.as_ref(), now))
}

/// "by alice (brama@host-7)".
pub(crate) fn caller(actor: Option<&str>, origin: Option<&str>) -> Option<String> {
    match (actor.map(unicode::escape_text), origin.map(unicode::escape_text)) {
        (Some(actor), Some(origin)) => Some(format!("by {actor} ({origin})")),
        (Some(actor), None) => Some(format!("by {actor}")),
        (None, Some(origin)) => Some(format!("from {origin}")),
        (None, None) => None,
    }
}

/// The state that the circuit has by its policy.
fn own_state(circuit: &v1::Circuit, now: SystemTime) -> String {
    let policy = circuit.policy.clone().unwrap_or_default();
    match circuit.state() {
        v1::State::Open => {
            let end = match &circuit.expires_at {
                Some(at) => format!(", half-open in {}", duration(remaining(at, now))),
                None => " until closed manually".to_owned(),
            };
            let opened = match &circuit.opened_at {
                Some(at) => format!(", opened {} ago", duration(elapsed(at, now))),
                None => String::new(),
            };
            format!("open{end}{opened}")
        }
        v1::State::HalfOpen => {
            let mut text = format!(
                "half-open, {} of {} probes in flight, {} of {} successes",
                circuit.probes_in_flight,
                policy.half_open_max_probes,
                circuit.probe_successes,
                policy.half_open_successes
            );
            if policy.half_open_failures > 1 {
                text += &format!(
                    ", {} of {} failures",
                    circuit.probe_failures, policy.half_open_failures
                );
            }
            if let Some(until) = &circuit.half_open_until {
                let next = state(policy.half_open_timeout_to());
                text += &format!(", {next} in {}", duration(remaining(until, now)));
            }
            text
        }
        v1::State::Closed => closed_state(circuit, &policy, now),
        v1::State::Unspecified => state(v1::State::Unspecified).to_owned(),
    }
}

/// The closed state, and how close the circuit is to opening.
fn closed_state(circuit: &v1::Circuit, policy: &v1::EffectivePolicy, now: SystemTime) -> String {
    let mut text = state(v1::State::Closed).to_owned();
    match (circuit.failure_count, policy.max_attempts) {
        (0, _) => {}
        (failures, u32::MAX) => text += &format!(", {} in a row", count(failures.into(), "failure")),
        (failures, max) => text += &format!(", {failures} of {max} failures in a row"),
    }
    let has_problems =
        |window: &&v1::WindowFigures| window.failures + window.reported_failures + window.slow > 0;
    if let Some(window) = circuit.window.as_ref().filter(has_problems) {
        text += &format!(", {}", window_figures(window));
    }
    if let (Some(from), Some(to)) = (&circuit.changed_at, &circuit.ramp_ends_at)
        && system_time(to) > now
    {
        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_micros = u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX);
        let (from, until) = (convert::cluster_time(from), convert::cluster_time(to));
        let share = ramp::share(from, until, policy.ramp_min, ClusterTime::from_micros(now_micros));
        text += &format!(
            ", admits {} of the calls, all in {}",
            percent(share),
            duration(remaining(to, now))
        );
    }
    text
}

/// "12 of 120 calls failed, 3 slow".
pub(crate) fn window_figures(window: &v1::WindowFigures) -> String {
    let calls = count(window.calls, "call");
    let mut text = format!("{} of {calls} failed", window.failures);
    if window.slow > 0 {
        text += &format!(", {} slow", window.slow);
    }
    // The rates do not have the newest failures yet.
    if window.reported_failures != window.failures {
        text += &format!(", {} reported", count(window.reported_failures, "failure"));
    }
    text
}

/// "503: 1, timeout: 2".
pub(crate) fn classes(classes: &BTreeMap<String, u64>) -> String {
    let classes = classes.iter();
    let classes: Vec<_> = classes
        .map(|(class, failures)| format!("{}: {failures}", unicode::escape_text(class)))
        .collect();
    classes.join(", ")
}

/// A rounded share: 52%.
pub(crate) fn percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

/// "1 failure", "2 failures".
pub(crate) fn count(n: u64, noun: &str) -> String {
    if n == 1 {
        format!("1 {noun}")
    } else {
        format!("{n} {noun}s")
    }
}

/// A duration, or "never".
pub(crate) fn expiry(expiry: Option<&v1::Expiry>) -> String {
    match expiry.and_then(|expiry| expiry.kind) {
        Some(v1::expiry::Kind::Ms(ms)) => exact_duration(ms),
        Some(v1::expiry::Kind::Never(_)) => "never".to_owned(),
        None => "-".to_owned(),
    }
}

/// The options of a policy and their values. Options of the progressive strategy are left out if
/// the strategy is fixed, unless the circuit sets them.
pub(crate) fn policy(policy: &v1::EffectivePolicy) -> Vec<(&'static str, String)> {
    let progressive = policy.expiry_strategy() == v1::ExpiryStrategy::Progressive;
    let ms = |ms: Option<u64>| ms.map_or_else(|| "-".to_owned(), exact_duration);
    let mut options = vec![
        ("max_attempts", number_or_off(policy.max_attempts, u32::MAX)),
        ("expiry", expiry(policy.expiry.as_ref())),
        (
            "expiry_strategy",
            if progressive { "progressive" } else { "fixed" }.to_owned(),
        ),
    ];
    let progressive_options = [
        ("initial_expiry", ms(policy.initial_expiry_ms)),
        ("max_expiry", ms(policy.max_expiry_ms)),
        ("backoff_factor", policy.backoff_factor.to_string()),
    ];
    let is_shown = |option: &str| progressive || policy.own.iter().any(|own| own == option);
    options.extend(
        progressive_options
            .into_iter()
            .filter(|(option, _)| is_shown(option)),
    );
    options.push(("half_open_max_probes", policy.half_open_max_probes.to_string()));
    options.push(("half_open_successes", policy.half_open_successes.to_string()));
    options.push(("probe_timeout", exact_duration(policy.probe_timeout_ms)));
    options.extend(added_options(policy));
    options
}

/// The options that were added after the first release, if they have an effect or the circuit sets
/// them.
fn added_options(policy: &v1::EffectivePolicy) -> impl Iterator<Item = (&'static str, String)> {
    let has_slow_calls = policy.slow_call_duration_ms > 0;
    let has_rates = policy.failure_rate_threshold > 0.0 || has_slow_calls;
    let has_half_open_timeout = policy.half_open_timeout_ms > 0;
    let has_ramp = policy.ramp_duration_ms > 0;
    let ms_or_off = |ms: u64| {
        if ms == 0 {
            OFF.to_owned()
        } else {
            exact_duration(ms)
        }
    };
    let options = [
        (
            "window",
            has_rates || policy.failure_count_threshold > 0,
            window(policy.window),
        ),
        ("minimum_calls", has_rates, policy.minimum_calls.to_string()),
        (
            "failure_rate_threshold",
            policy.failure_rate_threshold > 0.0,
            rate_text(policy.failure_rate_threshold),
        ),
        (
            "failure_count_threshold",
            policy.failure_count_threshold > 0,
            number_or_off(policy.failure_count_threshold, 0),
        ),
        (
            "slow_call_duration",
            has_slow_calls,
            ms_or_off(policy.slow_call_duration_ms),
        ),
        (
            "slow_call_rate_threshold",
            has_slow_calls,
            rate_text(policy.slow_call_rate_threshold),
        ),
        (
            "slow_as_failure",
            policy.slow_as_failure,
            policy.slow_as_failure.to_string(),
        ),
        (
            "min_reporters",
            policy.min_reporters > 1,
            policy.min_reporters.to_string(),
        ),
        (
            "classes",
            !policy.classes.is_empty(),
            class_rules(&policy.classes),
        ),
        (
            "half_open_failures",
            policy.half_open_failures > 1,
            policy.half_open_failures.to_string(),
        ),
        (
            "half_open_timeout",
            has_half_open_timeout,
            ms_or_off(policy.half_open_timeout_ms),
        ),
        (
            "half_open_timeout_to",
            has_half_open_timeout,
            state(policy.half_open_timeout_to()).to_owned(),
        ),
        ("ramp_duration", has_ramp, ms_or_off(policy.ramp_duration_ms)),
        ("ramp_min", has_ramp, rate_text(policy.ramp_min)),
        (
            "expiry_jitter",
            policy.expiry_jitter > 0.0,
            rate_text(policy.expiry_jitter),
        ),
        (
            "honor_retry_after",
            policy.honor_retry_after,
            policy.honor_retry_after.to_string(),
        ),
    ];
    options
        .into_iter()
        .filter(|(option, has_effect, _)| *has_effect || policy.own.iter().any(|own| own == option))
        .map(|(option, _, value)| (option, value))
}

/// Where the value of an option comes from: "(set explicitly)", "(profile http)", "(cluster)" or
/// "(defaults)". Empty: it is built in.
pub(crate) fn origin(policy: &v1::EffectivePolicy, option: &str) -> String {
    let has = |options: &[String]| options.iter().any(|name| name == option);
    if has(&policy.own) {
        return "(set explicitly)".to_owned();
    }
    let mut inherited = policy.inherited.iter();
    let Some(found) = inherited.find(|inherited| has(&inherited.options)) else {
        return String::new();
    };
    match found.source() {
        v1::PolicySource::Profile => format!("(profile {})", unicode::escape_name(found.profile())),
        v1::PolicySource::Cluster => "(cluster)".to_owned(),
        v1::PolicySource::Defaults => "(defaults)".to_owned(),
        _ => String::new(),
    }
}

/// The options that a profile sets, and their values.
pub(crate) fn profile_options(profile: &Policy) -> Vec<(&'static str, String)> {
    let effective = EffectivePolicy {
        own: profile.options(),
        own_added: profile.added_options(),
        ..EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[profile])
    };
    let effective = v1::EffectivePolicy::from(&effective);
    let is_set = |option: &str| effective.own.iter().any(|own| own == option);
    let mut options = policy(&effective);
    options.retain(|(option, _)| is_set(option));
    options
}

fn number_or_off(number: u32, off: u32) -> String {
    if number == off {
        OFF.to_owned()
    } else {
        number.to_string()
    }
}

fn window(window: Option<v1::Window>) -> String {
    match window.and_then(|window| window.kind) {
        Some(v1::window::Kind::Ms(ms)) => exact_duration(ms),
        Some(v1::window::Kind::Calls(calls)) => format!("{calls} calls"),
        None => "-".to_owned(),
    }
}

/// "404=ignored, timeout=3", or "none".
fn class_rules(rules: &BTreeMap<String, v1::ClassRule>) -> String {
    let rules = rules.iter().map(|(class, rule)| {
        let class = unicode::escape_text(class);
        match rule.kind {
            Some(v1::class_rule::Kind::MaxAttempts(max)) => {
                format!("{class}={}", number_or_off(max, u32::MAX))
            }
            Some(v1::class_rule::Kind::Ignored(_)) => format!("{class}=ignored"),
            None => format!("{class}=?"),
        }
    });
    let rules: Vec<_> = rules.collect();
    if rules.is_empty() {
        "none".to_owned()
    } else {
        rules.join(", ")
    }
}

/// A table without borders, at most as wide as the terminal.
pub(crate) fn table<'a>(header: impl IntoIterator<Item = &'a str>) -> Table {
    let mut table = Table::new();
    table
        .load_preset(NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header.into_iter().collect::<Vec<_>>());
    table
}

/// The lines of a table, without spaces at the ends.
pub(crate) fn table_lines(table: &Table) -> impl Iterator<Item = String> {
    let indentation = usize::from(table.lines().next().is_some_and(|line| line.starts_with(' ')));
    table
        .lines()
        .map(move |line| line.get(indentation..).unwrap_or_default().trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_to_two_units() {
        let text = |ms| duration(Duration::from_millis(ms));
        assert_eq!(text(0), "0ms");
        assert_eq!(text(350), "350ms");
        assert_eq!(text(3_200), "3.2s");
        assert_eq!(text(42_900), "42s");
        assert_eq!(text(312_000), "5m 12s");
        assert_eq!(text(120_000), "2m");
        assert_eq!(text(12_000_000), "3h 20m");
        assert_eq!(text(187_200_000), "2d 4h");
    }

    #[test]
    fn an_open_circuit_shows_since_when_and_until_when_it_is_open() {
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let at = |ms: i64| {
            Some(Timestamp {
                seconds: ms / 1000,
                nanos: i32::try_from(ms % 1000).unwrap() * 1_000_000,
            })
        };
        let mut circuit = v1::Circuit {
            state: v1::State::Open.into(),
            opened_at: at(996_800),
            expires_at: at(1_006_800),
            ..Default::default()
        };
        assert_eq!(
            circuit_state(&circuit, now),
            "open, half-open in 6.8s, opened 3.2s ago"
        );
        circuit.expires_at = None;
        assert_eq!(
            circuit_state(&circuit, now),
            "open until closed manually, opened 3.2s ago"
        );
        circuit.opened_at = at(1_000_500);
        assert_eq!(
            circuit_state(&circuit, now),
            "open until closed manually, opened 0ms ago",
            "the local clock is behind"
        );
    }

    #[test]
    fn event_times_have_a_date_and_milliseconds() {
        let time = Timestamp {
            seconds: 45_296,
            nanos: 789_123_456,
        };
        assert_eq!(event_time(&time), "1970-01-01 12:34:56.789");
        let time = Timestamp {
            seconds: i64::MAX,
            nanos: i32::MAX,
        };
        assert_eq!(event_time(&time), "9999-12-31 23:59:59.999");
    }
}
