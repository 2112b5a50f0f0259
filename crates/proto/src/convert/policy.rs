//! Converts policies in both directions.

use brama_core::command::reply::Kept;
use brama_core::policy::{
    EffectivePolicy, GlobalOptions, InheritedOptions, Origin, Policy, PolicyChange, PolicyOption,
};
use brama_core::{Name, Refusal, with_option_fields};

use super::option_value::{EffectiveValue, SetValue, expiry};
use crate::v1;

/// Converts and checks a policy.
pub fn policy(message: Option<v1::Policy>) -> Result<Policy, Refusal> {
    let Some(message) = message else {
        return Ok(Policy::default());
    };
    macro_rules! convert {
        ($($field:ident)*) => {
            Policy { $($field: message.$field.map(SetValue::from_message).transpose()?,)* }
        };
    }
    let policy = with_option_fields!(convert);
    policy.validate()?;
    Ok(policy)
}

/// Converts an effective policy that a node sent. Options, rules and sources that only a newer node
/// knows are left out.
pub fn effective_policy(message: v1::EffectivePolicy) -> Result<EffectivePolicy, Refusal> {
    let missing = || Refusal::invalid("policy.expiry", "is missing");
    expiry(message.expiry, "policy.expiry")?.ok_or_else(missing)?;
    macro_rules! convert {
        ($($field:ident)*) => {
            EffectivePolicy {
                $($field: EffectiveValue::from_message(message.$field),)*
                own: options_of(&message.own),
                profile: message.profile.map(Name::new),
                inherited: message.inherited.iter().filter_map(inherited_options).collect(),
                revision: message.revision,
            }
        };
    }
    Ok(with_option_fields!(convert))
}

fn options_of(names: &[String]) -> Vec<PolicyOption> {
    let options = names.iter().map(|name| PolicyOption::parse(name));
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
        options: options_of(&message.options),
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
            options: option_names(&inherited.options),
        }
    }
}

/// The names of options, as `clear` takes them.
pub fn option_names(options: &[PolicyOption]) -> Vec<String> {
    options.iter().map(|option| option.name().to_owned()).collect()
}

impl From<&Policy> for v1::Policy {
    fn from(policy: &Policy) -> Self {
        macro_rules! convert {
            ($($field:ident)*) => {
                Self { $($field: policy.$field.as_ref().map(SetValue::to_message),)* }
            };
        }
        with_option_fields!(convert)
    }
}

impl From<&EffectivePolicy> for v1::EffectivePolicy {
    fn from(policy: &EffectivePolicy) -> Self {
        macro_rules! convert {
            ($($field:ident)*) => {
                Self {
                    $($field: EffectiveValue::to_message(&policy.$field),)*
                    own: option_names(&policy.own),
                    profile: policy.profile.as_deref().map(str::to_owned),
                    inherited: policy.inherited.iter().map(Into::into).collect(),
                    revision: policy.revision,
                    warnings: policy.warnings(),
                }
            };
        }
        with_option_fields!(convert)
    }
}

same_fields! {
    GlobalOptions, v1::GlobalOptions {
        inactive_threshold_ms, cleanup_interval_ms, configured_inactive_threshold_ms
    }
}

/// Converts the options that only the cluster has. Does not check them.
pub fn global_options(message: v1::GlobalOptions) -> GlobalOptions {
    message.into()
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
