//! The controller makes the decisions about a fleet: which clients to suspend, whether to open a
//! circuit, who probes, and how many calls an adaptive circuit admits.
//!
//! It is a pure function of applied reports, the replicated state and the time. Every node feeds
//! one, and the leader proposes the [decisions](brama_core::controller::decision) of its own. Its
//! memory is not replicated and can be lost, so any release can change these rules and their
//! [numbers](Tuning). Each decision names its [`Rule`] and its figures, for the log of the leader.
//!
//! # The problem
//! Ten replicas send 40 calls a second to a dependency, with a timeout of 1 s. Then calls begin to
//! fail or to take longer. The right response depends on a cause that no caller can see:
//!
//! | the dependency | the best response | a wrong response costs |
//! | --- | --- | --- |
//! | is down | stop, and keep looking for its return | calls that hang, or a late return |
//! | can answer only 20 calls a second | send 20 | everything: in a growing queue, all time out |
//! | is only slower, or fails for some keys | change nothing | each rejected call |
//! | is out of reach of one replica | stop that replica | the calls of the other nine |
//!
//! # Why a limiter in each process fails
//! AIMD and gradient limiters move the limit of a process by that process's own calls.
//!
//! - **It has too few calls.** At 4 calls a second, 30 samples take 8 s. The queue above is longer
//!   than the timeout after 1 s. The fleet as a whole has those samples within a second.
//! - **It cannot see the effect of its own limit.** The other nine replicas fill the queue, so less
//!   load of its own seems to cure nothing. That is also what a slower dependency looks like.
//! - **It cannot admit less than one call.** With 100 replicas, one running call in each is already
//!   an overload, and one probe of each is 100 calls to a dead server.
//! - **It cannot compare.** Its own broken network looks like an outage.
//!
//! One controller for the fleet has none of these problems, but it has another: its mistake hits
//! all replicas, and a limit hides the evidence against itself. So it admits calls when in doubt.
//!
//! # The control law
//! An adaptive circuit is *free*, *limited* or *stopped* (`adaptive.rs`).
//!
//! **A queue.** A full dependency answers at its capacity, however many calls wait. So the measured
//! `answers` a second are the right rate, and the latency says whether the queue is too long. The
//! limit aims at half of the timeout, where few calls time out and the dependency is never idle:
//!
//! ```text
//! target  = timeout / 2
//! rate   -> answers * (target / latency)^0.2
//! running = rate * target                        (Little's formula)
//! ```
//!
//! Clients get their part of `running` as a concurrency limit. That slows them at once when answers
//! slow down, so the controller's own delay does no harm. In the example, 10 calls may run.
//!
//! **A quota.** A dependency that refuses calls has no queue to measure. The rate moves until a few
//! percent are refused, which shows that the quota is used up:
//!
//! ```text
//! rate = rate * exp((wanted_share - refused_share) * time / reaction)
//! ```
//!
//! **An outage.** The fleet stops when a run of failures is too long for chance, and comes from
//! more than a few clients. *probe traffic* then searches for the recovery. It begins with up
//! to 20 calls a second, which can refute a wrong stop, and slows to one call in 2 s.
//!
//! **The check.** Whatever has begun a limit, it ends if it costs successes, if it has no recent
//! evidence, or if the calls from before it have not waited as a queue would make them.
//!
//! # Where each special case belongs
//! The laws assume exact and timely measurements. Each special case answers one of these questions
//! for traffic that has none:
//!
//! | question | cases | file in `adaptive/` |
//! | --- | --- | --- |
//! | Which times show a queue? | overtaken and doubtful successes | `answers.rs` |
//! | Has the latency risen? | jitter, a jump, a start among failures, a new normal | `traffic.rs` |
//! | Is the rise a queue? | most clients wait, long timeouts, quiet clients, a guess | `queue.rs` |
//! | Which latency is possible? | the usual one, the lowest one under the limit | `queue.rs` |
//! | How long is the queue? | calls that have timed out stay in it, until a drain | `queue.rs` |
//! | Are refusals a quota? | a block, a collapse, the load from before the limit | `refusals.rs` |
//! | What do clients want? | one client's claims, fleets too large for slots | `demand.rs` |
//! | Is the run an outage? | no healthy caller, most clients, a deadline, suspensions | `stop.rs` |
//! | Can a success still come? | a blip, a timeout, a drain, a quota | `stop.rs` |
//! | Do old successes hide it? | refusals against accepted calls | `refused_run.rs` |
//! | Are broken streams chance? | their share in the last minute | `breaks.rs` |
//! | How does the fleet return? | the cause of the stop, the capacity | `stop.rs`, `limit.rs` |
//! | Who searches? | quiet clients, rare callers, fan-outs, a doubtful stop | `outage.rs` |
//! | May the limit stay? | a baseline, a fall, cancelled calls | `check.rs`, `prediction.rs` |
//! | What if no client has times? | slow calls stand for the latency | `ramp.rs` |
//!
//! A case must have a test that fails without it, which can be in `tests/simulated`. Before you
//! add one, ask whether a measurement is wrong.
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
//! docs/internals/protocol.md explains samples, suspensions and limits. These terms are the
//! controller's own:
//!
//! | term | meaning |
//! | --- | --- |
//! | run | the failures of a client, or of the fleet, since its last success |
//! | stray failure | a failure of a client that also has successes |
//! | stop | the phase of an adaptive circuit that blocks all calls but the probe traffic |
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
//! # Incidents of a closed circuit
//! Some problems must page although the circuit stays closed, such as a revoked key
//! (`incidents.rs`). The leader [stores](brama_core::controller::memory) what those rules have
//! measured, so that a pause, a restart or a new leader changes no page.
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

// The incidents that no opening and no shedding begins or ends.
mod incidents;

// One circuit, and all of them.
mod circuit;
mod controller;

// What a full table of circuits gives up.
pub mod eviction;

pub use controller::Controller;
pub use reason::{Explained, Reason, Rule};
pub use tuning::Tuning;
