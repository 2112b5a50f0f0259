//! Where the values of a policy come from.

use serde::{Deserialize, Serialize};

use super::change::OptionSet;
use super::{AddedOption, EffectivePolicy, Policy, PolicyOption};
use crate::types::ids::Name;

/// Where the value of an option comes from. The first that sets the option decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Origin {
    /// The circuit itself.
    Circuit,
    /// A profile: that of the circuit, or one of its bases.
    Profile(Name),
    /// The runtime global policy.
    Cluster,
    /// The defaults from the configuration file, with which the cluster was created.
    Defaults,
    /// The option is not set anywhere.
    BuiltIn,
}

/// Options with the same origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedOptions {
    /// Neither [`Origin::Circuit`] nor [`Origin::BuiltIn`].
    pub origin: Origin,
    /// In their order.
    pub options: Vec<PolicyOption>,
    /// In their order.
    pub added: Vec<AddedOption>,
}

impl EffectivePolicy {
    /// Where the value of an option comes from. `option`: its name, e.g. `max_attempts`. `None`: no
    /// option of circuits has this name.
    pub fn origin(&self, option: &str) -> Option<Origin> {
        let first = PolicyOption::parse(option).filter(|option| !option.is_global());
        let added = AddedOption::parse(option);
        if first.is_none() && added.is_none() {
            return None;
        }
        let has = |options: &[PolicyOption], added_options: &[AddedOption]| {
            first.is_some_and(|option| options.contains(&option))
                || added.is_some_and(|option| added_options.contains(&option))
        };
        if has(&self.own, &self.own_added) {
            return Some(Origin::Circuit);
        }
        let mut inherited = self.inherited.iter();
        let found = inherited.find(|inherited| has(&inherited.options, &inherited.added));
        Some(found.map_or(Origin::BuiltIn, |inherited| inherited.origin.clone()))
    }
}

/// The origins of all options that the circuit does not set itself. `layers`: what it inherits
/// from, in the order of precedence.
pub(crate) fn inherited_options<'a>(
    own: &Policy,
    layers: impl IntoIterator<Item = (Origin, &'a Policy)>,
) -> Vec<InheritedOptions> {
    let mut known = OptionSet::of(own);
    let mut found = Vec::new();
    for (origin, policy) in layers {
        let inherited = OptionSet::of(policy).without(known);
        known = known.union(inherited);
        if !inherited.is_empty() {
            found.push(InheritedOptions {
                origin,
                options: inherited.options(),
                added: inherited.added_options(),
            });
        }
    }
    found
}
