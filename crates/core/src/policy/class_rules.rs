//! The rules for classes of failures that one layer sets, and how they merge with lower layers.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ClassRule;
use crate::feature_level::{FeatureLevel, deserialize_since, serialize_since};
use crate::limits::MAX_CLASSES;
use crate::types::ids::Name;

/// The rules of error classes, by the name of the class: 1 to 64 bytes without control characters.
/// `4xx` and `5xx` also name ranges of HTTP statuses: see [`class_entry`](super::class_entry).
///
/// They change only the classes that they name, and the other rules of lower layers stay. A value
/// that names no class means "no rules". Below feature level 14, each value replaces all rules.
///
/// ```
/// use brama_core::policy::{ClassRule, ClassRules};
///
/// let code = ClassRules::from([("404".into(), ClassRule::Ignored)]);
/// let by_hand = ClassRules::from([("KeyError".into(), ClassRule::Ignored)]);
/// assert_eq!(by_hand.over(&code).len(), 2);
/// assert_eq!(by_hand.clone().without("404").over(&code).len(), 1);
/// assert_eq!(by_hand.replacing().over(&code).len(), 1);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassRules {
    rules: BTreeMap<Name, ClassRule>,
    /// The classes that have no rule, whatever lower layers say.
    #[serde(with = "crate::feature_level::since_14")]
    removed: BTreeSet<Name>,
    #[serde(serialize_with = "serialize_lower", deserialize_with = "deserialize_lower")]
    lower: Lower,
}

/// What happens to the rules of lower layers for the classes that a layer does not name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Lower {
    #[default]
    Merged,
    Replaced,
    /// The rules were stored below feature level 14. They keep replacing the others, also if their
    /// program or file states them again. So an upgrade changes no effective policy.
    ReplacedByLevel,
}

impl ClassRules {
    /// No rules.
    pub const fn new() -> Self {
        Self {
            rules: BTreeMap::new(),
            removed: BTreeSet::new(),
            lower: Lower::Merged,
        }
    }

    /// Takes the rule of a class away, also if a lower layer sets it. Needs feature level 14.
    #[must_use]
    pub fn without(mut self, class: &str) -> Self {
        self.rules.remove(class);
        self.removed.insert(Name::new(class));
        self
    }

    /// Makes these the only rules: none of a lower layer applies.
    #[must_use]
    pub fn replacing(mut self) -> Self {
        self.lower = Lower::Replaced;
        self.removed.clear();
        self
    }

    /// The classes that [`ClassRules::without`] has named.
    pub fn removed(&self) -> impl Iterator<Item = &Name> {
        (self.removed.iter()).filter(|class| !self.rules.contains_key(*class))
    }

    /// Whether no rule of a lower layer applies.
    pub fn replaces(&self) -> bool {
        self.lower != Lower::Merged || self.names_no_class()
    }

    /// Whether they replace lower layers only because they were stored below feature level 14.
    #[doc(hidden)]
    pub fn replaces_by_level(&self) -> bool {
        self.lower == Lower::ReplacedByLevel
    }

    /// These rules, and those of `lower` for the other classes.
    #[must_use]
    pub fn over(&self, lower: &Self) -> Self {
        self.over_at_most(lower, usize::MAX)
    }

    /// Merges layers, the highest first. Rules beyond [`MAX_CLASSES`] are left out, because clients
    /// and circuits count no more classes. `None`: there is no layer.
    pub fn of_layers<'a>(layers: impl IntoIterator<Item = &'a Self>) -> Option<Self> {
        let mut layers = layers.into_iter();
        let mut first = layers.next()?.clone();
        while first.rules.len() > MAX_CLASSES {
            first.rules.pop_last();
        }
        Some(layers.fold(first, |higher, lower| higher.over_at_most(lower, MAX_CLASSES)))
    }

    fn over_at_most(&self, lower: &Self, limit: usize) -> Self {
        let mut merged = self.clone();
        if self.replaces() {
            return merged;
        }
        let is_open = |class: &Name| !self.rules.contains_key(class) && !self.removed.contains(class);
        let rules = lower.rules.iter().filter(|(class, _)| is_open(class));
        let rules = rules.take(limit.saturating_sub(self.rules.len()));
        merged.extend(rules.map(|(class, rule)| (class.clone(), *rule)));
        let removed = lower.removed().filter(|class| is_open(class));
        let removed = removed.take(limit.saturating_sub(self.removed.len()));
        merged.removed.extend(removed.cloned());
        merged.lower = match lower.lower {
            Lower::Merged if lower.replaces() => Lower::Replaced,
            other => other,
        };
        merged.canonical()
    }

    /// Whether `all`, the rules of several layers, says the same about each class that these name.
    pub fn holds_in(&self, all: &Self) -> bool {
        (self.rules.iter()).all(|(class, rule)| all.get(class) == Some(rule))
            && self.removed().all(|class| !all.contains_key(class))
            && (all.is_empty() || !self.names_no_class())
    }

    /// Whether a higher layer overrules one of these rules.
    pub fn is_hidden_by(&self, higher: &Self) -> bool {
        if self.replaces_by_level() && higher.replaces_by_level() {
            return self != higher;
        }
        Self::of_layers([higher, self]).is_some_and(|all| !self.holds_in(&all))
    }

    /// Whether both have the same effect over any lower layer.
    pub(crate) fn means_the_same(&self, other: &Self) -> bool {
        (&self.rules, &self.removed, self.replaces()) == (&other.rules, &other.removed, other.replaces())
    }

    /// What these rules say beyond `lower`, and what `also` says too. `None`: nothing.
    pub(crate) fn beyond(&self, lower: &Self, also: Option<&Self>) -> Option<Self> {
        let has = |other: &Self, class: &Name| {
            other.get(class) == self.get(class)
                && (other.contains_key(class) || other.removed.contains(class))
        };
        let is_own = |class: &Name| !has(lower, class) || also.is_some_and(|also| has(also, class));
        let replaced = (lower.keys()).filter(|class| self.replaces() && !self.contains_key(*class));
        let mut own = Self {
            rules: self.rules.clone(),
            removed: (self
                .removed()
                .chain(replaced)
                .filter(|class| is_own(class))
                .cloned())
            .collect(),
            lower: Lower::Merged,
        };
        own.rules.retain(|class, _| is_own(class));
        (!own.names_no_class()).then_some(own)
    }

    /// The rules of a command as a layer stores them. `earlier`: what the layer has had.
    #[doc(hidden)]
    #[must_use]
    pub fn stored<'a>(&self, level: FeatureLevel, earlier: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut stored = self.clone().canonical();
        let is_repeated = |earlier: &Self| {
            earlier.replaces_by_level() && earlier.rules == stored.rules && stored.removed.is_empty()
        };
        if !level.merges_class_rules() || earlier.into_iter().any(is_repeated) {
            stored.lower = Lower::ReplacedByLevel;
        }
        stored.canonical()
    }

    /// Only the rules, for an effective policy.
    pub(crate) fn into_effective(self) -> Self {
        self.rules.into()
    }

    fn names_no_class(&self) -> bool {
        self.rules.is_empty() && self.removed.is_empty()
    }

    /// Gives values with the same meaning the same fields, so that a repetition is no change.
    fn canonical(mut self) -> Self {
        let is_merged = self.lower == Lower::Merged;
        (self.removed).retain(|class| is_merged && !self.rules.contains_key(class));
        if self.lower == Lower::Replaced && self.rules.is_empty() {
            self.lower = Lower::Merged;
        }
        self
    }
}

fn serialize_lower<S: Serializer>(lower: &Lower, to: S) -> Result<S::Ok, S::Error> {
    serialize_since(FeatureLevel::FOURTEENTH, lower, to)
}

fn deserialize_lower<'de, D: Deserializer<'de>>(from: D) -> Result<Lower, D::Error> {
    deserialize_since(FeatureLevel::FOURTEENTH, from, || Lower::ReplacedByLevel)
}

impl Deref for ClassRules {
    type Target = BTreeMap<Name, ClassRule>;

    fn deref(&self) -> &Self::Target {
        &self.rules
    }
}

impl DerefMut for ClassRules {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.rules
    }
}

impl From<BTreeMap<Name, ClassRule>> for ClassRules {
    fn from(rules: BTreeMap<Name, ClassRule>) -> Self {
        Self { rules, ..Self::new() }
    }
}

impl<const N: usize> From<[(Name, ClassRule); N]> for ClassRules {
    fn from(rules: [(Name, ClassRule); N]) -> Self {
        BTreeMap::from(rules).into()
    }
}

impl FromIterator<(Name, ClassRule)> for ClassRules {
    fn from_iter<I: IntoIterator<Item = (Name, ClassRule)>>(rules: I) -> Self {
        BTreeMap::from_iter(rules).into()
    }
}

impl IntoIterator for ClassRules {
    type Item = (Name, ClassRule);
    type IntoIter = btree_map::IntoIter<Name, ClassRule>;

    fn into_iter(self) -> Self::IntoIter {
        self.rules.into_iter()
    }
}

impl<'a> IntoIterator for &'a ClassRules {
    type Item = (&'a Name, &'a ClassRule);
    type IntoIter = btree_map::Iter<'a, Name, ClassRule>;

    fn into_iter(self) -> Self::IntoIter {
        self.rules.iter()
    }
}
