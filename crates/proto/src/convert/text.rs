//! Texts that people write and read.

use brama_core::policy::spec::{Kind, Value};
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Window};
use brama_core::{CircuitName, Name};

/// The text for options that are turned off.
pub const OFF: &str = "off";

/// The text for a policy without rules of error classes, and for a class without a rule.
pub const NO_CLASSES: &str = "none";

/// The text for a list without services.
pub const NO_SERVICES: &str = "none";

/// The value of an option as people write it. `duration` formats milliseconds.
#[doc(hidden)]
pub fn option_text(kind: Kind, value: Value<'_>, duration: impl Fn(u64) -> String) -> String {
    match value {
        Value::Count(&off) if kind == (Kind::CountOrOff { off }) => OFF.to_owned(),
        Value::Count(count) => count.to_string(),
        Value::Ms(0) => OFF.to_owned(),
        Value::Ms(ms) | Value::Expiry(Expiry::Ms(ms)) | Value::Window(Window::Ms(ms)) => duration(*ms),
        Value::Fraction(factor) if matches!(kind, Kind::Factor { .. }) => factor.to_string(),
        Value::Fraction(rate) => rate_text(*rate),
        Value::Switch(is_on) => is_on.to_string(),
        Value::Expiry(Expiry::Never) => "never".to_owned(),
        Value::Strategy(ExpiryStrategy::Fixed) => "fixed".to_owned(),
        Value::Strategy(ExpiryStrategy::Progressive) => "progressive".to_owned(),
        Value::Window(Window::Calls(calls)) => format!("{calls} calls"),
        Value::Classes(rules) => {
            // What a level has decided is no part of what its author has written.
            let says_none = rules.replaces() && (rules.is_empty() || !rules.replaces_by_level());
            let none = says_none.then(|| NO_CLASSES.to_owned());
            let set = rules.iter().map(|(class, rule)| class_rule_text(class, *rule));
            let removed = rules.removed().map(|class| format!("{class}={NO_CLASSES}"));
            Vec::from_iter(none.into_iter().chain(set).chain(removed)).join(",")
        }
        Value::State(state) => state.name().to_owned(),
        Value::Services(services) if services.is_empty() => NO_SERVICES.to_owned(),
        Value::Services(services) => Vec::from_iter(services.iter().map(|name| service_text(name))).join(","),
    }
}

/// The name of a service in a list. It has quotes if it would read as another list.
fn service_text(name: &str) -> String {
    match name.eq_ignore_ascii_case(NO_SERVICES) || name.contains([',', '"']) || name.trim() != name {
        true => format!("{name:?}"),
        false => name.to_owned(),
    }
}

/// Parses a rate: `50%`, `0.5`, or `off` for 0. `None`: the text is something else, or the rate is
/// more than 1.
pub fn parse_rate(text: &str) -> Option<f64> {
    let text = text.trim();
    let rate: f64 = match text.strip_suffix('%') {
        _ if text == OFF => 0.0,
        // A division would round a second time.
        Some(percent) => format!("{}e-2", percent.trim_end()).parse().ok()?,
        None => text.parse().ok()?,
    };
    (0.0..=1.0).contains(&rate).then_some(rate)
}

/// The text of a rate for [`parse_rate`]: `50%`, or `off`.
pub fn rate_text(rate: f64) -> String {
    if rate == 0.0 {
        return OFF.to_owned();
    }
    // Moves the decimal point. A multiplication would round.
    let text = format!("{rate:e}");
    let percent = text.split_once('e').and_then(|(digits, exponent)| {
        let exponent: i32 = exponent.parse().ok()?;
        format!("{digits}e{}", exponent + 2).parse::<f64>().ok()
    });
    format!("{}%", percent.unwrap_or(rate * 100.0))
}

/// Parses the length of a window of calls: `100 calls`.
pub fn parse_calls(text: &str) -> Option<u32> {
    text.trim().strip_suffix("calls")?.trim_end().parse().ok()
}

/// Parses a number, or `off` for `if_off`.
pub fn parse_number_or_off(text: &str, if_off: u32) -> Option<u32> {
    match text.trim() {
        OFF => Some(if_off),
        number => number.parse().ok(),
    }
}

/// Parses the rule of an error class: `timeout=3`, `timeout=off` or `404=ignored`.
pub fn parse_class_rule(text: &str) -> Option<(Name, ClassRule)> {
    let (class, rule) = text.rsplit_once('=')?;
    let rule = match rule.trim() {
        "ignored" => ClassRule::Ignored,
        number => ClassRule::MaxAttempts(parse_number_or_off(number, u32::MAX)?),
    };
    Some((Name::new(class.trim()), rule))
}

/// The text of a class and its rule for [`parse_class_rule`].
pub fn class_rule_text(class: &str, rule: ClassRule) -> String {
    match rule {
        ClassRule::MaxAttempts(u32::MAX) => format!("{class}={OFF}"),
        ClassRule::MaxAttempts(max) => format!("{class}={max}"),
        ClassRule::Ignored => format!("{class}=ignored"),
        // Rules that this protocol does not have yet.
        _ => format!("{class}=?"),
    }
}

/// Whether a duration has the unit `M`. It means months, but people type it for minutes.
pub fn has_months(length: &str) -> bool {
    length
        .split(|c: char| !c.is_ascii_alphabetic())
        .any(|unit| unit == "M")
}

/// Formats a name for a log, so that different names never look the same: invisible and combining
/// characters are escaped.
pub fn escaped(name: &CircuitName) -> String {
    name.to_string().chars().flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upper_case_m_means_months() {
        for months in ["5M", "1h 5M", "5M3s", "1M"] {
            assert!(has_months(months), "{months}");
        }
        for other in ["5m", "5min", "2months", "5ms", "1h 30m", "", "MM", "never"] {
            assert!(!has_months(other), "{other}");
        }
    }

    #[test]
    fn rates_are_read_as_they_are_written() {
        for (text, rate) in [
            ("50%", 0.5),
            ("7%", 0.07),
            ("33.3 %", 0.333),
            ("100%", 1.0),
            ("0.25", 0.25),
            ("1", 1.0),
            ("off", 0.0),
            ("0", 0.0),
        ] {
            assert_eq!(parse_rate(text), Some(rate), "{text}");
            assert_eq!(parse_rate(&rate_text(rate)), Some(rate), "{text}");
        }
        for invalid in [
            "50",
            "101%",
            "-1%",
            "half",
            "",
            "%",
            "nan",
            "inf",
            "infinity%",
            "1e1%%",
        ] {
            assert_eq!(parse_rate(invalid), None, "{invalid}");
        }
        assert_eq!(
            [0.5, 0.07, 0.333, 0.001, 1.0].map(rate_text),
            ["50%", "7%", "33.3%", "0.1%", "100%"]
        );
    }

    #[test]
    fn rules_of_classes_are_read_as_they_are_written() {
        for (text, class, rule) in [
            ("timeout=3", "timeout", ClassRule::MaxAttempts(3)),
            ("timeout=off", "timeout", ClassRule::MaxAttempts(u32::MAX)),
            ("404=ignored", "404", ClassRule::Ignored),
            ("a=b=1", "a=b", ClassRule::MaxAttempts(1)),
        ] {
            assert_eq!(parse_class_rule(text), Some((class.into(), rule)), "{text}");
            assert_eq!(class_rule_text(class, rule), text);
        }
        for invalid in ["timeout", "timeout=", "timeout=-1", "404=ignore"] {
            assert_eq!(parse_class_rule(invalid), None, "{invalid}");
        }
        assert_eq!(parse_calls("100 calls"), Some(100));
        assert_eq!(parse_calls("100calls"), Some(100));
        for invalid in ["100", "10s", "calls", "-5 calls"] {
            assert_eq!(parse_calls(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn different_names_with_the_same_look_are_escaped() {
        let escaped = |identifier| escaped(&CircuitName::new(Some("s"), identifier).unwrap());
        assert_eq!(escaped("caf\u{e9}"), "s / café");
        assert_eq!(escaped("cafe\u{301}"), "s / cafe\\u{301}");
        assert_eq!(escaped("a\u{200b}b\u{202e}"), "s / a\\u{200b}b\\u{202e}");
    }
}
