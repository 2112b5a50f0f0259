//! What determines the policy of a circuit, besides the policy of the cluster.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::policy::Policy;

/// The options of a circuit, and its profile. Circuits with the same ones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PolicySource {
    /// The options that are set on the circuit itself.
    pub(crate) overrides: Policy,
    /// The index of the profile. Derived: valid for one version of the profiles.
    pub(crate) profile: Option<usize>,
    /// The version of the profiles at which `profile` was found.
    pub(crate) profiles_version: u64,
}

impl PolicySource {
    /// The version of the profiles at which the profile of a circuit was found. `None`: the source
    /// of circuits without options, in a cluster without profiles.
    pub(crate) fn version(source: Option<&Self>) -> u64 {
        source.map_or(0, |source| source.profiles_version)
    }
}

/// For `#[serde(with = ..)]`: the encoding of the overrides, as an [`Option`].
pub(crate) mod as_overrides {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        source: &Option<Arc<PolicySource>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let overrides = source.as_ref().map(|source| &source.overrides);
        overrides
            .filter(|overrides| !overrides.is_empty())
            .serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Arc<PolicySource>>, D::Error> {
        let overrides = Option::<Policy>::deserialize(deserializer)?;
        let source = |overrides| {
            Arc::new(PolicySource {
                overrides,
                ..PolicySource::default()
            })
        };
        Ok(overrides.map(source))
    }
}
