//! The commands of the state machine.
//!
//! They are written to the Raft log. [`crate::feature_level`] says how to change them.

pub mod bulk;
pub mod eviction;
pub mod query;
pub mod reply;
mod sampled;
mod stored_configure;
mod streams;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use crate::types::caller::{Caller, ClientName};
pub use crate::types::ids::{CircuitId, ClusterId, PermitId};

use self::bulk::{Bulk, BulkAction};
use self::eviction::EvictionCandidates;
use self::stored_configure::StoredConfigure;
use crate::access::{Credential, Rights};
use crate::controller::decision::Decision;
use crate::feature_level::FeatureLevel;
use crate::layers::deployment::{Claim, Process};
use crate::layers::entries::Apply;
use crate::layers::profile::Profile;
use crate::limits::{Limits, NewLimits};
use crate::policy::{Expiry, GlobalOptions, Policy, PolicyOption};
use crate::report::{ReportDetails, Summary};
use crate::status::mode::Mode;
use crate::types::ids::{CircuitName, Name};
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;
use crate::webhook::WebhookCommand;

/// The content of a log entry: commands that waited at the same time, and the cluster time at which
/// they are applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// Set by the leader. Never earlier than that of a previous entry.
    pub time: ClusterTime,
    /// Drawn by the leader for each entry, for `expiry_jitter`.
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    pub random: u64,
    /// In order of arrival. An entry without commands only advances the cluster time.
    pub commands: Vec<Command>,
}

/// A command, with every name and id that is needed to apply it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first command of a cluster. Later ones have no effect.
    Bootstrap(Box<Bootstrap>),
    /// See `Circuits.Register`.
    Register(Box<Register>),
    /// See `Circuits.Unregister`.
    Unregister {
        /// The circuit.
        name: CircuitName,
        /// Stored in the event.
        reason: Option<Arc<str>>,
        /// Who sent the request.
        #[serde(with = "crate::feature_level::since_3_or_left_out")]
        caller: Caller,
    },
    /// See `Circuits.Configure`.
    Configure(Box<Configure>),
    /// See `Circuits.Report`. `Success` and `Failure` are reports of one outcome.
    Report(ReportBatch),
    /// See `Circuits.Acquire`.
    Acquire {
        /// The circuit.
        name: CircuitName,
        /// Chosen by the caller, so that a retry gets the same permit.
        permit: PermitId,
        /// The session of the deciding client that asks, if the node knows it.
        #[serde(with = "crate::feature_level::since_8_or_left_out")]
        session: Option<u128>,
    },
    /// See `Circuits.OpenCircuit`.
    Open {
        /// The circuit.
        name: CircuitName,
        /// Valid for this open period only. `None`: the expiry of the policy.
        expiry: Option<Expiry>,
        /// Stored in the event and in the status of the circuit.
        reason: Option<Arc<str>>,
        /// Who sent the request.
        #[serde(with = "crate::feature_level::since_3_or_left_out")]
        caller: Caller,
    },
    /// See `Circuits.CloseCircuit`.
    Close {
        /// The circuit.
        name: CircuitName,
        /// Stored in the event and in the status of the circuit.
        reason: Option<Arc<str>>,
        /// Who sent the request.
        #[serde(with = "crate::feature_level::since_3_or_left_out")]
        caller: Caller,
    },
    /// See `Circuits.ResetCircuit`.
    Reset {
        /// The circuit.
        name: CircuitName,
        /// Stored in the event and in the status of the circuit.
        reason: Option<Arc<str>>,
        /// Who sent the request.
        #[serde(with = "crate::feature_level::since_3_or_left_out")]
        caller: Caller,
    },
    /// Timers that the leader found due. Timers that are no longer due have no effect, and neither
    /// has a command of another term.
    Fire {
        /// The term in which the leader proposed the command.
        term: u64,
        /// At most [`MAX_FIRE`](crate::limits::MAX_FIRE) timers.
        due: Vec<Due>,
    },
    /// See `Cluster.Upgrade`. Raises the feature level of the cluster, unless it is higher already.
    /// Proposed only after every member has confirmed that it can read the new level.
    RaiseFeatureLevel {
        /// The new level.
        level: FeatureLevel,
    },
    /// Sets the mode of a circuit.
    SetMode(Box<SetMode>),
    /// Changes all circuits that a selector matches.
    Bulk(Box<Bulk>),
    /// Creates or replaces a profile.
    PutProfile(Box<PutProfile>),
    /// Removes a profile. Succeeds also if it does not exist.
    RemoveProfile(Box<RemoveProfile>),
    /// Creates a token.
    CreateToken(Box<CreateToken>),
    /// Revokes a token. Succeeds also if it does not exist.
    RevokeToken(Box<RevokeToken>),
    /// Records what an administrator does outside of the replicated state.
    RecordAction(Box<RecordAction>),
    /// Changes a webhook, or records a step of a delivery.
    Webhook(Box<WebhookCommand>),
    /// Changes limits of the cluster.
    SetLimits(Box<SetLimits>),
    /// Registers a circuit whose policy follows the deployment, or replaces the layer of its code.
    Declare(Box<Declare>),
    /// Stores the entries of files: all or none.
    Apply(Box<Apply>),
    /// Decisions of the leader's controller. A command of another term has no effect.
    Decide {
        /// The term in which the leader proposed the command.
        term: u64,
        /// At most [`MAX_FIRE`](crate::limits::MAX_FIRE) decisions, applied in order.
        decisions: Vec<Decision>,
    },
    /// The cluster takes writes again after a [stall](crate::types::stalls). It begins its entry.
    Resume {
        /// The time of the last entry before the stall.
        since: ClusterTime,
    },
    /// The leader names the circuits that a full table gives up. It replaces the last list of
    /// candidates.
    SetEvictionCandidates(Box<EvictionCandidates>),
}

impl Command {
    /// The lowest feature level at which the command can be written to the log.
    pub fn needs(&self) -> FeatureLevel {
        let own = match self {
            Self::Bootstrap(first) => first.feature_level.max(first.needs()),
            Self::Decide { decisions, .. } => {
                let levels = decisions.iter().map(|decision| decision.action.needs());
                levels.fold(FeatureLevel::NINTH, FeatureLevel::max)
            }
            Self::Resume { .. } => FeatureLevel::TWELFTH,
            Self::SetEvictionCandidates(_) => FeatureLevel::FOURTEENTH,
            Self::Bulk(bulk) if bulk.selector.has_condition_or_idle_time() => bulk.selector.needs(),
            Self::Configure(configure) if configure.manual_only => FeatureLevel::NINTH,
            Self::Bulk(bulk) if bulk.manual_only => FeatureLevel::NINTH,
            Self::Declare(declare) if declare.process.claim != Claim::Explicit => FeatureLevel::FOURTEENTH,
            Self::SetLimits(_) | Self::Declare(_) | Self::Apply(_) => FeatureLevel::EIGHTH,
            Self::Configure(configure) if configure.release => FeatureLevel::EIGHTH,
            Self::CreateToken(create) if create.rights.first_limit().is_some() => FeatureLevel::EIGHTH,
            Self::Bulk(bulk) if matches!(bulk.action, BulkAction::Unregister { .. }) => FeatureLevel::EIGHTH,
            Self::CreateToken(_) | Self::RevokeToken(_) | Self::RecordAction(_) => FeatureLevel::FIFTH,
            Self::Webhook(webhook) => webhook.action.needs(),
            Self::RaiseFeatureLevel { level } => *level,
            Self::Configure(configure) if configure.if_revision.is_some() => {
                FeatureLevel::FOURTH.max(configure.global.needs())
            }
            Self::Configure(configure) => configure.global.needs(),
            Self::SetMode(_) | Self::Bulk(_) | Self::PutProfile(_) | Self::RemoveProfile(_) => {
                FeatureLevel::FOURTH
            }
            Self::Report(batch) if batch.items.iter().any(|item| item.summary.slow > 0) => {
                FeatureLevel::THIRD
            }
            Self::Fire { due, .. } => {
                let levels = due.iter().map(Due::needs);
                levels.max().unwrap_or(FeatureLevel::FIRST)
            }
            Self::Register(_)
            | Self::Unregister { .. }
            | Self::Report(_)
            | Self::Acquire { .. }
            | Self::Open { .. }
            | Self::Close { .. }
            | Self::Reset { .. } => FeatureLevel::FIRST,
        };
        let own = self.policies().map(Policy::needs).fold(own, FeatureLevel::max);
        own.max(self.needs_to_clear())
    }

    /// Older nodes cannot decode the name of a newer option. Below level 3, those are left out.
    pub(crate) fn needs_to_clear(&self) -> FeatureLevel {
        let levels = self
            .cleared_options()
            .iter()
            .filter_map(|option| Some(option.spec()?.level));
        levels
            .filter(|level| *level > FeatureLevel::THIRD)
            .max()
            .unwrap_or(FeatureLevel::FIRST)
    }

    fn cleared_options(&self) -> &[PolicyOption] {
        match self {
            Self::Configure(configure) => &configure.clear,
            Self::Bulk(bulk) => match &bulk.action {
                BulkAction::Configure { clear, .. } => clear,
                _ => &[],
            },
            _ => &[],
        }
    }

    /// The options that the command sets.
    pub(crate) fn policies(&self) -> impl Iterator<Item = &Policy> {
        let entries = match self {
            Self::Apply(apply) => apply.entries.as_slice(),
            _ => &[],
        };
        let own = match self {
            Self::Declare(declare) => Some(&declare.register.policy),
            Self::Bootstrap(first) => Some(&first.defaults),
            Self::Register(register) => Some(&register.policy),
            Self::Configure(configure) => Some(&configure.set),
            Self::PutProfile(put) => Some(&put.profile.policy),
            Self::Bulk(bulk) => match &bulk.action {
                BulkAction::Configure { set, .. } => Some(&**set),
                _ => None,
            },
            _ => None,
        };
        own.into_iter()
            .chain(entries.iter().map(|entry| &entry.settings.policy))
    }

    /// Who sent the request. `None`: events do not say it.
    pub fn caller_mut(&mut self) -> Option<&mut Caller> {
        match self {
            Self::Unregister { caller, .. }
            | Self::Open { caller, .. }
            | Self::Close { caller, .. }
            | Self::Reset { caller, .. } => Some(caller),
            Self::Register(register) => Some(&mut register.caller),
            Self::Configure(configure) => Some(&mut configure.caller),
            Self::SetMode(set_mode) => Some(&mut set_mode.caller),
            Self::Bulk(bulk) => Some(&mut bulk.caller),
            Self::PutProfile(put) => Some(&mut put.caller),
            Self::RemoveProfile(remove) => Some(&mut remove.caller),
            Self::CreateToken(create) => Some(&mut create.caller),
            Self::RevokeToken(revoke) => Some(&mut revoke.caller),
            Self::RecordAction(record) => Some(&mut record.caller),
            Self::Webhook(webhook) => Some(&mut webhook.caller),
            Self::SetLimits(set) => Some(&mut set.caller),
            Self::Declare(declare) => Some(&mut declare.register.caller),
            Self::Apply(apply) => Some(&mut apply.caller),
            Self::Bootstrap(_)
            | Self::Report(_)
            | Self::Acquire { .. }
            | Self::Fire { .. }
            | Self::Decide { .. }
            | Self::Resume { .. }
            | Self::SetEvictionCandidates(_)
            | Self::RaiseFeatureLevel { .. } => None,
        }
    }
}

impl Batch {
    /// The lowest feature level at which the batch can be written to the log.
    pub fn needs(&self) -> FeatureLevel {
        let levels = self.commands.iter().map(Command::needs);
        levels.max().unwrap_or(FeatureLevel::FIRST)
    }
}

/// The initial configuration of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Random.
    pub cluster_id: ClusterId,
    /// From the section `[defaults]` in the configuration file of the bootstrapping node.
    pub defaults: Policy,
    /// From the same file.
    pub global_defaults: GlobalOptions,
    /// From the same file. In the state, [`Command::SetLimits`] changes them.
    pub limits: Limits,
    /// The highest feature level that all initial members can read.
    #[serde(with = "crate::feature_level::since_2")]
    pub feature_level: FeatureLevel,
    /// The SHA-256 hash of the first token, from the configuration of the same node. The token has
    /// all rights.
    #[serde(with = "crate::feature_level::since_5")]
    pub first_token: Option<[u8; 32]>,
}

impl Bootstrap {
    /// The lowest feature level with which a cluster can have this configuration.
    pub(crate) fn needs(&self) -> FeatureLevel {
        let for_token = self
            .first_token
            .map_or(FeatureLevel::FIRST, |_| FeatureLevel::FIFTH);
        for_token
            .max(self.defaults.needs())
            .max(self.global_defaults.needs())
    }
}

/// See [`Command::Register`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Register {
    /// The name of the circuit.
    pub name: CircuitName,
    /// The policy overrides of the circuit.
    pub policy: Policy,
    /// Shown in the status of the circuit and in its events.
    pub metadata: Metadata,
    /// What to do if the name is registered already.
    pub if_exists: IfExists,
    /// Whether the client knows the options of feature level 3 and later. If not,
    /// [`IfExists::Update`] leaves them as they are.
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    pub knows_added_options: bool,
    /// Who sent the request.
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    pub caller: Caller,
    /// Whether the caller lacks the role `operate`. Then [`IfExists::Update`] keeps the options
    /// that `Configure` has set, and does not shorten a manual opening.
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    pub is_restricted: bool,
    /// Decides whether the cleanup keeps the options and the metadata.
    #[serde(with = "crate::feature_level::since_12_or_left_out")]
    pub registrant: Registrant,
}

/// Who registers a circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Registrant {
    /// `Fleet.Sync`, or a caller without the role `operate`. From feature level 14 on, also a
    /// client that follows its deployment.
    #[default]
    Program,
    /// A caller of `Circuits.Register` with that role.
    Operator,
    /// The cluster, for a manual command on a circuit that the cleanup has removed.
    Cluster,
}

/// What `Register` does if the name is registered already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfExists {
    /// Refuse the command. The error contains the existing circuit.
    Refuse,
    /// Keep the existing circuit.
    Keep,
    /// Replace the policy and the metadata of the existing circuit. Keep its state.
    Update,
}

impl Register {
    /// Registers a circuit without options, and is rejected if the circuit exists.
    pub fn new(name: CircuitName) -> Self {
        Self {
            name,
            policy: Policy::default(),
            metadata: Metadata::default(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
            registrant: Registrant::Program,
        }
    }

    /// Brings a removed circuit back for a manual command. The next program sets its options.
    pub fn placeholder(name: CircuitName) -> Self {
        Self {
            if_exists: IfExists::Keep,
            registrant: Registrant::Cluster,
            ..Self::new(name)
        }
    }
}

/// See [`Command::Configure`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(into = "StoredConfigure", try_from = "StoredConfigure")]
pub struct Configure {
    /// The circuit. `None`: the runtime global policy and options.
    pub name: Option<CircuitName>,
    /// Options to set. The others keep their values.
    pub set: Policy,
    /// Options to inherit again.
    pub clear: Vec<PolicyOption>,
    /// Only allowed without a name.
    pub global: GlobalOptions,
    /// Who sent the request.
    pub caller: Caller,
    /// Refuse the command unless [`EffectivePolicy::revision`](crate::policy::EffectivePolicy) is
    /// this one.
    pub if_revision: Option<u64>,
    /// Forget the service whose deployments the policy follows. Only allowed with a name. This is
    /// the flag `--release`, which means "let go", and has nothing to do with a version.
    pub release: bool,
    /// Clearing removes only values that were set by hand, and never one of the code.
    pub manual_only: bool,
    /// Stored in the event.
    pub reason: Option<Arc<str>>,
}

/// See [`Command::SetMode`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SetMode {
    /// The circuit.
    pub name: CircuitName,
    /// The new mode.
    pub mode: Mode,
    /// How long the mode lasts, in milliseconds: 1 ms to 365 days. `None`: until another command.
    pub duration_ms: Option<u64>,
    /// Stored in the event, and as long as the circuit has the mode.
    pub reason: Option<Arc<str>>,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::PutProfile`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PutProfile {
    /// The name of the profile: 1 to 255 bytes without control characters.
    pub name: Name,
    /// The whole profile.
    pub profile: Profile,
    /// Refuse the command unless the profile has this revision. 0: unless it does not exist.
    pub if_revision: Option<u64>,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::RemoveProfile`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemoveProfile {
    /// The name of the profile. It must not be the base of others.
    pub name: Name,
    /// Refuse the command unless the profile has this revision.
    pub if_revision: Option<u64>,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::CreateToken`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CreateToken {
    /// No other token has it. 1 to 64 letters, digits, dots, dashes and underscores.
    pub name: Name,
    /// How its owner signs in.
    pub credential: Credential,
    /// What its owner may do.
    pub rights: Rights,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::RevokeToken`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RevokeToken {
    /// The name of the token.
    pub name: Name,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::RecordAction`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordAction {
    /// What the administrator does, for people. The event has it as its reason.
    pub action: Arc<str>,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::SetLimits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SetLimits {
    /// Each is at least 1. A limit below what is in use removes no circuit and no session.
    pub limits: NewLimits,
    /// Who sent the request.
    pub caller: Caller,
}

/// See [`Command::Report`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReportBatch {
    /// Makes retries safe. `None`: a retry counts the outcomes again.
    pub session: Option<SessionStamp>,
    /// 1 to [`MAX_REPORT_ITEMS`](crate::limits::MAX_REPORT_ITEMS) items, applied in order.
    pub items: Vec<ReportItem>,
    /// Whether the session is that of a deciding client, which obeys views. Only such a client can
    /// be suspended.
    #[serde(with = "crate::feature_level::since_8_or_left_out")]
    pub is_deciding: bool,
    /// Who sends it, for the event of a suspension. The session keeps it, so only batches with
    /// failures need it.
    #[serde(with = "crate::feature_level::since_9_or_left_out")]
    pub client: Option<Arc<ClientName>>,
}

/// Identifies a batch, so that it is applied exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionStamp {
    /// 128 random bits, chosen by the client.
    pub id: u128,
    /// Starts at 1, and increases with every batch.
    pub sequence: u64,
}

/// Outcomes of calls through one circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReportItem {
    /// The circuit.
    pub name: CircuitName,
    /// The generation in which the calls were admitted. `None`: the current one.
    pub generation: Option<u64>,
    /// The permit of the call. Only for a single outcome.
    pub permit: Option<PermitId>,
    /// The outcomes of the calls.
    pub summary: Summary,
    /// Why the last failed call failed.
    pub reason: Option<Arc<str>>,
    /// Added to the circuit's metadata in the events of this item.
    pub metadata: Metadata,
    /// Classes of failures, and figures for rates. Most items have none.
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    pub details: Option<Box<ReportDetails>>,
}

impl ReportItem {
    /// Outcomes of the current generation, without a permit, a reason or details.
    pub fn new(name: CircuitName, summary: Summary) -> Self {
        Self {
            name,
            generation: None,
            permit: None,
            summary,
            reason: None,
            metadata: Metadata::default(),
            details: None,
        }
    }

    /// Whether it has a failed or a slow call.
    pub fn has_failures(&self) -> bool {
        let results = self.details.as_ref().and_then(|details| details.results.as_ref());
        self.summary.failures > 0
            || self.summary.slow > 0
            || results.is_some_and(|ended| ended.summary.failures > 0)
    }
}

/// A due timer. It has an effect only if it is still due at the time of the log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Due {
    /// The open period of a circuit has ended. From [`FeatureLevel::SEVENTH`] on, also the wait of
    /// a closed circuit for reporters, and from [`FeatureLevel::EIGHTH`] on its grace period and
    /// its wait for the outcomes of other clients.
    Expiry {
        /// The circuit.
        circuit: CircuitId,
        /// The generation of the circuit.
        generation: u64,
    },
    /// A probe was not reported in time.
    Probe {
        /// The circuit.
        circuit: CircuitId,
        /// The generation of the half-open circuit.
        generation: u64,
        /// The permit of the probe.
        permit: PermitId,
    },
    /// Sessions may have ended because they were idle.
    Sessions,
    /// Circuits may have been idle for longer than `inactive_threshold`.
    Cleanup,
    /// The cluster's policy was changed, and open circuits may still have the old expiry. From
    /// [`FeatureLevel::SECOND`] on.
    Openings,
    /// A circuit was half-open for longer than `half_open_timeout`. From [`FeatureLevel::THIRD`]
    /// on.
    HalfOpen {
        /// The circuit.
        circuit: CircuitId,
        /// The generation of the half-open circuit.
        generation: u64,
    },
    /// The mode of a circuit has ended. From [`FeatureLevel::FOURTH`] on.
    ModeEnd {
        /// The circuit.
        circuit: CircuitId,
    },
    /// A bulk command has circuits left to examine. From [`FeatureLevel::FOURTH`] on.
    Bulk,
    /// The ramp of a circuit has ended. From [`FeatureLevel::ELEVENTH`] on.
    RampEnd {
        /// The circuit.
        circuit: CircuitId,
    },
}

impl Due {
    fn needs(&self) -> FeatureLevel {
        match self {
            Self::Openings => FeatureLevel::SECOND,
            Self::HalfOpen { .. } => FeatureLevel::THIRD,
            Self::ModeEnd { .. } | Self::Bulk => FeatureLevel::FOURTH,
            Self::RampEnd { .. } => FeatureLevel::ELEVENTH,
            Self::Expiry { .. } | Self::Probe { .. } | Self::Sessions | Self::Cleanup => FeatureLevel::FIRST,
        }
    }
}

/// See [`Command::Declare`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Declare {
    /// Registers a missing circuit. For an existing one, only its policy and its caller matter.
    pub register: Register,
    /// Who declares the policy.
    pub process: Process,
}
