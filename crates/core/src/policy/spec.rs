//! What a row of the table of options says, and the code that follows from the rows.
//!
//! For the crates of Brama. It is not a stable API.

use super::{ClassRules, Expiry, ExpiryStrategy, Policy, Services, Window};
use crate::feature_level::FeatureLevel;
use crate::status::state::StateName;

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

/// Expands the table. Policies are built without `..`, so a field without a row does not compile.
macro_rules! options {
    (
        PolicyOption { $(
            $(#[doc = $first_help:literal])+
            $first:ident, $first_name:ident $(($first_argument:ty))?, $first_kind:expr,
            $first_field:ident: $first_type:ty $(= $first_built_in:expr)?;
        )* }
        AddedOption { $(
            $(#[doc = $help:literal])+
            $added:ident, $name:ident $(($argument:ty))?, $kind:expr, $level:ident,
            $field:ident: $type:ty = $built_in:expr;
        )* }
    ) => {
        named_enum! {
            /// The names of the options, for `clear` and for errors.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
            pub enum PolicyOption {
                $(
                    #[doc = concat!("See [`field@Policy::", stringify!($first_field), "`].")]
                    $first = stringify!($first_name),
                )*
                /// See [`super::GlobalOptions::inactive_threshold_ms`].
                InactiveThreshold = "inactive_threshold",
                /// See [`super::GlobalOptions::cleanup_interval_ms`].
                CleanupInterval = "cleanup_interval",
            }
        }

        named_enum! {
            /// The names of options that were added after the first release. Programs match on all
            /// [`PolicyOption`]s, so new options are listed here. All of them exist for circuits.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
            #[non_exhaustive]
            pub enum AddedOption {
                $(
                    #[doc = concat!("See [`field@Policy::", stringify!($field), "`].")]
                    $added = stringify!($name),
                )*
            }
        }

        /// Encodings for [`EffectivePolicy`]. Below its level, an option is left out and reads as
        /// its built-in value: it cannot be set then.
        pub(super) mod stored {
            $(pub(crate) mod $field {
                use super::super::*;

                pub(crate) fn serialize<S: Serializer>(value: &$type, to: S) -> Result<S::Ok, S::Error> {
                    serialize_since(FeatureLevel::$level, value, to)
                }

                pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<$type, D::Error> {
                    deserialize_since(FeatureLevel::$level, from, || $built_in)
                }
            })*
        }

        options! {
            @all
            $(PolicyOption::$first as usize, concat!($($first_help),+),
                $first_name $(($first_argument))?, $first_kind, FIRST,
                $first_field: $first_type $(= $first_built_in)?;)*
            $(AddedOption::$added.row(), concat!($($help),+),
                $name $(($argument))?, $kind, $level, $field: $type = $built_in;)*
        }
    };
    (@all $(
        $row:expr, $help:expr, $name:ident $(($argument:ty))?, $kind:expr, $level:ident,
        $field:ident: $type:ty $(= $built_in:expr)?;
    )*) => {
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
            help: $help.trim_ascii(),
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
                Self { $($field: Clone::clone(&source($row).$field),)* }
            }
        }

        impl OptionSet {
            /// The options with different values.
            pub(crate) fn differing(a: &Policy, b: &Policy) -> Self {
                Self(0 $(| u64::from(a.$field != b.$field) << $row)*)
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
                    own_added: Vec::new(),
                    profile: None,
                    inherited: Vec::new(),
                    revision: 0,
                }
            }
        }
    };
}

pub(super) use options;
