//! Where the values of a policy come from.

use serde::{Deserialize, Serialize};

use super::change::OptionSet;
use super::{EffectivePolicy, Policy, PolicyOption};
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
    /// In the order of [`PolicyOption`].
    #[serde(with = "super::encoding")]
    pub options: Vec<PolicyOption>,
}

impl EffectivePolicy {
    /// Where the value of an option comes from. `option`: its name, e.g. `max_attempts`. `None`: no
    /// option of circuits has this name.
    pub fn origin(&self, option: &str) -> Option<Origin> {
        let option = PolicyOption::parse(option).filter(|option| !option.is_global())?;
        if self.own.contains(&option) {
            return Some(Origin::Circuit);
        }
        let mut inherited = self.inherited.iter();
        let found = inherited.find(|inherited| inherited.options.contains(&option));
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
            });
        }
    }
    found
}
