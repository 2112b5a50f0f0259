//! Checks commands, apart from the state.

use super::text::check_at_most;
use crate::command::reply::Refusal;
use crate::command::{Caller, Command, Configure, Register, SetLimits};
use crate::controller::decision::{Action, Decision, MAX_CLIENTS};
use crate::controller::memory::MAX_VICTIMS;
use crate::layers::deployment::MAX_RELEASES;
use crate::limits::{Limits, MAX_CALLER_BYTES, MAX_EVICTION_CANDIDATES, MAX_FIRE};
use crate::policy::{EffectivePolicy, GlobalOptions, Policy, PolicyOption, encoding};
use crate::validation::check_reason;

pub(crate) fn validate(command: &Command) -> Result<(), Refusal> {
    match command {
        Command::Bootstrap(first) => {
            first.defaults.validate()?;
            // The first level checks the effective policy of every circuit that is registered. It
            // must not refuse all of them.
            let level = first.feature_level;
            if !level.adapts_expiry_range() {
                EffectivePolicy::resolve_values(level, &[&first.defaults]).validate()?;
            }
            first.global_defaults.validate()
        }
        Command::Register(register) => validate_register(register),
        Command::Configure(configure) => validate_configure(configure),
        Command::Report(batch) => {
            if let Some(client) = &batch.client {
                check_length("client.service", &client.service)?;
                check_length("client.host", &client.host)?;
            }
            batch.validate()
        }
        Command::Acquire { name, .. } => name.validate(),
        Command::Open {
            name,
            expiry,
            reason,
            caller,
        } => {
            name.validate()?;
            caller.validate()?;
            if let Some(expiry) = expiry {
                expiry.validate("expiry")?;
            }
            check_reason(reason.as_deref())
        }
        Command::Unregister { name, reason, caller }
        | Command::Close { name, reason, caller }
        | Command::Reset { name, reason, caller } => {
            name.validate()?;
            caller.validate()?;
            check_reason(reason.as_deref())
        }
        Command::Fire { due, .. } => validate_length("due", due.len(), MAX_FIRE),
        Command::Decide { decisions, .. } => validate_decisions(decisions),
        Command::RaiseFeatureLevel { .. } | Command::Resume { .. } => Ok(()),
        Command::SetEvictionCandidates(candidates) => {
            validate_length("circuits", candidates.circuits.len(), MAX_EVICTION_CANDIDATES)?;
            validate_length("crowding", candidates.crowding.len(), MAX_EVICTION_CANDIDATES)?;
            (candidates.crowding.iter()).try_for_each(|service| check_length("crowding", service))
        }
        Command::SetMode(set_mode) => set_mode.validate(),
        Command::Bulk(bulk) => bulk.validate(),
        Command::PutProfile(put) => put.validate(),
        Command::RemoveProfile(remove) => remove.validate(),
        Command::CreateToken(create) => create.validate(),
        Command::RevokeToken(revoke) => revoke.validate(),
        Command::RecordAction(record) => record.validate(),
        Command::Webhook(webhook) => webhook.validate(),
        Command::SetLimits(set) => validate_limits(set),
        Command::Declare(declare) => {
            validate_register(&declare.register)?;
            check_length("service", &declare.process.service)?;
            check_length("instance", &declare.process.instance)
        }
        Command::Apply(apply) => apply.validate(),
    }
}

fn validate_register(register: &Register) -> Result<(), Refusal> {
    register.name.validate()?;
    register.policy.validate()?;
    register.caller.validate()?;
    register.metadata.validate()
}

fn validate_limits(set: &SetLimits) -> Result<(), Refusal> {
    let limits = Limits::default().with(set.limits).named();
    match limits.into_iter().find(|(_, limit)| *limit == 0) {
        Some((name, _)) => Err(Refusal::invalid(name, "is 0, must be at least 1")),
        None => set.caller.validate(),
    }
}

fn validate_configure(configure: &Configure) -> Result<(), Refusal> {
    configure.set.validate()?;
    configure.global.validate()?;
    configure.caller.validate()?;
    check_reason(configure.reason.as_deref())?;
    if let Some(name) = &configure.name {
        name.validate()?;
        if !configure.global.is_empty() {
            return Err(Refusal::invalid(
                "global",
                "can only be set for the cluster as a whole, without a name",
            ));
        }
        check_clears_no_global(&configure.clear)?;
    } else if configure.release {
        return Err(Refusal::invalid("release", "needs the name of a circuit"));
    }
    check_clear(&configure.set, &configure.global, &configure.clear)
}

/// Checks that no option is set and cleared.
pub(super) fn check_clear(
    set: &Policy,
    global: &GlobalOptions,
    clear: &[PolicyOption],
) -> Result<(), Refusal> {
    if !encoding::fits(clear) {
        return Err(Refusal::invalid("clear", "names more options than there are"));
    }
    let set = [set.options(), global.options()].concat();
    if let Some(option) = clear.iter().find(|option| set.contains(option)) {
        let problem = format!("names {}, which is also set", option.name());
        return Err(Refusal::invalid("clear", problem));
    }
    Ok(())
}

/// Checks that options of circuits are cleared, and none that exist only for the cluster.
pub(super) fn check_clears_no_global(clear: &[PolicyOption]) -> Result<(), Refusal> {
    match clear.iter().find(|option| option.is_global()) {
        Some(option) => {
            let problem = format!(
                "names {}, which exists only for the cluster as a whole",
                option.name()
            );
            Err(Refusal::invalid("clear", problem))
        }
        None => Ok(()),
    }
}

impl Caller {
    /// Checks the lengths.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `actor` or `origin`.
    pub fn validate(&self) -> Result<(), Refusal> {
        check_length("actor", self.actor.as_deref().unwrap_or_default())?;
        check_length("origin", self.origin.as_deref().unwrap_or_default())
    }
}

fn check_length(field: &str, text: &str) -> Result<(), Refusal> {
    check_at_most(field, text.len(), "bytes", MAX_CALLER_BYTES)
}

fn validate_decisions(decisions: &[Decision]) -> Result<(), Refusal> {
    validate_length("decisions", decisions.len(), MAX_FIRE)?;
    decisions.iter().try_for_each(|decision| match &decision.action {
        Action::OrderProbes(order) => validate_length("delays_ms", order.delays_ms.len(), MAX_CLIENTS),
        Action::FollowRelease(choice) => validate_length("ended", choice.ended.len(), MAX_RELEASES),
        Action::Remember(memory) => {
            let loss = memory.trouble.as_ref().and_then(|trouble| trouble.loss.as_ref());
            validate_length("victims", loss.map_or(0, |loss| loss.victims.len()), MAX_VICTIMS)
        }
        _ => Ok(()),
    })
}

fn validate_length(field: &str, length: usize, max: usize) -> Result<(), Refusal> {
    check_at_most(field, length, "entries", max)
}
