//! Admits or rejects the calls of a circuit, and counts their outcomes for the cluster.
//!
//! The rules of a policy run in the cluster, but a call must not wait for a round trip. So the
//! cluster sends each client a *view* of the circuit, which says whether to admit calls. The client
//! decides from that, and reports outcomes in the background. For example, five calls fail, the
//! client reports them, and the next view tells all clients to reject calls for 60 s.
//! docs/internals/protocol.md specifies this for all clients.
//!
//! Terms:
//!
//! - The *gate* is the object that holds all that one process knows about one circuit. It admits or
//!   rejects that circuit's calls.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
//!   generation.
//! - A *batch* is one request that reports outcomes. It is *in flight* until the cluster answers
//!   it, and only then does the client send the next one.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.
//! - A *verdict* is the decision about a call: it is admitted, or it is rejected.
//!
//! This module has no I/O, task, lock, clock or source of randomness: each method gets the time,
//! and each constructor a seed. The *owner* of a gate is the code that uses it: the client or a
//! simulator. The owner supplies the time and does the I/O. The gate's *effects* tell the owner
//! what to do, for example to send a report. The gate's *deadline* is the time of its next timer.
//!
//! The module is public only for the simulator in `bench/outages`, and can change in any release.
//!
//! ```text
//!  views ────────────►┌──────┐──► verdicts, waits, requests for permits
//!  calls, their ends ►│ Gate │──► items of reports
//!  answers, the time ►└──────┘──► effects, the next deadline
//! ```
//!
//! The owner of a [`Gate`] does these things:
//!
//! | when | it calls |
//! | --- | --- |
//! | a view arrives | [`Gate::on_view`] |
//! | a call begins | [`Gate::try_decide`]. If that is not enough, [`Gate::poll`] |
//! | a call ends | [`Gate::end`] |
//! | the [`ReportSchedule`] says so | [`Gate::take_items`] |
//! | that batch is answered | [`Gate::on_batch_done`] |
//! | [`Gate::deadline`] has come | [`Gate::on_deadline`] |
//! | [`Effects::wants_permit`] is set | [`Gate::request_in_background`] |
//! | after each of these | [`Gate::take_effects`] |
//!
//! While the client is connected, it decides only by views. A view also carries the circuit's
//! *status*, which is its full description with the policy. The client uses the status to start the
//! offline breaker, and to answer the program's questions about the circuit.

mod advice;
mod backlog;
mod decide;
mod failure_rule;
mod gate;
mod heard_mode;
mod hold;
mod load;
mod offline_breaker;
mod offline_calls;
pub(crate) mod outcomes;
mod own_breaker;
mod probes;
mod ready;
mod recorder;
mod registration;
mod schedule;
mod siblings;
pub(crate) mod status_views;
#[cfg(test)]
pub(crate) mod tests;
mod ticket;
mod update;
mod view;

pub use self::decide::{Inside, Next, Verdict, Wait};
pub use self::gate::{Effects, Gate, OnUnreachable, Settings};
pub use self::outcomes::recorded::Outcomes;
pub use self::probes::NoAnswer;
pub use self::recorder::rate_sample::ReportKind;
pub(crate) use self::recorder::sampler::Sampler;
pub(crate) use self::registration::Registration;
pub use self::schedule::{Due, ReportSchedule, Urgency, needs_views};
pub use self::ticket::Ticket;
pub use self::update::Source;
#[cfg(feature = "testing")]
pub(crate) use self::view::Ramp;
pub use self::view::View;
pub use crate::base::lost_time::Stalled;
pub use crate::outcome::ending::Ending;
