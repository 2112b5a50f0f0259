//! The history of a run: every operation of the clients with its start, end and result.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use brama_proto::v1;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::circuits::CircuitIndex;
use crate::controls::{BulkChange, Mode, Profile, Selection};
use crate::rpc::Failure;
use crate::rules::{OptionName, Options, Rules};
use crate::time::{Clock, Micros};

mod answers;

pub use answers::{ItemAnswer, OptionSet, ShownCircuit, ShownMode, ShownProfile, Totals};

/// The error classes that the workload reports.
pub const CLASSES: [&str; 3] = ["404", "503", "timeout"];

/// One operation of one client.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Op {
    /// Position in the history.
    pub id: usize,
    /// The client. Each client runs one operation at a time.
    pub client: u32,
    /// Taken before the first byte of the first attempt was sent.
    pub started: Micros,
    /// Taken after the answer was read.
    pub ended: Micros,
    /// The newest revision that any client had seen acknowledged when this operation began. A
    /// linearizable read must contain it.
    pub floor: u64,
    /// Attempts made.
    pub attempts: u32,
    /// How many of the attempts have an unknown result, including the last one.
    pub doubtful: u32,
    /// The request.
    pub action: Action,
    /// The result.
    pub outcome: OpResult,
    /// The results of sending the same batch again with the same sequence number: at the same time
    /// through another node, or later.
    pub again: Vec<OpResult>,
}

/// The request of an operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// `Register`.
    Register {
        /// The circuit.
        circuit: CircuitIndex,
        /// A label in the metadata, so that events name the operation; empty if it has none.
        label: String,
        /// The circuit's own options.
        policy: Options,
        /// Whether an existing circuit gets this policy and this label (`update`), or stays
        /// unchanged (`keep`).
        update: bool,
    },
    /// `Unregister`.
    Unregister {
        /// The circuit.
        circuit: CircuitIndex,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `Configure`.
    Configure {
        /// The circuit; `None` for the global options.
        circuit: Option<CircuitIndex>,
        /// Options to set.
        set: Options,
        /// Options to inherit again.
        clear: Vec<OptionName>,
    },
    /// `Report` with a session. The metadata of each item contains `batch`, so that events name it.
    Report {
        /// `client-session-sequence`.
        batch: String,
        /// `client-session`.
        session: String,
        /// The reported items.
        items: Vec<Item>,
    },
    /// `Success` or `Failure`, without a session and sent only once.
    Single {
        /// Unique among all batches.
        batch: String,
        /// The reported item.
        item: Item,
    },
    /// `Acquire`.
    Acquire {
        /// The circuit.
        circuit: CircuitIndex,
        /// The id that the client chose, in hexadecimal.
        permit: String,
    },
    /// `OpenCircuit`.
    Open {
        /// The circuit.
        circuit: CircuitIndex,
        /// How long this opening lasts; `None` if the policy decides.
        expiry_ms: Option<u64>,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `CloseCircuit`.
    Close {
        /// The circuit.
        circuit: CircuitIndex,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `ResetCircuit`.
    Reset {
        /// The circuit.
        circuit: CircuitIndex,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `SetMode`.
    SetMode {
        /// The circuit.
        circuit: CircuitIndex,
        /// The new mode.
        mode: Mode,
        /// How long the mode lasts; `None` until another command.
        duration_ms: Option<u64>,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `Bulk`. It can be sent several times, always with the same `command_id`.
    Bulk {
        /// The circuits to change.
        selection: Selection,
        /// What to do with them.
        change: BulkChange,
        /// Unique, so that events name the operation.
        reason: String,
    },
    /// `PutProfile`. Several attempts can take effect, unless it names a revision.
    PutProfile {
        /// The name of the profile.
        name: String,
        /// The whole profile.
        profile: Profile,
        /// The revision that the profile must have.
        if_revision: Option<u64>,
        /// Unique, so that events name the operation.
        actor: String,
    },
    /// `RemoveProfile`.
    RemoveProfile {
        /// The name of the profile.
        name: String,
        /// Unique, so that events name the operation.
        actor: String,
    },
    /// `ListProfiles`, linearizable.
    Profiles,
    /// `Status`.
    Status {
        /// The circuit.
        circuit: CircuitIndex,
        /// The requested consistency.
        level: Level,
    },
    /// `Available`.
    Available {
        /// The circuit.
        circuit: CircuitIndex,
        /// The requested consistency.
        level: Level,
    },
    /// `List`, of all circuits.
    List {
        /// The requested consistency.
        level: Level,
    },
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Contains everything that was acknowledged before.
    Linearizable,
    /// The local state of the node.
    Local,
    /// Contains at least this revision.
    AtLeast(u64),
}

/// One item of a batch. Its metadata also contains its position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The circuit.
    pub circuit: CircuitIndex,
    /// `S` for each success, `F` for each failure and `L` for each slow call, in order.
    pub outcomes: String,
    /// The generation in the request.
    pub generation: Option<u64>,
    /// The permit in the request, in hexadecimal.
    pub permit: Option<String>,
    /// What the item says beyond its outcomes.
    #[serde(default)]
    pub details: Details,
}

/// What an item says beyond its outcomes. By default nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Details {
    /// The failures of each of the [`CLASSES`]. The others have no class.
    pub classes: [u32; CLASSES.len()],
    /// The calls for the rates, if they are not the outcomes of the item.
    pub sample: Option<Sample>,
    /// The time after which to try again, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// The sampled calls, which count for runs of failures: so many successes, and then so many
    /// failures. `None`: all calls. Stored histories have this name for them.
    #[serde(default)]
    pub picked: Option<(u8, u8)>,
    /// Whether it was sent with `Fleet.Sync`. The revision in the answer is then an upper bound.
    #[serde(default)]
    pub by_sync: bool,
}

impl Details {
    /// The failures by class, as in a protocol message.
    pub fn wire_classes(&self) -> BTreeMap<String, u64> {
        let all = CLASSES.into_iter().zip(self.classes);
        all.filter(|(_, failures)| *failures > 0)
            .map(|(class, failures)| (class.to_owned(), u64::from(failures)))
            .collect()
    }
}

/// The calls of a period, for rates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sample {
    /// All calls.
    pub calls: u32,
    /// The calls that failed.
    pub failures: u32,
    /// The slow calls.
    pub slow: u32,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(
    clippy::large_enum_variant,
    reason = "most operations have an answer, so boxes save nothing"
)]
pub enum OpResult {
    /// Answered: the operation was applied.
    Ok(Answer),
    /// Certainly not applied, with the reason.
    Refused(String),
    /// Applied once, now or later, or never. Operations that had not ended when the run ended have
    /// this result, too.
    Unknown(String),
}

/// The reason of a refusal that is also an answer: the circuit was not registered at that time.
pub const NOT_FOUND: &str = "CIRCUIT_NOT_FOUND";

/// The parts of an answer that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The answer to `Register`.
    Registered {
        /// Whether the circuit was created.
        created: bool,
        /// The revision of the circuit's last event.
        revision: u64,
        /// The circuit after the registration.
        circuit: ShownCircuit,
    },
    /// The answer to `Unregister`.
    Unregistered {
        /// Whether the circuit was registered.
        existed: bool,
        /// The newest revision after the operation was applied.
        at: u64,
    },
    /// The answer to `Configure`.
    Configured {
        /// Whether any value changed.
        changed: bool,
        /// The effective policy after the operation.
        rules: Rules,
        /// The newest revision after the operation was applied.
        at: u64,
    },
    /// The answer to `Report`, `Success` and `Failure`.
    Reported {
        /// The newest revision after the report was applied.
        revision: u64,
        /// One answer for each item.
        items: Vec<ItemAnswer>,
    },
    /// The answer to `Acquire`.
    Admission {
        /// Whether the call is allowed.
        admitted: bool,
        /// As in `brama.v1.State`.
        state: i32,
        /// The generation of the circuit.
        generation: u64,
        /// The granted permit, in hexadecimal.
        permit: Option<String>,
    },
    /// The answer to a manual operation.
    Changed {
        /// The revision of the circuit's last event, which belongs to this operation.
        revision: u64,
        /// The generation after the operation.
        generation: u64,
        /// The circuit after the operation.
        circuit: ShownCircuit,
    },
    /// The answer to `SetMode`: the circuit after the operation.
    ModeSet(ShownCircuit),
    /// The answer to `Bulk`.
    Bulk {
        /// The newest revision after the last step, or a later one.
        at: u64,
        /// The circuits that matched.
        matched: u64,
        /// Those of them that changed.
        changed: u64,
        /// Those of them that the new options did not fit.
        refused: u64,
    },
    /// The answer to `PutProfile`.
    ProfilePut {
        /// Whether the profile was another one before.
        changed: bool,
        /// The revision of the profile.
        revision: u64,
        /// The newest revision after the operation was applied.
        at: u64,
    },
    /// The answer to `RemoveProfile`.
    ProfileRemoved {
        /// Whether the profile existed.
        existed: bool,
        /// The newest revision after the operation was applied.
        at: u64,
    },
    /// The answer to `ListProfiles`.
    Profiles {
        /// The newest revision in the state of the answering node.
        at: u64,
        /// Each profile with its name and its revision.
        profiles: Vec<(String, u64, Profile)>,
    },
    /// The answer to `Status`.
    Status(ShownCircuit),
    /// The answer to `Available`.
    Available {
        /// The node that answered.
        node: u64,
        /// The newest revision in the state of the answering node.
        at: u64,
        /// Whether a call would be allowed.
        available: bool,
        /// As in `brama.v1.State`.
        state: i32,
        /// The generation of the circuit.
        generation: u64,
    },
    /// The answer to `List`: the circuits of the run, ordered by name.
    Listed {
        /// The node that answered.
        node: u64,
        /// The newest revision in the state of the answering node.
        at: u64,
        /// Each circuit with its index.
        circuits: Vec<(CircuitIndex, ShownCircuit)>,
    },
}

impl Action {
    /// The name of this kind of operation in figures and coverage.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Register { .. } => "register",
            Self::Unregister { .. } => "unregister",
            Self::Configure { circuit: Some(_), .. } => "configure",
            Self::Configure { circuit: None, .. } => "configure-all",
            Self::Report { .. } => "report",
            Self::Single { .. } => "single",
            Self::Acquire { .. } => "acquire",
            Self::Open { .. } => "open",
            Self::Close { .. } => "close",
            Self::Reset { .. } => "reset",
            Self::SetMode { .. } => "set-mode",
            Self::Bulk { .. } => "bulk",
            Self::PutProfile { .. } => "put-profile",
            Self::RemoveProfile { .. } => "remove-profile",
            Self::Profiles => "profiles",
            Self::Status { level, .. } => match level {
                Level::Linearizable => "status",
                Level::Local => "status-local",
                Level::AtLeast(_) => "status-at-least",
            },
            Self::Available { .. } => "available",
            Self::List { .. } => "list",
        }
    }

    /// All kinds that the workload uses.
    pub const KINDS: [&'static str; 20] = [
        "register",
        "unregister",
        "configure",
        "configure-all",
        "report",
        "single",
        "acquire",
        "open",
        "close",
        "reset",
        "set-mode",
        "bulk",
        "put-profile",
        "remove-profile",
        "profiles",
        "status",
        "status-local",
        "status-at-least",
        "available",
        "list",
    ];

    /// The registration of a circuit with the given policy and without a label.
    pub fn register(circuit: CircuitIndex, policy: &v1::Policy) -> Self {
        Self::Register {
            circuit,
            label: String::new(),
            policy: Options::of(policy),
            update: false,
        }
    }

    /// The batch and its items, if this is a report.
    pub fn batch(&self) -> Option<(&str, &[Item])> {
        match self {
            Self::Report { batch, items, .. } => Some((batch, items)),
            Self::Single { batch, item } => Some((batch, std::slice::from_ref(item))),
            _ => None,
        }
    }
}

impl Item {
    /// The number of outcomes with this letter.
    pub fn count(&self, letter: char) -> u32 {
        let same = self.outcomes.chars().filter(|outcome| *outcome == letter);
        u32::try_from(same.count()).unwrap_or(u32::MAX)
    }
}

impl Answer {
    /// The answer to `Register`.
    pub fn registered(response: &v1::RegisterResponse) -> Self {
        let circuit = ShownCircuit::of(response.header.as_ref(), response.circuit.as_ref());
        Self::Registered {
            created: response.created,
            revision: circuit.revision,
            circuit,
        }
    }

    /// The answer to a manual operation.
    pub fn changed(response: &v1::ManualResponse) -> Self {
        let circuit = ShownCircuit::of(response.header.as_ref(), response.circuit.as_ref());
        Self::Changed {
            revision: circuit.revision,
            generation: circuit.generation,
            circuit,
        }
    }

    /// The answer to `SetMode`.
    pub fn mode_set(response: &v1::SetModeResponse) -> Self {
        Self::ModeSet(ShownCircuit::of(
            response.header.as_ref(),
            response.circuit.as_ref(),
        ))
    }

    /// The answer to `Bulk`.
    pub fn bulk(response: &v1::BulkResponse) -> Self {
        Self::Bulk {
            at: revision_in(&response.header),
            matched: response.matched,
            changed: response.changed,
            refused: response.refused,
        }
    }

    /// The answer to `PutProfile`.
    pub fn profile_put(response: &v1::PutProfileResponse) -> Self {
        Self::ProfilePut {
            changed: response.changed,
            revision: response.revision,
            at: revision_in(&response.header),
        }
    }

    /// The answer to `RemoveProfile`.
    pub fn profile_removed(response: &v1::RemoveProfileResponse) -> Self {
        Self::ProfileRemoved {
            existed: response.existed,
            at: revision_in(&response.header),
        }
    }

    /// The answer to `ListProfiles`.
    pub fn profiles(response: &v1::ListProfilesResponse) -> Self {
        let profiles = response.profiles.iter();
        Self::Profiles {
            at: revision_in(&response.header),
            profiles: profiles
                .map(|profile| (profile.name.clone(), profile.revision, Profile::of(profile)))
                .collect(),
        }
    }

    /// The answer to `Report`.
    pub fn reported(response: &v1::ReportResponse) -> Self {
        Self::Reported {
            revision: response.revision,
            items: response.items.iter().map(ItemAnswer::of).collect(),
        }
    }

    /// The answer to `Success` and `Failure`.
    pub fn outcome(response: &v1::OutcomeResponse) -> Self {
        Self::Reported {
            revision: response.revision,
            items: vec![ItemAnswer {
                result: response.result,
                state: response.state,
                generation: response.generation,
                failure_count: response.failure_count,
            }],
        }
    }

    /// The newest revision that this answer proves to be applied; 0 if it proves none.
    pub fn newest(&self) -> u64 {
        match self {
            Self::Registered { circuit, .. }
            | Self::Changed { circuit, .. }
            | Self::ModeSet(circuit)
            | Self::Status(circuit) => circuit.at.max(circuit.revision),
            Self::Reported { revision, .. } => *revision,
            Self::Unregistered { at, .. }
            | Self::Configured { at, .. }
            | Self::Bulk { at, .. }
            | Self::ProfilePut { at, .. }
            | Self::ProfileRemoved { at, .. }
            | Self::Profiles { at, .. }
            | Self::Available { at, .. }
            | Self::Listed { at, .. } => *at,
            Self::Admission { .. } => 0,
        }
    }
}

fn revision_in(header: &Option<v1::ResponseHeader>) -> u64 {
    header.as_ref().map_or(0, |header| header.revision)
}

impl Op {
    /// Whether the operation was answered.
    pub fn is_ok(&self) -> bool {
        matches!(self.outcome, OpResult::Ok(_))
    }

    /// The answer, if there was one.
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            OpResult::Ok(answer) => Some(answer),
            OpResult::Refused(_) | OpResult::Unknown(_) => None,
        }
    }

    /// Whether an answer proves that the operation was written to the log.
    pub fn is_acknowledged_write(&self) -> bool {
        matches!(
            self.outcome,
            OpResult::Ok(
                Answer::Registered { .. }
                    | Answer::Unregistered { .. }
                    | Answer::Configured { .. }
                    | Answer::Reported { .. }
                    | Answer::Changed { .. }
                    | Answer::ModeSet(_)
                    | Answer::Bulk { .. }
                    | Answer::ProfilePut { .. }
                    | Answer::ProfileRemoved { .. }
            )
        )
    }
}

/// The history of a run. Many clients write to it.
#[derive(Debug)]
pub struct History {
    clock: Clock,
    ops: Mutex<Vec<Op>>,
    /// The newest revision that was acknowledged to any client.
    floor: AtomicU64,
    /// The number of acknowledged operations.
    acknowledged: AtomicU64,
}

impl OpResult {
    /// The result of a call. `answer` converts its response.
    pub fn of<T>(result: &Result<T, Failure>, answer: impl FnOnce(&T) -> Answer) -> Self {
        match result {
            Ok(response) => Self::Ok(answer(response)),
            Err(Failure::Refused { reason, .. }) => Self::Refused(reason.clone()),
            Err(Failure::Unknown(message)) => Self::Unknown(message.clone()),
        }
    }
}

impl History {
    /// Creates an empty history.
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            ops: Mutex::default(),
            floor: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
        }
    }

    /// Records an operation that is about to be sent. Its result is unknown until it ends.
    pub fn begin(&self, client: u32, action: Action) -> usize {
        let mut ops = self.ops.lock();
        let id = ops.len();
        let started = self.clock.now();
        ops.push(Op {
            id,
            client,
            started,
            ended: started,
            floor: self.floor.load(Ordering::SeqCst),
            attempts: 0,
            doubtful: 0,
            action,
            outcome: OpResult::Unknown("the run ended".into()),
            again: Vec::new(),
        });
        id
    }

    /// Records the end of an operation. No attempt but the last has an unknown result.
    pub fn end(&self, id: usize, attempts: u32, outcome: OpResult) {
        let doubtful = u32::from(matches!(outcome, OpResult::Unknown(_)));
        self.end_with(id, attempts, doubtful, outcome);
    }

    /// Records the end of an operation of which `doubtful` attempts have an unknown result.
    pub fn end_with(&self, id: usize, attempts: u32, doubtful: u32, outcome: OpResult) {
        // A state that one read showed must be visible to all later reads. This also holds for
        // local reads, which show applied state.
        if let OpResult::Ok(answer) = &outcome {
            self.floor.fetch_max(answer.newest(), Ordering::SeqCst);
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        let ended = self.clock.now();
        if let Some(op) = self.ops.lock().get_mut(id) {
            op.ended = ended;
            op.attempts = attempts;
            op.doubtful = doubtful;
            op.outcome = outcome;
        }
    }

    /// Records the result of sending the same batch again with the same sequence number.
    pub fn again(&self, id: usize, outcome: OpResult) {
        if let Some(op) = self.ops.lock().get_mut(id) {
            op.again.push(outcome);
        }
    }

    /// The newest revision that was acknowledged to any client.
    pub fn floor(&self) -> u64 {
        self.floor.load(Ordering::SeqCst)
    }

    /// The current time of the history's clock.
    pub fn now(&self) -> Micros {
        self.clock.now()
    }

    /// The number of operations acknowledged until now.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Copies all operations.
    pub fn ops(&self) -> Vec<Op> {
        self.ops.lock().clone()
    }
}
