//! The controller makes the decisions about a fleet: who is sick, whether to open, who probes.
//!
//! It is a pure function of applied reports, the replicated state and the time. Every node feeds
//! one, and the leader proposes the [decisions](brama_core::controller::decision) of its own. Its
//! memory is not replicated and can be lost, so any release can change these rules and their
//! [numbers](Tuning).
//! Each decision names its [`Rule`] and the figures behind it, for the log of the leader.
//!
//! # How a rule is written
//! One *evaluation* applies the rules to one circuit (`evaluation.rs`). A rule has two parts:
//!
//! - **A question** takes `&self`, and returns the case that applies. If the answer depends on the
//!   time, it is a `Verdict`, which can name the time of the next check (`verdict.rs`).
//! - **An effect** takes `&mut self`. It adds an action with `act`, or sets the time of the next
//!   evaluation with `schedule`.
//!
//! # Terms
//! | term | meaning |
//! | --- | --- |
//! | run | the failures of a client, or of the fleet, since its last success |
//! | sample | a call that a client reports at once. The protocol and the manual call it *picked* |
//! | stray failure | a failure of a client that also has successes |
//! | witness | a client with a failure that counts for the current run of the fleet |
//! | formula | the computation that moves the rate of an adaptive limit |
//! | slot | the room for one running call in a client's concurrency limit |
//!
//! # The table
//! Each circuit has one table of its clients (`table/`). A client is:
//!
//! | term | if |
//! | --- | --- |
//! | present | its next report is not overdue, by its own rhythm, or sampling has only just begun |
//! | healthy | it is present, has had a success, is not suspended, and has not just failed twice |
//! | steady | it has had successes over five seconds |
//! | proven | it has had a success since the circuit last closed |
//! | sick | its own calls meet a rule of the policy, so a breaker of its own would be open |
//!
//! A table has at most 4,096 rows, and fewer if all tables together reach [`Tuning::max_bytes`]. Of
//! a larger fleet, it keeps a fixed sample and the clients with failures (`table/eviction.rs`).
//!
//! # A closed circuit
//! 1. **A sick client is suspended** if others make calls. Its pauses double from half a second,
//!    and it also probes whenever a breaker of its own would (`evaluation/suspensions.rs`).
//! 2. **A run of failures at its limit** is dismissed if it needs the failures of clients that are
//!    not proven, and a steady, proven client is healthy. Otherwise the circuit opens when five
//!    clients have failed, no healthy one is left, or the wait ends (`evaluation/opening.rs`).
//! 3. **A rate at its threshold** is dismissed if the rest of the fleet stays far below it. The
//!    clients that cause it are suspended. Otherwise the circuit opens (`evaluation/rates.rs`).
//! 4. **If no client works**, the circuit opens, although suspended clients count for no rule.
//!
//! # An outage
//! 5. **A wrong opening is cheap.** If the policy leaves it open, the first open period of an
//!    established fleet is a second. Each failed probe adds a quarter, up to the built-in expiry.
//! 6. **The clients with the fewest failures probe first.** Somebody probes in each open period,
//!    and the failed probe of a sick client keeps no healthier one waiting
//!    (`evaluation/probes.rs`).
//! 7. **A suspension survives**, unless its client has failed only while nobody succeeded.
//!
//! # Harm without an opening
//! It is an incident if suspensions reject most calls for a minute (`harm/lost_calls.rs`), or if
//! only wrong requests are left for a minute (`harm/wrong_requests.rs`).
//!
//! # Stalls
//! A [stall](brama_core::types::stalls) of the cluster is no silence of a client. Right after it,
//! the failures of a few clients do not open the circuit.
//!
//! With the option `adaptive`, a limit of calls replaces rules 2 and 4 (`adaptive.rs`). A single
//! client that is new or quiet still opens its circuit (`evaluation/single_client.rs`).

// The modules, from the lowest layer to the highest. Each imports only those before it.
mod reason;
mod tuning;
mod verdict;

// What the reports say about each client.
mod table;

// The rules for all policies.
mod evaluation;

// The formulas of the option `adaptive`, and the check above them.
mod adaptive;

// What a limit has done, for its incident.
mod goodput;

// The incidents of a circuit that admits calls.
mod harm;

// One circuit, and all of them.
mod circuit;
mod controller;

pub use controller::Controller;
pub use reason::{Explained, Reason, Rule};
pub use tuning::Tuning;
