//! Admits or rejects the calls of a circuit, and counts their outcomes for the cluster.
//!
//! docs/internals/protocol.md has the purpose and the exact rules of each mechanism.
//!
//! This module has no I/O, task, lock, clock or source of randomness: each method gets the time,
//! and each constructor a seed. The owner of a gate, the client or a simulator, does the rest.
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
//! | a stream has an item | [`Gate::on_item`] |
//! | a call ends | [`Gate::end`] |
//! | the [`ReportSchedule`] says so | [`Gate::take_items`] |
//! | that batch is answered | [`Gate::on_batch_done`] |
//! | [`Gate::deadline`] has come | [`Gate::on_deadline`] |
//! | [`Effects::wants_permit`] is set | [`Gate::request_in_background`] |
//! | after each of these | [`Gate::take_effects`] |

mod backlog;
mod client_errors;
mod decide;
mod failure_rule;
mod gate;
mod hold;
mod last_known_mode;
mod load;
mod offline_breaker;
pub(crate) mod outcomes;
mod probes;
mod ready;
mod recorder;
mod registration;
mod retry_delay;
mod schedule;
mod shadow_breaker;
mod siblings;
pub(crate) mod status_views;
#[cfg(test)]
pub(crate) mod tests;
mod throttle;
mod ticket;
mod unanswered;
mod update;
mod view;

pub use self::decide::{Inside, Next, Verdict, Wait};
pub use self::gate::{Effects, Gate, OnUnreachable, Settings};
pub use self::outcomes::recorded::Outcomes;
pub use self::probes::NoAnswer;
pub use self::recorder::rate_sample::ReportKind;
pub(crate) use self::recorder::sampler::Sampler;
pub(crate) use self::registration::{Follows, Registration};
pub use self::schedule::{Due, ReportSchedule, Urgency, needs_views};
pub use self::ticket::Ticket;
pub use self::update::Source;
#[cfg(feature = "testing")]
pub(crate) use self::view::Ramp;
pub use self::view::View;
pub use crate::base::lost_time::Stalled;
pub use crate::outcome::ending::Ending;
