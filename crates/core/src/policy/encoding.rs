//! The stored form of lists of options, and of the types that contain one.
//!
//! Feature level 1 stores such a list as positions among the options that it had. Level 3 added a
//! second list for all later options, in another place of the same record. Stored bytes never
//! change, so this module splits a list when it writes, and joins the parts when it reads. Other
//! code sees a single list.

use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::{self, SerializeTuple};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::table::OPTIONS;
use super::{EffectivePolicy, InheritedOptions, Policy, PolicyOption};
use crate::feature_level::coding_level;
use crate::types::ids::Name;

/// The number of rows that the table had at level 1.
pub(super) const FIRST_ROWS: usize = 9;

/// The options of each of the two lists. A stored list has positions in these.
const LISTS: [&[PolicyOption]; 2] = [
    &[
        PolicyOption::MaxAttempts,
        PolicyOption::Expiry,
        PolicyOption::ExpiryStrategy,
        PolicyOption::InitialExpiry,
        PolicyOption::MaxExpiry,
        PolicyOption::BackoffFactor,
        PolicyOption::HalfOpenMaxProbes,
        PolicyOption::HalfOpenSuccesses,
        PolicyOption::ProbeTimeout,
        PolicyOption::InactiveThreshold,
        PolicyOption::CleanupInterval,
    ],
    PolicyOption::ALL.split_at(OPTIONS.len()).0.split_at(FIRST_ROWS).1,
];

/// The one option that is in neither list. `Configure` stores it as a flag.
pub(crate) const FLAGGED: PolicyOption = PolicyOption::ConfiguredInactiveThreshold;

pub(crate) fn split(options: &[PolicyOption]) -> [Vec<u32>; 2] {
    LISTS.map(|list| {
        let position = |option| {
            (0..)
                .zip(list)
                .find_map(|(at, known)| (known == option).then_some(at))
        };
        options.iter().filter_map(position).collect()
    })
}

pub(crate) fn join(lists: [Vec<u32>; 2]) -> Result<Vec<PolicyOption>, &'static str> {
    let options = lists.iter().zip(LISTS).flat_map(|(positions, list)| {
        positions
            .iter()
            .map(move |at| list.get(*at as usize).copied().ok_or("unknown option"))
    });
    options.collect()
}

/// Orders options as they come back from the log, so that a command equals its decoded form.
pub fn in_stored_order(options: &[PolicyOption]) -> Vec<PolicyOption> {
    let listed = LISTS
        .into_iter()
        .flat_map(|list| options.iter().filter(move |option| list.contains(option)));
    listed
        .copied()
        .chain(options.contains(&FLAGGED).then_some(FLAGGED))
        .collect()
}

/// Whether neither stored list is longer than its number of options. Every node must refuse the
/// same commands, so this limit applies to each list, as it does in older releases.
pub(crate) fn fits(options: &[PolicyOption]) -> bool {
    split(options)
        .iter()
        .zip(LISTS)
        .all(|(stored, list)| stored.len() <= list.len())
}

/// For `#[serde(with = ..)]` on a list whose two parts are stored next to each other.
pub(crate) fn serialize<S: Serializer>(options: &[PolicyOption], to: S) -> Result<S::Ok, S::Error> {
    if options.contains(&FLAGGED) {
        return Err(ser::Error::custom("only Configure can store this option"));
    }
    split(options).serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<PolicyOption>, D::Error> {
    join(Deserialize::deserialize(from)?).map_err(de::Error::custom)
}

/// What follows the last value of a stored [`EffectivePolicy`].
#[derive(Serialize, Deserialize)]
struct Tail {
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    later: Vec<u32>,
    #[serde(with = "crate::feature_level::since_4")]
    profile: Option<Name>,
    #[serde(with = "crate::feature_level::since_4")]
    inherited: Vec<InheritedOptions>,
    #[serde(with = "crate::feature_level::since_4")]
    revision: u64,
}

/// The most elements of a stored [`EffectivePolicy`]: the values, the first list and the tail.
const ELEMENTS: usize = OPTIONS.len() + 2;

/// The values are stored in the order of the table, with the first list of `own` after those of
/// level 1. Below its level, an option cannot be set, so it is left out and reads as built in.
macro_rules! effective_policy {
    ($($field:ident)*) => {
        impl Serialize for EffectivePolicy {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let [first, later] = split(&self.own);
                let mut elements = to.serialize_tuple(ELEMENTS)?;
                let mut rows = OPTIONS.iter().enumerate();
                $(if let Some((row, option)) = rows.next() {
                    if row == FIRST_ROWS {
                        elements.serialize_element(&first)?;
                    }
                    if option.level <= coding_level() {
                        elements.serialize_element(&self.$field)?;
                    }
                })*
                let (profile, inherited) = (self.profile.clone(), self.inherited.clone());
                elements.serialize_element(&Tail { later, profile, inherited, revision: self.revision })?;
                elements.end()
            }
        }

        impl<'de> Visitor<'de> for EffectivePolicyVisitor {
            type Value = EffectivePolicy;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an effective policy")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
                let (mut policy, mut first) = (EffectivePolicy::or_built_in(Policy::new()), Vec::new());
                let mut rows = OPTIONS.iter().enumerate();
                $(if let Some((row, option)) = rows.next() {
                    if row == FIRST_ROWS {
                        first = next(&mut elements)?;
                    }
                    if option.level <= coding_level() {
                        policy.$field = next(&mut elements)?;
                    }
                })*
                let Tail { later, profile, inherited, revision } = next(&mut elements)?;
                let own = join([first, later]).map_err(de::Error::custom)?;
                let classes = policy.classes.into_effective();
                Ok(EffectivePolicy { classes, own, profile, inherited, revision, ..policy })
            }
        }
    };
}

with_option_fields!(effective_policy);

struct EffectivePolicyVisitor;

impl<'de> Deserialize<'de> for EffectivePolicy {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_tuple(ELEMENTS, EffectivePolicyVisitor)
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(elements: &mut A) -> Result<T, A::Error> {
    elements
        .next_element()?
        .ok_or_else(|| de::Error::custom("the policy is incomplete"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_position_is_refused() {
        assert!(join([vec![11], Vec::new()]).is_err());
        assert!(join([Vec::new(), vec![(OPTIONS.len() - FIRST_ROWS) as u32]]).is_err());
    }

    #[test]
    fn each_list_has_its_own_size_limit() {
        assert!(fits(&PolicyOption::ALL));
        assert!(fits(&[PolicyOption::Window; 12]));
        assert!(!fits(&[PolicyOption::Expiry; 12]));
    }
}
