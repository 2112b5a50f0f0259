//! Converts policies in both directions.

use std::collections::BTreeMap;

use brama_core::circuit::StateName;
use brama_core::command::reply::Kept;
use brama_core::policy::{
    AddedOption, ClassRule, ClassRules, EffectivePolicy, Expiry, ExpiryStrategy, GlobalOptions,
    InheritedOptions, Origin, Policy, PolicyChange, PolicyOption, Window, built_in,
};
use brama_core::{FeatureLevel, Name, Refusal};

use crate::v1;

/// Converts and checks an expiry. `field` is its path.
///
/// # Errors
/// [`Refusal::InvalidArgument`] that names `field`.
pub fn expiry(message: Option<v1::Expiry>, field: &'static str) -> Result<Option<Expiry>, Refusal> {
    let Some(message) = message else { return Ok(None) };
    let expiry = match message.kind {
        Some(v1::expiry::Kind::Ms(ms)) => Expiry::Ms(ms),
        Some(v1::expiry::Kind::Never(true)) => Expiry::Never,
        Some(v1::expiry::Kind::Never(false)) => {
            return Err(Refusal::invalid(field, "`never` must be true, or left out"));
        }
        None => return Err(Refusal::invalid(field, "is empty: it must have `ms` or `never`")),
    };
    expiry.validate(field)?;
    Ok(Some(expiry))
}

/// Converts and checks a policy.
///
/// # Errors
/// [`Refusal::InvalidArgument`] that names `policy.<option>`.
pub fn policy(message: Option<v1::Policy>) -> Result<Policy, Refusal> {
    let Some(message) = message else {
        return Ok(Policy::default());
    };
    let policy = Policy {
        max_attempts: message.max_attempts,
        expiry: expiry(message.expiry, "policy.expiry")?,
        expiry_strategy: message.expiry_strategy.map(expiry_strategy).transpose()?,
        initial_expiry_ms: message.initial_expiry_ms,
        max_expiry_ms: message.max_expiry_ms,
        backoff_factor: message.backoff_factor,
        half_open_max_probes: message.half_open_max_probes,
        half_open_successes: message.half_open_successes,
        probe_timeout_ms: message.probe_timeout_ms,
        window: message.window.map(window).transpose()?,
        minimum_calls: message.minimum_calls,
        failure_rate_threshold: message.failure_rate_threshold,
        failure_count_threshold: message.failure_count_threshold,
        slow_call_duration_ms: message.slow_call_duration_ms,
        slow_call_rate_threshold: message.slow_call_rate_threshold,
        slow_as_failure: message.slow_as_failure,
        min_reporters: message.min_reporters,
        classes: message.classes.map(class_rules).transpose()?,
        half_open_failures: message.half_open_failures,
        half_open_timeout_ms: message.half_open_timeout_ms,
        half_open_timeout_to: message.half_open_timeout_to.map(timeout_state).transpose()?,
        ramp_duration_ms: message.ramp_duration_ms,
        ramp_min: message.ramp_min,
        expiry_jitter: message.expiry_jitter,
        honor_retry_after: message.honor_retry_after,
        adaptive: message.adaptive,
        window_per_client: message.window_per_client,
    };
    policy.validate()?;
    Ok(policy)
}

fn expiry_strategy(number: i32) -> Result<ExpiryStrategy, Refusal> {
    match v1::ExpiryStrategy::try_from(number) {
        Ok(v1::ExpiryStrategy::Fixed) => Ok(ExpiryStrategy::Fixed),
        Ok(v1::ExpiryStrategy::Progressive) => Ok(ExpiryStrategy::Progressive),
        Ok(v1::ExpiryStrategy::Unspecified) | Err(_) => {
            let problem = format!("is {number}, which is not a known strategy");
            Err(Refusal::invalid("policy.expiry_strategy", problem))
        }
    }
}

fn window(message: v1::Window) -> Result<Window, Refusal> {
    match message.kind {
        Some(v1::window::Kind::Ms(ms)) => Ok(Window::Ms(ms)),
        Some(v1::window::Kind::Calls(calls)) => Ok(Window::Calls(calls)),
        None => Err(Refusal::invalid(
            "policy.window",
            "is empty: it must have `ms` or `calls`",
        )),
    }
}

fn class_rules(message: v1::ClassRules) -> Result<ClassRules, Refusal> {
    let rules = message.rules.into_iter().map(|(class, rule)| {
        let rule = class_rule(rule).ok_or_else(|| {
            let problem =
                format!("has no rule for {class:?}: it must have `max_attempts`, or `ignored` = true");
            Refusal::invalid("policy.classes", problem)
        })?;
        Ok((Name::new(class), rule))
    });
    rules.collect()
}

fn class_rule(message: v1::ClassRule) -> Option<ClassRule> {
    match message.kind? {
        v1::class_rule::Kind::MaxAttempts(max) => Some(ClassRule::MaxAttempts(max)),
        v1::class_rule::Kind::Ignored(true) => Some(ClassRule::Ignored),
        v1::class_rule::Kind::Ignored(false) => None,
    }
}

fn timeout_state(number: i32) -> Result<StateName, Refusal> {
    match v1::State::try_from(number) {
        Ok(v1::State::Open) => Ok(StateName::Open),
        Ok(v1::State::Closed) => Ok(StateName::Closed),
        Ok(v1::State::HalfOpen | v1::State::Unspecified) | Err(_) => {
            let problem = format!("is {number}, must be STATE_OPEN or STATE_CLOSED");
            Err(Refusal::invalid("policy.half_open_timeout_to", problem))
        }
    }
}

/// Converts an effective policy that a node sent. A node of an older release does not send the
/// [`AddedOption`]s: they get their built-in values. Options, rules and sources that only a newer
/// node knows are left out.
///
/// # Errors
/// [`Refusal::InvalidArgument`] that names `policy.expiry`.
pub fn effective_policy(message: v1::EffectivePolicy) -> Result<EffectivePolicy, Refusal> {
    let missing = || Refusal::invalid("policy.expiry", "is missing");
    let classes = message.classes.into_iter();
    // Without `..`, so that a new option cannot be forgotten.
    let sent = EffectivePolicy {
        max_attempts: message.max_attempts,
        expiry: expiry(message.expiry, "policy.expiry")?.ok_or_else(missing)?,
        expiry_strategy: expiry_strategy(message.expiry_strategy).unwrap_or(built_in::EXPIRY_STRATEGY),
        initial_expiry_ms: message.initial_expiry_ms,
        max_expiry_ms: message.max_expiry_ms,
        backoff_factor: message.backoff_factor,
        half_open_max_probes: message.half_open_max_probes,
        half_open_successes: message.half_open_successes,
        probe_timeout_ms: message.probe_timeout_ms,
        own: first_options_of(&message.own),
        window: message
            .window
            .and_then(|sent| window(sent).ok())
            .unwrap_or(built_in::WINDOW),
        minimum_calls: message.minimum_calls,
        failure_rate_threshold: message.failure_rate_threshold,
        failure_count_threshold: message.failure_count_threshold,
        slow_call_duration_ms: message.slow_call_duration_ms,
        slow_call_rate_threshold: message.slow_call_rate_threshold,
        slow_as_failure: message.slow_as_failure,
        min_reporters: message.min_reporters,
        classes: classes
            .filter_map(|(class, rule)| Some((Name::new(class), class_rule(rule)?)))
            .collect(),
        half_open_failures: message.half_open_failures,
        half_open_timeout_ms: message.half_open_timeout_ms,
        half_open_timeout_to: timeout_state(message.half_open_timeout_to)
            .unwrap_or(built_in::HALF_OPEN_TIMEOUT_TO),
        ramp_duration_ms: message.ramp_duration_ms,
        ramp_min: message.ramp_min,
        expiry_jitter: message.expiry_jitter,
        honor_retry_after: message.honor_retry_after,
        adaptive: message.adaptive,
        window_per_client: message.window_per_client,
        own_added: added_options_of(&message.own),
        profile: message.profile.map(Name::new),
        inherited: message.inherited.iter().filter_map(inherited_options).collect(),
        revision: message.revision,
    };
    // Newer nodes always send a window.
    if message.window.is_some() {
        return Ok(sent);
    }
    let mut first = sent.all_values();
    for option in AddedOption::ALL {
        first.clear_added(option);
    }
    Ok(EffectivePolicy {
        initial_expiry_ms: sent.initial_expiry_ms,
        max_expiry_ms: sent.max_expiry_ms,
        own: sent.own,
        ..EffectivePolicy::resolve_values(FeatureLevel::FIRST, &[&first])
    })
}

fn first_options_of(names: &[String]) -> Vec<PolicyOption> {
    let options = names.iter().map(|name| PolicyOption::parse(name));
    options.flatten().collect()
}

fn added_options_of(names: &[String]) -> Vec<AddedOption> {
    let options = names.iter().map(|name| AddedOption::parse(name));
    options.flatten().collect()
}

fn inherited_options(message: &v1::InheritedOptions) -> Option<InheritedOptions> {
    let origin = match message.source() {
        v1::PolicySource::Profile => Origin::Profile(Name::new(message.profile.as_deref()?)),
        v1::PolicySource::Cluster => Origin::Cluster,
        v1::PolicySource::Defaults => Origin::Defaults,
        v1::PolicySource::Unspecified => return None,
    };
    Some(InheritedOptions {
        origin,
        options: first_options_of(&message.options),
        added: added_options_of(&message.options),
    })
}

impl From<&InheritedOptions> for v1::InheritedOptions {
    fn from(inherited: &InheritedOptions) -> Self {
        let (source, profile) = match &inherited.origin {
            Origin::Profile(name) => (v1::PolicySource::Profile, Some(name.to_string())),
            Origin::Cluster => (v1::PolicySource::Cluster, None),
            Origin::Defaults => (v1::PolicySource::Defaults, None),
            // Nothing is inherited from the others.
            _ => (v1::PolicySource::Unspecified, None),
        };
        Self {
            source: source.into(),
            profile,
            options: option_names(&inherited.options, &inherited.added),
        }
    }
}

/// The names of options, as `clear` takes them.
pub fn option_names(first: &[PolicyOption], added: &[AddedOption]) -> Vec<String> {
    let first = first.iter().map(|option| option.name());
    let added = added.iter().map(|option| option.name());
    first.chain(added).map(str::to_owned).collect()
}

impl From<Expiry> for v1::Expiry {
    fn from(expiry: Expiry) -> Self {
        let kind = match expiry {
            Expiry::Ms(ms) => v1::expiry::Kind::Ms(ms),
            Expiry::Never => v1::expiry::Kind::Never(true),
        };
        Self { kind: Some(kind) }
    }
}

impl From<ExpiryStrategy> for v1::ExpiryStrategy {
    fn from(strategy: ExpiryStrategy) -> Self {
        match strategy {
            ExpiryStrategy::Fixed => Self::Fixed,
            ExpiryStrategy::Progressive => Self::Progressive,
        }
    }
}

impl From<Window> for v1::Window {
    fn from(window: Window) -> Self {
        let kind = match window {
            Window::Ms(ms) => v1::window::Kind::Ms(ms),
            Window::Calls(calls) => v1::window::Kind::Calls(calls),
        };
        Self { kind: Some(kind) }
    }
}

impl From<ClassRule> for v1::ClassRule {
    fn from(rule: ClassRule) -> Self {
        let kind = match rule {
            ClassRule::MaxAttempts(max) => Some(v1::class_rule::Kind::MaxAttempts(max)),
            ClassRule::Ignored => Some(v1::class_rule::Kind::Ignored(true)),
            // Rules that this protocol does not have yet.
            _ => None,
        };
        Self { kind }
    }
}

fn class_rules_message(rules: &ClassRules) -> BTreeMap<String, v1::ClassRule> {
    let rules = rules.iter();
    rules
        .map(|(class, rule)| (class.to_string(), (*rule).into()))
        .collect()
}

impl From<&Policy> for v1::Policy {
    fn from(policy: &Policy) -> Self {
        Self {
            max_attempts: policy.max_attempts,
            expiry: policy.expiry.map(Into::into),
            expiry_strategy: policy
                .expiry_strategy
                .map(|strategy| v1::ExpiryStrategy::from(strategy).into()),
            initial_expiry_ms: policy.initial_expiry_ms,
            max_expiry_ms: policy.max_expiry_ms,
            backoff_factor: policy.backoff_factor,
            half_open_max_probes: policy.half_open_max_probes,
            half_open_successes: policy.half_open_successes,
            probe_timeout_ms: policy.probe_timeout_ms,
            window: policy.window.map(Into::into),
            minimum_calls: policy.minimum_calls,
            failure_rate_threshold: policy.failure_rate_threshold,
            failure_count_threshold: policy.failure_count_threshold,
            slow_call_duration_ms: policy.slow_call_duration_ms,
            slow_call_rate_threshold: policy.slow_call_rate_threshold,
            slow_as_failure: policy.slow_as_failure,
            min_reporters: policy.min_reporters,
            classes: policy.classes.as_ref().map(|rules| v1::ClassRules {
                rules: class_rules_message(rules),
            }),
            half_open_failures: policy.half_open_failures,
            half_open_timeout_ms: policy.half_open_timeout_ms,
            half_open_timeout_to: policy
                .half_open_timeout_to
                .map(|state| v1::State::from(state).into()),
            ramp_duration_ms: policy.ramp_duration_ms,
            ramp_min: policy.ramp_min,
            expiry_jitter: policy.expiry_jitter,
            honor_retry_after: policy.honor_retry_after,
            adaptive: policy.adaptive,
            window_per_client: policy.window_per_client,
        }
    }
}

impl From<&EffectivePolicy> for v1::EffectivePolicy {
    fn from(policy: &EffectivePolicy) -> Self {
        Self {
            max_attempts: policy.max_attempts,
            expiry: Some(policy.expiry.into()),
            expiry_strategy: v1::ExpiryStrategy::from(policy.expiry_strategy).into(),
            initial_expiry_ms: policy.initial_expiry_ms,
            max_expiry_ms: policy.max_expiry_ms,
            backoff_factor: policy.backoff_factor,
            half_open_max_probes: policy.half_open_max_probes,
            half_open_successes: policy.half_open_successes,
            probe_timeout_ms: policy.probe_timeout_ms,
            own: option_names(&policy.own, &policy.own_added),
            window: Some(policy.window.into()),
            minimum_calls: policy.minimum_calls,
            failure_rate_threshold: policy.failure_rate_threshold,
            failure_count_threshold: policy.failure_count_threshold,
            slow_call_duration_ms: policy.slow_call_duration_ms,
            slow_call_rate_threshold: policy.slow_call_rate_threshold,
            slow_as_failure: policy.slow_as_failure,
            min_reporters: policy.min_reporters,
            classes: class_rules_message(&policy.classes),
            half_open_failures: policy.half_open_failures,
            half_open_timeout_ms: policy.half_open_timeout_ms,
            half_open_timeout_to: v1::State::from(policy.half_open_timeout_to).into(),
            ramp_duration_ms: policy.ramp_duration_ms,
            ramp_min: policy.ramp_min,
            expiry_jitter: policy.expiry_jitter,
            honor_retry_after: policy.honor_retry_after,
            adaptive: policy.adaptive,
            window_per_client: policy.window_per_client,
            profile: policy.profile.as_deref().map(str::to_owned),
            inherited: policy.inherited.iter().map(Into::into).collect(),
            revision: policy.revision,
            warnings: policy.warnings(),
        }
    }
}

impl From<GlobalOptions> for v1::GlobalOptions {
    fn from(options: GlobalOptions) -> Self {
        Self {
            inactive_threshold_ms: options.inactive_threshold_ms,
            cleanup_interval_ms: options.cleanup_interval_ms,
            configured_inactive_threshold_ms: options.configured_inactive_threshold_ms,
        }
    }
}

/// Converts the options that only the cluster has. Does not check them.
pub fn global_options(message: v1::GlobalOptions) -> GlobalOptions {
    GlobalOptions {
        inactive_threshold_ms: message.inactive_threshold_ms,
        cleanup_interval_ms: message.cleanup_interval_ms,
        configured_inactive_threshold_ms: message.configured_inactive_threshold_ms,
    }
}

/// Converts a change that a node sent. `None`: only a newer version accepts its values.
pub fn policy_change(message: &v1::PolicyChange) -> Option<PolicyChange> {
    Some(PolicyChange {
        before: policy(message.before.clone()).ok()?,
        after: policy(message.after.clone()).ok()?,
        global_before: global_options(message.global_before.unwrap_or_default()),
        global_after: global_options(message.global_after.unwrap_or_default()),
    })
}

impl From<&PolicyChange> for v1::PolicyChange {
    fn from(change: &PolicyChange) -> Self {
        let global = |options: GlobalOptions| (!options.is_empty()).then(|| options.into());
        Self {
            before: Some((&change.before).into()),
            after: Some((&change.after).into()),
            global_before: global(change.global_before),
            global_after: global(change.global_after),
        }
    }
}

impl From<&Kept> for v1::Kept {
    fn from(kept: &Kept) -> Self {
        Self {
            options: Some((&kept.options).into()),
            opening: kept.opening,
        }
    }
}
