//! What a row of the table of options says, and the code that follows from the rows.
//!
//! For the crates of Brama. It is not a stable API.

use super::{ClassRules, Expiry, ExpiryStrategy, Policy, Services, Window};
use crate::feature_level::FeatureLevel;
use crate::status::state::StateName;

pub use super::encoding::in_stored_order;
pub use super::table::OPTIONS;

/// An option of circuits.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// The name in `clear`, in configuration files and in the documentation.
    pub name: &'static str,
    /// The field of [`Policy`] and of the protocol.
    pub field: &'static str,
    /// What it does, in one line for the help of its flag.
    pub help: &'static str,
    /// The allowed values.
    pub kind: Kind,
    /// The feature level that added the option.
    pub level: FeatureLevel,
    /// The field in refusals.
    pub(crate) path: &'static str,
    pub(super) get: fn(&Policy) -> Option<Value<'_>>,
    pub(super) set: fn(&mut Policy, Value<'_>),
}

impl OptionSpec {
    /// The value that a policy sets.
    pub fn value<'a>(&self, policy: &'a Policy) -> Option<Value<'a>> {
        (self.get)(policy)
    }

    /// Sets the option, without a check of its range. A value of another type clears it.
    pub fn set(&self, policy: &mut Policy, value: Value<'_>) {
        (self.set)(policy, value);
    }
}

/// The values that an option allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// 1 to `max`.
    Count {
        max: u32,
    },
    /// At least 1, or the number that means off.
    CountOrOff {
        off: u32,
    },
    /// 1 ms to 30 days.
    Duration,
    /// 1 ms to 30 days, or 0 for off.
    DurationOrOff,
    /// More than 0, and at most 1.
    Rate,
    /// More than 0 and at most 1, or 0 for off.
    RateOrOff,
    /// 1.0 to `max`.
    Factor {
        max: u32,
    },
    Switch,
    Expiry,
    Strategy,
    Window,
    Classes,
    OpenOrClosed,
    Services,
}

macro_rules! values {
    ($($variant:ident($type:ty),)*) => {
        /// The value of any option.
        #[derive(Clone, Copy, Debug, PartialEq)]
        pub enum Value<'a> {
            $($variant(&'a $type),)*
        }

        $(impl<'a> From<&'a $type> for Value<'a> {
            fn from(value: &'a $type) -> Self {
                Self::$variant(value)
            }
        })*

        $(impl From<Value<'_>> for Option<$type> {
            fn from(value: Value<'_>) -> Self {
                match value {
                    Value::$variant(value) => Some(Clone::clone(value)),
                    _ => None,
                }
            }
        })*
    };
}

values! {
    Count(u32),
    Ms(u64),
    Fraction(f64),
    Switch(bool),
    Expiry(Expiry),
    Strategy(ExpiryStrategy),
    Window(Window),
    Classes(ClassRules),
    State(StateName),
    Services(Services),
}

/// The type of a field of `EffectivePolicy`. Without a built-in value, an option can stay unset.
macro_rules! effective_type {
    ($type:ty) => { Option<$type> };
    ($type:ty, $built_in:expr) => { $type };
}

/// Expands the table. Policies are built without `..`, so a field without a row does not compile.
macro_rules! options {
    ($(
        $(#[doc = $help:literal])+
        $variant:ident, $name:ident $(($argument:ty))?, $kind:expr, $level:ident,
        $field:ident: $type:ty $(= $built_in:expr)?;
    )*) => {
        named_enum! {
            /// The names of the options, for `clear` and for errors. The options of circuits come
            /// first, followed by those that only the cluster has.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
            #[non_exhaustive]
            pub enum PolicyOption {
                $(
                    #[doc = concat!("See [`field@Policy::", stringify!($field), "`].")]
                    $variant = stringify!($name),
                )*
                /// See [`super::GlobalOptions::inactive_threshold_ms`].
                InactiveThreshold = "inactive_threshold",
                /// See [`super::GlobalOptions::cleanup_interval_ms`].
                CleanupInterval = "cleanup_interval",
                /// See [`super::GlobalOptions::configured_inactive_threshold_ms`].
                ConfiguredInactiveThreshold = "configured_inactive_threshold",
            }
        }

        /// The effective value of every option. `initial_expiry_ms` and `max_expiry_ms` are `None`
        /// if they are not set and the expiry is `never`.
        #[derive(Clone, Debug, PartialEq)]
        pub struct EffectivePolicy {
            $(
                #[doc = concat!("See [`field@Policy::", stringify!($field), "`].")]
                pub $field: effective_type!($type $(, $built_in)?),
            )*
            /// The options that are set on the circuit itself, in the order of [`PolicyOption`].
            pub own: Vec<PolicyOption>,
            /// The profile of the circuit.
            pub profile: Option<Name>,
            /// Where the other options come from that are not built in. See
            /// [`EffectivePolicy::origin`].
            pub inherited: Vec<InheritedOptions>,
            /// The revision of the event that last changed the options of the circuit itself, or of
            /// the cluster. 0: they have not changed since it was registered or created, or since
            /// the cluster has [`FeatureLevel::FOURTH`]. For
            /// [`Configure::if_revision`](crate::command::Configure).
            pub revision: u64,
        }

        /// Calls a macro with the field of each option.
        #[doc(hidden)]
        #[macro_export]
        macro_rules! with_option_fields {
            ($then:ident) => { $then! { $($field)* } };
        }

        /// All options of circuits.
        pub const OPTIONS: &[OptionSpec] = &[$(OptionSpec {
            name: stringify!($name),
            field: stringify!($field),
            help: concat!($($help),+).trim_ascii(),
            kind: $kind,
            level: FeatureLevel::$level,
            path: concat!("policy.", stringify!($field)),
            get: |policy| policy.$field.as_ref().map(|value: &$type| Value::from(value)),
            set: |policy, value| policy.$field = value.into(),
        }),*];

        /// Times are rounded up to milliseconds. Values out of range are refused when the policy is
        /// used.
        impl Policy {
            $($(
                #[doc = concat!("Sets [`field@Policy::", stringify!($field), "`].")]
                #[must_use]
                pub fn $name(mut self, value: $argument) -> Self {
                    self.$field = Some(IntoValue::<$type>::into_value(value));
                    self
                }
            )?)*

            /// This policy, with these options as `other` has them: set or not.
            pub(crate) fn with(&self, options: OptionSet, other: &Self) -> Self {
                let source = |row| if options.contains(row) { other } else { self };
                Self { $($field: Clone::clone(&source(PolicyOption::$variant as usize).$field),)* }
            }
        }

        impl OptionSet {
            /// The options with different values.
            pub(crate) fn differing(a: &Policy, b: &Policy) -> Self {
                Self(0 $(| u64::from(a.$field != b.$field) << PolicyOption::$variant as usize)*)
            }
        }

        impl EffectivePolicy {
            /// A policy that sets every option to its value here.
            #[doc(hidden)]
            pub fn all_values(&self) -> Policy {
                Policy { $($field: Clone::clone(&self.$field).into(),)* }
            }

            /// The values of `policy`, and the built-in ones where it sets none.
            pub(super) fn or_built_in(policy: Policy) -> Self {
                Self {
                    $($field: policy.$field $(.unwrap_or($built_in))?,)*
                    own: Vec::new(),
                    profile: None,
                    inherited: Vec::new(),
                    revision: 0,
                }
            }
        }
    };
}

pub(super) use {effective_type, options};
