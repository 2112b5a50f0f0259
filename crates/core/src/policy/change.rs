//! Compares policies option by option.

use serde::{Deserialize, Serialize};

use super::{GlobalOptions, Policy, PolicyOption};

/// The options that a command has changed. An option that only one side has is inherited on the
/// other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// The old values.
    pub before: Policy,
    /// The new values.
    pub after: Policy,
    /// The old values of options that only the cluster has.
    pub global_before: GlobalOptions,
    /// Their new values.
    pub global_after: GlobalOptions,
}

impl PolicyChange {
    /// The differences of two policies.
    pub(crate) fn of(before: &Policy, after: &Policy) -> Self {
        let changed = OptionSet::differing(before, after);
        Self {
            before: Policy::default().with(changed, before),
            after: Policy::default().with(changed, after),
            ..Self::default()
        }
    }

    /// Adds the differences of the options that only the cluster has.
    pub(crate) fn with_global(self, before: &GlobalOptions, after: &GlobalOptions) -> Self {
        let differing = |own: &GlobalOptions, other: &GlobalOptions| {
            let unless = |own: Option<u64>, other| own.filter(|_| own != other);
            GlobalOptions {
                inactive_threshold_ms: unless(own.inactive_threshold_ms, other.inactive_threshold_ms),
                cleanup_interval_ms: unless(own.cleanup_interval_ms, other.cleanup_interval_ms),
                configured_inactive_threshold_ms: unless(
                    own.configured_inactive_threshold_ms,
                    other.configured_inactive_threshold_ms,
                ),
            }
        };
        Self {
            global_before: differing(before, after),
            global_after: differing(after, before),
            ..self
        }
    }

    /// See [`Event::cost_bytes`](crate::event::Event::cost_bytes).
    pub(crate) fn cost_bytes(&self) -> usize {
        let rules = self.before.classes.iter().chain(&self.after.classes);
        let classes = rules.flat_map(|rules| rules.keys().chain(rules.removed()));
        let services = [&self.before, &self.after].map(|policy| &policy.background_services);
        let names = classes.chain(services.into_iter().flatten().flatten());
        768 + names.map(|name| name.len() + 32).sum::<usize>()
    }
}

/// Options of a [`Policy`], a bit for each row of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OptionSet(pub(crate) u64);

impl OptionSet {
    /// The only option whose values from several layers merge.
    pub(crate) const CLASSES: Self = Self(1 << PolicyOption::Classes as usize);

    /// The options that most clients cannot state, so that their absence from a registration says
    /// nothing.
    pub(crate) const OF_OPERATORS: Self = Self(1 << PolicyOption::BackgroundServices as usize);

    /// The options for which a policy leaves nothing to lower layers.
    pub(crate) fn decided_by(policy: &Policy) -> Self {
        match &policy.classes {
            Some(rules) if !rules.replaces() => Self::of(policy).without(Self::CLASSES),
            _ => Self::of(policy),
        }
    }

    /// The options that a policy sets.
    pub(crate) fn of(policy: &Policy) -> Self {
        Self::differing(policy, &Policy::default())
    }

    pub(crate) fn contains(self, row: usize) -> bool {
        self.0 >> row & 1 == 1
    }

    /// The options of circuits in this set, in the order of [`PolicyOption`].
    pub(crate) fn options(self) -> Vec<PolicyOption> {
        let is_member = |option: &PolicyOption| !option.is_global() && self.contains(*option as usize);
        PolicyOption::ALL.into_iter().filter(is_member).collect()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}
