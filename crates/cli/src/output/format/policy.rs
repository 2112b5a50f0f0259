//! Formats the options of policies.

use std::collections::BTreeMap;

use brama_core::FeatureLevel;
use brama_core::policy::relevance::has_rate_rules;
use brama_core::policy::spec::{OPTIONS, Value};
use brama_core::policy::{EffectivePolicy, ExpiryStrategy, GlobalOptions, Policy, PolicyOption};
use brama_proto::convert::{NO_CLASSES, OFF, effective_policy, option_text};
use brama_proto::v1;

use super::time::exact_duration;
use crate::unicode;

/// The options that have an effect or that the circuit sets, and their values.
pub(crate) fn policy(message: &v1::EffectivePolicy) -> Vec<(&'static str, String)> {
    policy_with(message, &[])
}

/// As [`policy`], and also the options that hide a value.
pub(crate) fn policy_with(
    message: &v1::EffectivePolicy,
    origins: &[v1::OptionOrigin],
) -> Vec<(&'static str, String)> {
    let Ok(policy) = effective_policy(message.clone()) else {
        return Vec::new();
    };
    let (values, built_in) = (policy.all_values(), EffectivePolicy::default().all_values());
    let shown = OPTIONS.iter().filter(|option| {
        let has_effect = match option.name {
            "initial_expiry" | "max_expiry" | "backoff_factor" => {
                policy.expiry_strategy == ExpiryStrategy::Progressive
            }
            "window" => has_rate_rules(&policy) || policy.failure_count_threshold > 0,
            "minimum_calls" => has_rate_rules(&policy),
            "slow_call_rate_threshold" => policy.slow_call_duration_ms > 0,
            "half_open_timeout_to" => policy.half_open_timeout_ms > 0,
            "ramp_min" => policy.ramp_duration_ms > 0,
            _ => option.level == FeatureLevel::FIRST || option.value(&values) != option.value(&built_in),
        };
        let hides = |origin: &v1::OptionOrigin| origin.option == option.name && !origin.hides.is_empty();
        has_effect || origins.iter().any(hides) || message.own.iter().any(|own| own == option.name)
    });
    let texts = shown.map(|option| match option.value(&values) {
        Some(Value::Classes(_)) => (option.name, class_rules(&message.classes)),
        Some(value @ Value::Services(_)) => {
            let names = option_text(option.kind, value, exact_duration);
            (option.name, unicode::escape_text(&names).to_string())
        }
        Some(value) => (option.name, option_text(option.kind, value, exact_duration)),
        None => (option.name, "-".to_owned()),
    });
    texts.collect()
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

/// Which open periods apply. `None`: there is only one kind.
pub(crate) fn open_periods(policy: &v1::EffectivePolicy, level: FeatureLevel) -> Option<&'static str> {
    let options = ["expiry", "initial_expiry", "expiry_strategy"];
    let text = if options.iter().all(|option| origin(policy, option).is_empty()) {
        "1s growing to 1m in a fleet, otherwise 1m (--expiry 60s: always 1m)"
    } else {
        "as set above, also in a fleet"
    };
    (level.has_controller() && !policy.adaptive).then_some(text)
}

/// A value, its layer, and the values that it hides: "20 (by hand), hides 3 (by the code)".
pub(crate) fn with_origin(value: &str, option: &str, origins: &[v1::OptionOrigin]) -> String {
    let Some(origin) = origins.iter().find(|origin| origin.option == option) else {
        return value.to_owned();
    };
    let source = match (&origin.applies, option) {
        (Some(applies), "initial_expiry" | "max_expiry") if applies.layer == "built_in" => "follows expiry",
        (Some(applies), _) => &applies.source,
        (None, _) => "",
    };
    let hidden = origin
        .hides
        .iter()
        .map(|hidden| format!("{} ({})", hidden.value, hidden.source));
    let text = match hidden.collect::<Vec<_>>().join(", ").as_str() {
        "" => format!("({source})"),
        hidden => format!("({source}), hides {hidden}"),
    };
    format!("{value} {}", unicode::escape_text(&text))
}

/// The options that only the cluster has, if they are set, and their values.
pub(crate) fn global_options(global: GlobalOptions) -> Vec<(&'static str, String)> {
    let options = [
        ("inactive_threshold", global.inactive_threshold_ms),
        ("cleanup_interval", global.cleanup_interval_ms),
        (
            GlobalOptions::CONFIGURED_INACTIVE_THRESHOLD,
            global.configured_inactive_threshold_ms,
        ),
    ];
    options
        .into_iter()
        .filter_map(|(option, ms)| Some((option, exact_duration(ms?))))
        .collect()
}

/// The options that a profile sets, and their values.
pub(crate) fn profile_options(profile: &Policy) -> Vec<(&'static str, String)> {
    let effective = EffectivePolicy {
        own: profile.options(),
        ..EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[profile])
    };
    let effective = v1::EffectivePolicy::from(&effective);
    let is_set = |option: &str| effective.own.iter().any(|own| own == option);
    let mut options = policy(&effective);
    options.retain(|(option, _)| is_set(option));
    // An effective policy does not say what happens to the rules of lower layers.
    let shown = options
        .iter_mut()
        .find(|(option, _)| *option == PolicyOption::Classes.name());
    if let (Some((_, text)), Some(rules)) = (shown, &profile.classes) {
        let none = rules.replaces().then(|| NO_CLASSES.to_owned());
        let set = (!rules.is_empty()).then(|| text.clone());
        let removed = (rules.removed()).map(|class| format!("{}={NO_CLASSES}", unicode::escape_text(class)));
        *text = Vec::from_iter(none.into_iter().chain(set).chain(removed)).join(", ");
    }
    options
}

/// "404=ignored, timeout=3", or "none".
fn class_rules(rules: &BTreeMap<String, v1::ClassRule>) -> String {
    let rules = rules.iter().map(|(class, rule)| {
        let class = unicode::escape_text(class);
        match rule.kind {
            Some(v1::class_rule::Kind::MaxAttempts(u32::MAX)) => format!("{class}={OFF}"),
            Some(v1::class_rule::Kind::MaxAttempts(max)) => {
                format!("{class}={max}")
            }
            Some(v1::class_rule::Kind::Ignored(_)) => format!("{class}=ignored"),
            None => format!("{class}=?"),
        }
    });
    let rules: Vec<_> = rules.collect();
    if rules.is_empty() {
        NO_CLASSES.to_owned()
    } else {
        rules.join(", ")
    }
}
