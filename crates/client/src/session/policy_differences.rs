//! Compares the policy in the code with that of a circuit, for nodes that do not.

use std::time::Duration;

use brama_core::policy::spec::{Kind, OPTIONS, Value};
use brama_core::policy::{EffectivePolicy, Policy};
use brama_proto::convert::{class_rule_text, option_text};

/// The options that the code sets, and that have another value in the cluster.
pub(crate) fn between(in_code: &Policy, in_cluster: &EffectivePolicy) -> Vec<String> {
    let in_cluster = in_cluster.all_values();
    let differences = OPTIONS.iter().filter_map(|option| {
        let found = option.value(&in_cluster);
        let wanted = option.value(in_code).filter(|wanted| match (wanted, found) {
            (Value::Classes(rules), Some(Value::Classes(all))) => !rules.holds_in(all),
            _ => Some(*wanted) != found,
        })?;
        let found = found.map_or_else(|| "none".to_owned(), |found| text(option.kind, found));
        Some(format!(
            "{} is {found}, not {}",
            option.name,
            text(option.kind, wanted)
        ))
    });
    differences.collect()
}

/// A value, close to how code writes it.
fn text(kind: Kind, value: Value<'_>) -> String {
    match value {
        Value::Fraction(number) if *number != 0.0 => number.to_string(),
        Value::Classes(rules) => {
            let rules = rules
                .iter()
                .map(|(class, rule)| class.to_string() + &class_rule_text("", *rule).replace('=', ": "));
            format!("({})", rules.collect::<Vec<_>>().join(", "))
        }
        _ => option_text(kind, value, |ms| format!("{:?}", Duration::from_millis(ms))),
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Window};

    use super::*;

    #[test]
    fn both_values_of_each_other_option_are_named() {
        let in_cluster = EffectivePolicy::default();
        assert!(between(&Policy::new(), &in_cluster).is_empty());
        let same = Policy::new().max_attempts(5).expiry(Duration::from_secs(60));
        assert!(between(&same, &in_cluster).is_empty());
        let others = Policy::new()
            .max_attempts(50)
            .expiry(Expiry::Never)
            .expiry_strategy(ExpiryStrategy::Progressive)
            .initial_expiry(Duration::from_millis(500))
            .max_expiry(Duration::from_secs(90))
            .backoff_factor(1.5)
            .half_open_max_probes(4)
            .half_open_successes(2)
            .probe_timeout(Duration::from_secs(5))
            .window(Window::Calls(100))
            .minimum_calls(10)
            .failure_rate_threshold(0.5)
            .failure_count_threshold(7)
            .slow_call_duration(Duration::from_secs(2))
            .slow_call_rate_threshold(0.9)
            .slow_as_failure(true)
            .min_reporters(2)
            .class("timeout", ClassRule::MaxAttempts(3))
            .class("404", ClassRule::Ignored)
            .half_open_failures(3)
            .half_open_timeout(Duration::from_secs(60))
            .half_open_timeout_to(StateName::Closed)
            .ramp_duration(Duration::from_secs(30))
            .ramp_min(0.2)
            .expiry_jitter(0.3)
            .honor_retry_after(true);
        assert_eq!(
            between(&others, &in_cluster),
            [
                "max_attempts is 5, not 50",
                "expiry is 60s, not never",
                "expiry_strategy is fixed, not progressive",
                "initial_expiry is 60s, not 500ms",
                "max_expiry is 600s, not 90s",
                "backoff_factor is 2, not 1.5",
                "half_open_max_probes is 1, not 4",
                "half_open_successes is 1, not 2",
                "probe_timeout is 30s, not 5s",
                "window is 10s, not 100 calls",
                "minimum_calls is 20, not 10",
                "failure_rate_threshold is off, not 0.5",
                "failure_count_threshold is off, not 7",
                "slow_call_duration is off, not 2s",
                "slow_call_rate_threshold is 1, not 0.9",
                "slow_as_failure is false, not true",
                "min_reporters is 1, not 2",
                "classes is (), not (404: ignored, timeout: 3)",
                "half_open_failures is 1, not 3",
                "half_open_timeout is off, not 60s",
                "half_open_timeout_to is open, not closed",
                "ramp_duration is off, not 30s",
                "ramp_min is 0.1, not 0.2",
                "expiry_jitter is off, not 0.3",
                "honor_retry_after is false, not true",
            ]
        );
    }
}
