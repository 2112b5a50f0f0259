//! The policy that a circuit has now, as the options that are set somewhere.

use brama_core::policy::{ClassRules, Origin, Policy, PolicyOption};
use brama_core::status::mode::Mode;
use brama_core::status::state::StateName;
use brama_core::{CircuitName, FeatureLevel, Machine};
use brama_proto::v1::{self, EventType as Type};

use super::{NEVER, ms, ms_of};
use crate::timeline::Timeline;

/// What a trial needs to know about the recorded circuit as it is now.
#[derive(Clone, Debug)]
pub struct CurrentCircuit {
    /// See [`policy_in_force`].
    pub policy: Policy,
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    pub(super) name: CircuitName,
    /// What clients obey.
    pub(super) state: StateName,
    pub(super) is_forced_open: bool,
    is_registered: bool,
}

impl CurrentCircuit {
    /// Reads a circuit, which need not be registered.
    pub fn of(machine: &Machine, name: &CircuitName) -> Self {
        let status = machine.status(name);
        let mode = status.as_ref().and_then(|status| status.mode.as_ref());
        Self {
            policy: policy_in_force(machine, name),
            level: machine.feature_level(),
            name: name.clone(),
            state: status.as_ref().map_or(StateName::Closed, |status| status.state),
            is_forced_open: mode.is_some_and(|mode| mode.mode == Mode::ForcedOpen),
            is_registered: status.is_some(),
        }
    }

    /// Since when the circuit certainly has its policy, in milliseconds.
    pub(super) fn policy_since(&self, timeline: &Timeline) -> u64 {
        self.since(timeline, |event| {
            matches!(
                event.r#type(),
                Type::Configured | Type::ProfileChanged | Type::ClusterUpgraded | Type::Registration
            )
        })
    }

    /// Since when the circuit certainly has its `slow_call_duration`, in milliseconds.
    pub(super) fn slow_limit_since(&self, timeline: &Timeline) -> u64 {
        self.since(timeline, |event| match event.r#type() {
            Type::Configured => event.policy_change.as_ref().is_none_or(|change| {
                // Without a changed option, new metadata can have bound another profile.
                let mut sides = change.before.iter().chain(&change.after);
                change.before == change.after || sides.any(|side| side.slow_call_duration_ms.is_some())
            }),
            kind => matches!(kind, Type::ProfileChanged | Type::Registration),
        })
    }

    fn since(&self, timeline: &Timeline, is_change: impl Fn(&v1::Event) -> bool) -> u64 {
        if !self.is_registered {
            return NEVER;
        }
        let change = timeline
            .events
            .iter()
            .rfind(|event| event.shedding.is_none() && is_change(event));
        // What happened in a gap is not known.
        let gap = timeline.gaps.last().map_or(0, |gap| ms(gap.to));
        change.map_or(0, |event| ms_of(event.time)).max(gap)
    }
}

/// All options of a circuit that are not built in, wherever they come from. Of a circuit that is
/// not registered: those of the cluster.
///
/// Options that are not set stay so, because some of them follow from others: with another
/// `expiry`, the longest open period is another one, too.
pub fn policy_in_force(machine: &Machine, name: &CircuitName) -> Policy {
    let (global, of_cluster, _) = machine.global_config();
    let (own, effective) = machine
        .circuit_config(name)
        .unwrap_or_else(|| (Policy::default(), of_cluster));
    if !machine.feature_level().has_policy_origins() {
        // There are no profiles, and the policy does not say where its values come from.
        let defaults = machine
            .defaults()
            .map_or_else(Policy::default, |(policy, _)| policy);
        return defaults.overlaid(&global).overlaid(&own);
    }
    let mut policy = effective.all_values();
    // These are all rules, so a trial can remove one at each feature level.
    policy.classes = policy.classes.map(ClassRules::replacing);
    let is_built_in = |name: &str| {
        effective
            .origin(name)
            .is_none_or(|origin| origin == Origin::BuiltIn)
    };
    for option in PolicyOption::ALL {
        if is_built_in(option.name()) {
            policy.clear(option);
        }
    }
    policy
}
