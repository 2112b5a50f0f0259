//! One representation for all values that a layer can set, so that the same code handles circuits,
//! profiles and the defaults of the cluster.

use serde::{Deserialize, Serialize};

use crate::layers::profile::Profile;
use crate::policy::spec::{Kind, OPTIONS, Value};
use crate::policy::{ClassRules, GlobalOptions, OptionSet, Policy, PolicyChange, PolicyOption};
use crate::selector::Selector;
use crate::types::ids::Name;

/// The fields after the options, which only a profile has.
const PROFILE_FIELDS: [&str; 3] = ["base", "bindings", "priority"];

/// What a layer sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The options of circuits.
    pub policy: Policy,
    /// Only for the cluster.
    pub global: GlobalOptions,
    /// Only for a profile, like the following ones. See [`Profile`].
    pub base: Option<Name>,
    /// Empty: not set.
    pub bindings: Vec<Selector>,
    /// 0: not set.
    pub priority: u32,
}

/// One of the values of [`Settings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Field(usize);

/// The value of a [`Field`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FieldValue<'a> {
    /// Of an option, or the priority.
    Option(Kind, Value<'a>),
    /// The base of a profile.
    Base(&'a Name),
    /// The bindings of a profile.
    Bindings(&'a [Selector]),
}

impl Field {
    /// The options of circuits, then those of the cluster, then the fields of profiles.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..PolicyOption::ALL.len() + PROFILE_FIELDS.len()).map(Self)
    }

    /// The name in files and in `clear`, e.g. `max_attempts`.
    pub fn name(self) -> &'static str {
        match PolicyOption::ALL.get(self.0) {
            Some(option) => option.name(),
            None => PROFILE_FIELDS[self.0 - PolicyOption::ALL.len()],
        }
    }

    pub(crate) fn of(set: OptionSet) -> impl Iterator<Item = Self> {
        Self::all().filter(move |field| set.contains(field.0))
    }
}

impl Settings {
    /// `None`: it is not set.
    pub fn value(&self, field: Field) -> Option<FieldValue<'_>> {
        fn duration(ms: Option<&u64>) -> Option<FieldValue<'_>> {
            Some(FieldValue::Option(Kind::Duration, Value::Ms(ms?)))
        }
        if let Some(option) = OPTIONS.get(field.0) {
            return Some(FieldValue::Option(option.kind, option.value(&self.policy)?));
        }
        match field.0 - OPTIONS.len() {
            0 => duration(self.global.inactive_threshold_ms.as_ref()),
            1 => duration(self.global.cleanup_interval_ms.as_ref()),
            2 => duration(self.global.configured_inactive_threshold_ms.as_ref()),
            3 => self.base.as_ref().map(FieldValue::Base),
            4 => (!self.bindings.is_empty()).then_some(FieldValue::Bindings(&self.bindings)),
            _ => (self.priority > 0).then_some(FieldValue::Option(
                Kind::Count { max: u32::MAX },
                Value::Count(&self.priority),
            )),
        }
    }

    /// Whether `all`, the values that apply, agree with this value. True if it is not set.
    pub fn holds_in(&self, field: Field, all: &Self) -> bool {
        match self.class_rules(field).zip(all.class_rules(field)) {
            Some((own, all)) => own.holds_in(all),
            None => self.value(field).is_none_or(|own| Some(own) == all.value(field)),
        }
    }

    /// Whether both set the field, and the higher layer overrules this value or a part of it.
    pub fn is_hidden_by(&self, field: Field, higher: &Self) -> bool {
        match self.class_rules(field).zip(higher.class_rules(field)) {
            Some((own, higher)) => own.is_hidden_by(higher),
            None => (self.value(field).zip(higher.value(field))).is_some_and(|(own, higher)| own != higher),
        }
    }

    /// The rules of classes, if that is the field and it is set.
    pub fn class_rules(&self, field: Field) -> Option<&ClassRules> {
        match self.value(field)? {
            FieldValue::Option(_, Value::Classes(rules)) => Some(rules),
            _ => None,
        }
    }

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn fields(&self) -> OptionSet {
        self.differing(&Self::default())
    }

    /// The fields with different values.
    pub(crate) fn differing(&self, other: &Self) -> OptionSet {
        let others = Field::all().skip(OPTIONS.len());
        let others = others.filter(|field| self.value(*field) != other.value(*field));
        others.fold(OptionSet::differing(&self.policy, &other.policy), |set, field| {
            set.union(OptionSet(1 << field.0))
        })
    }

    /// These settings, with some fields as `other` has them: set or not.
    pub(crate) fn with(&self, fields: OptionSet, other: &Self) -> Self {
        let source = |at: usize| match fields.contains(OPTIONS.len() + at) {
            true => other,
            false => self,
        };
        Self {
            policy: self.policy.with(fields, &other.policy),
            global: GlobalOptions {
                inactive_threshold_ms: source(0).global.inactive_threshold_ms,
                cleanup_interval_ms: source(1).global.cleanup_interval_ms,
                configured_inactive_threshold_ms: source(2).global.configured_inactive_threshold_ms,
            },
            base: source(3).base.clone(),
            bindings: source(4).bindings.clone(),
            priority: source(5).priority,
        }
    }

    pub(crate) fn only(&self, fields: OptionSet) -> Self {
        Self::default().with(fields, self)
    }

    pub(crate) fn without(&self, fields: OptionSet) -> Self {
        self.with(fields, &Self::default())
    }

    /// These settings, with the whole values that `over` sets.
    pub(crate) fn overlaid(&self, over: &Self) -> Self {
        self.with(over.fields(), over)
    }

    /// The options that differ in `after`.
    pub(crate) fn change_to(&self, after: &Self) -> PolicyChange {
        PolicyChange::of(&self.policy, &after.policy).with_global(&self.global, &after.global)
    }
}

impl From<Policy> for Settings {
    fn from(policy: Policy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }
}

impl From<(Policy, GlobalOptions)> for Settings {
    fn from((policy, global): (Policy, GlobalOptions)) -> Self {
        Self {
            global,
            ..policy.into()
        }
    }
}

impl From<Profile> for Settings {
    fn from(profile: Profile) -> Self {
        Self {
            base: profile.base,
            bindings: profile.bindings,
            priority: profile.priority,
            ..profile.policy.into()
        }
    }
}

impl From<Settings> for Profile {
    fn from(settings: Settings) -> Self {
        Self {
            base: settings.base,
            policy: settings.policy,
            bindings: settings.bindings,
            priority: settings.priority,
        }
    }
}
