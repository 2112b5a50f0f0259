//! Parameters and results of requests about circuits.

use brama_core::circuit::StateName;
use brama_core::command::IfExists;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::Kept;
use brama_core::policy::{EffectivePolicy, GlobalOptions, Policy, PolicyOption};
use brama_core::selector::Selector;
use brama_core::{CircuitName, Metadata};
use brama_proto::v1;

use crate::types::origins::OptionOrigin;

/// How to register a circuit; see [`Circuit::register_with`](crate::Circuit::register_with).
#[derive(Clone, Debug)]
pub struct Register {
    /// The options to set on the circuit itself. It inherits the others.
    pub policy: Policy,
    /// At most 32 entries. Keys have 1 to 64 bytes, values at most 1 KiB.
    pub metadata: Metadata,
    /// What to do if the circuit exists. Default: refuse.
    pub if_exists: IfExists,
}

impl From<Policy> for Register {
    /// Registers with this policy, and keeps an existing circuit as it is.
    fn from(policy: Policy) -> Self {
        Self {
            policy,
            if_exists: IfExists::Keep,
            ..Self::default()
        }
    }
}

impl Default for Register {
    fn default() -> Self {
        Self {
            policy: Policy::default(),
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
        }
    }
}

/// The result of a registration.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Registered {
    /// The circuit after the registration.
    pub circuit: CircuitStatus,
    /// Whether this registration created the circuit.
    pub created: bool,
    /// Other circuits whose names look the same: they differ only by Unicode normalisation,
    /// invisible characters or kinds of blanks. Each counts its own calls, so most likely one name
    /// is a mistake.
    pub look_alikes: Vec<CircuitName>,
    /// What an update has not changed: an operator has set it, and the token of this client lacks
    /// the role `operate`.
    pub kept: Option<Kept>,
}

/// Changes to a policy. Options in neither field stay as they are.
#[derive(Clone, Debug, Default)]
pub struct Configure {
    /// Options to set.
    pub set: Policy,
    /// Options to inherit again.
    pub clear: Vec<PolicyOption>,
}

/// The policy of a circuit, or the cluster's defaults.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The options that are set at this level.
    pub own: Policy,
    /// The policy in effect, with inherited options.
    pub policy: EffectivePolicy,
    /// The global options in effect. Empty for a circuit.
    pub global: GlobalOptions,
    /// For each option with a value: where it comes from, and what it hides.
    pub origins: Vec<OptionOrigin>,
    /// The service whose deployments the policy of the circuit follows.
    pub service: Option<String>,
    /// The owner of the file that has an entry for the circuit, or for the defaults.
    pub owner: Option<String>,
}

/// How fresh a response must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// The default of the method: local for `available`, linearizable for all others.
    #[default]
    Default,
    /// Includes everything that was acknowledged before the call.
    Linearizable,
    /// What the node knows now. It may be behind.
    Local,
    /// What the node knows once it has applied this revision.
    AtLeast(u64),
}

/// Which circuits to list.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// Only circuits of this scope. `None`: all circuits, with and without a scope.
    pub scope: Option<String>,
    /// Only circuits in these states. Empty: all states.
    pub states: Vec<StateName>,
    /// Only identifiers with this prefix.
    pub identifier_prefix: String,
    /// Only circuits that match.
    pub selector: Selector,
    /// The most circuits on a page, 1 to 1000. 0: 100.
    pub page_size: u32,
    /// [`Page::next`] of the previous page. `None`: the first page.
    pub page: Option<String>,
    /// Default: linearizable.
    pub consistency: Consistency,
}

/// A page of a list, sorted by scope and identifier. Circuits without a scope come first.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Page {
    /// The circuits.
    pub circuits: Vec<CircuitStatus>,
    /// The value for the next [`List::page`]. `None`: this is the last page.
    pub next: Option<String>,
}

impl Consistency {
    pub(crate) fn to_proto(self) -> Option<v1::Consistency> {
        use v1::consistency::Level;
        let level = match self {
            Self::Default => return None,
            Self::Linearizable => Level::Linearizable(true),
            Self::Local => Level::Local(true),
            Self::AtLeast(revision) => Level::AtLeast(revision),
        };
        Some(v1::Consistency { level: Some(level) })
    }
}
