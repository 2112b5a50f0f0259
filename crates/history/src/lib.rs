//! Weeks of history: what happened to each circuit, minute by minute.
//!
//! The replicated event log keeps only the newest events. A node reads them from there and keeps
//! what people ask for later. History is a copy: whatever is lost can be fetched from another node.
//!
//! ```text
//! event log -> [recorder] -> minutes -> [day_store] -> [store], a sled database for each day
//!                                            |
//!                   [history]: all days, damage, limits
//!                                            |
//!                   [timeline]: one circuit, with gaps -> [trial]: another policy
//!                                            |
//!                   [calls] and [suspensions]: the figures that people see
//! ```
//!
//! # Invariants
//! - **A minute is complete or absent.** Its outcomes and events are those of consecutive
//!   revisions, and cluster time decides to which minute an event belongs. So complete minutes are
//!   equal on all nodes of one version, and can be copied between all nodes.
//! - **A gap is never zeros.** Each minute names the revision before its first event. If that is
//!   not the last one of the minute before, something is missing between them. What a restore
//!   has lost is a gap, too: see `lost_time`.
//! - **sled is not trusted.** Each minute has a hash, because a damaged database can lack records
//!   without an error. A damaged day is set aside, and begins anew with its intact minutes.
//! - **An error of the system is no damage.** Nothing is removed because it cannot be read now.
//! - **Traffic removes no change that people made**: `audit_files` keeps them beside the minutes.
//! - **An index only repeats records.** Minutes that `revision_index` lacks are read without it.

mod audit;
mod audit_files;
mod calls;
mod day_index;
mod day_store;
mod history;
mod lost_time;
mod minute;
mod outcomes;
mod recorder;
mod records;
mod revision_index;
mod sled_store;
mod slices;
mod store;
mod suspensions;
mod time;
mod timeline;
pub mod trial;

pub use audit::{AuditPage, AuditQuery, IncidentFilter};
pub use calls::{FailingSince, TENTH_MS};
pub use history::{Copying, Counters, History, Import, Part, StoredHistory, Usage};
pub use minute::{CircuitMinute, CircuitRecord, MinuteRecord, circuit_key, circuit_name};
pub use outcomes::{LateOutcomes, Outcomes};
pub use recorder::Recorder;
pub use records::{CircuitRecords, MinuteHeader};
pub use slices::Slices;
pub use store::StoreError;
pub use suspensions::Suspension;
pub use time::{Day, MINUTE_MS, minute_of, start_of};
pub use timeline::{Gap, Timeline};
