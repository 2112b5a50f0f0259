//! The history of the clients: their requests and the answers.

use std::collections::BTreeMap;

use brama_core::Summary;
use brama_core::circuit::StateName;
use brama_core::command::bulk::{BulkAction, BulkStatus};
use brama_core::command::query::Totals;
use brama_core::event::EventKind;
use brama_core::status::mode::Mode;

use crate::Ms;

/// The history of the clients: their requests and the answers.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// All acknowledged operations and reads, with their positions in the log.
    pub positions: Vec<Position>,
    /// The batches of sessions.
    pub batches: Vec<Batch>,
    /// The manual operations.
    pub manual: Vec<Manual>,
    /// The commands that set the mode of one circuit.
    pub modes: Vec<SetMode>,
    /// The bulk commands.
    pub bulk: Vec<Bulk>,
    /// The changes of the only profile, in their order.
    pub profile: Vec<ProfileChange>,
    /// The requested permits.
    pub probes: Vec<Probe>,
    /// The linearizable reads.
    pub reads: Vec<Read>,
    /// The circuits that clients registered, with the time of the request.
    pub registered: Vec<(String, Ms)>,
    /// The moments at which no node was running. Cluster time is then restored from wall clocks.
    pub all_down: Vec<Ms>,
}

/// The position of an acknowledged operation or of a read.
#[derive(Clone, Debug)]
pub struct Position {
    /// When the client sent the request.
    pub invoked: Ms,
    /// When the client received the answer.
    pub ended: Ms,
    /// The log index at which the operation was applied. For a read, the newest index in the state.
    pub index: u64,
    /// Whether this is a write. Writes only share a log entry if they were in progress at the same
    /// time.
    pub writes: bool,
    /// A description for findings.
    pub what: String,
}

/// A batch of a session. The client repeats it until it is answered.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The reason, which is unique.
    pub reason: String,
    /// When the client sent it first.
    pub invoked: Ms,
    /// The outcomes by circuit.
    pub items: Vec<(String, Summary)>,
    /// The revision after the batch was applied, taken from the answer.
    pub done: Option<u64>,
}

/// An open, close, reset or unregister.
#[derive(Clone, Debug)]
pub struct Manual {
    /// The reason, which is unique.
    pub reason: String,
    /// The kind of its event.
    pub kind: EventKind,
    /// The circuit.
    pub circuit: String,
    /// How long the circuit opens, if the request contains that.
    pub expiry_ms: Option<u64>,
    /// When the client sent the request.
    pub invoked: Ms,
    /// The newest revision after the operation was applied.
    pub done: Option<u64>,
    /// Whether the answer says that nothing was changed.
    pub refused: bool,
}

/// A command that sets the mode of one circuit. It is sent once.
#[derive(Clone, Debug)]
pub struct SetMode {
    /// The reason, which is unique.
    pub reason: String,
    /// The circuit.
    pub circuit: String,
    /// The mode.
    pub mode: Mode,
    /// How long the mode lasts.
    pub duration_ms: Option<u64>,
    /// When the client sent the request.
    pub invoked: Ms,
    /// The newest revision after the command was applied.
    pub done: Option<u64>,
    /// Whether the answer says that nothing was changed.
    pub refused: bool,
}

/// A bulk command. The client repeats it until it is answered.
#[derive(Clone, Debug)]
pub struct Bulk {
    /// The reason, which is unique.
    pub reason: String,
    /// The circuits whose names match the selector.
    pub circuits: Vec<String>,
    /// The states of the selector. Empty: any.
    pub states: Vec<StateName>,
    /// The modes of the selector. Empty: any.
    pub modes: Vec<Mode>,
    /// What happens to each circuit. Never `Reset` or `Configure`.
    pub action: BulkAction,
    /// When the client sent it first.
    pub invoked: Ms,
    /// The answer.
    pub done: Option<BulkStatus>,
}

/// A change of the profile. The client repeats it until it is answered, and the next one has other
/// options.
#[derive(Clone, Debug)]
pub struct ProfileChange {
    /// The `expiry` of the profile. `None`: the profile is removed.
    pub expiry_ms: Option<u64>,
    /// The revision of the profile, from the answer.
    pub revision: Option<u64>,
}

/// A requested permit.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The circuit.
    pub circuit: String,
    /// The id of the permit.
    pub permit: u128,
    /// When the client sent the first request.
    pub invoked: Ms,
    /// When the client received the permit, and its generation.
    pub granted: Option<(Ms, u64)>,
    /// When the client began to report the outcome.
    pub reported: Option<Ms>,
}

/// A linearizable read.
#[derive(Clone, Debug)]
pub struct Read {
    /// When the client sent the request.
    pub invoked: Ms,
    /// The newest revision in the state.
    pub revision: u64,
    /// The totals by circuit.
    pub totals: BTreeMap<String, Totals>,
    /// What the node shows of each circuit.
    pub circuits: BTreeMap<String, ShownCircuit>,
}

/// What a node shows of a circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShownCircuit {
    /// The state that clients obey.
    pub state: StateName,
    /// The mode.
    pub mode: Mode,
    /// The state that the circuit has by its policy.
    pub underlying: StateName,
}
