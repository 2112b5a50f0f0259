//! The exchange with the cluster: one task keeps the cache up to date, and one reports outcomes.
//! This layer does not know how a program guards its work.

mod batch;
pub(crate) mod cache;
mod denied_scopes;
pub(crate) mod feed;
pub(crate) mod hooks;
pub(crate) mod item;
mod node_search;
#[cfg(feature = "opentelemetry")]
pub(crate) mod open_telemetry;
mod open_views;
mod policy_differences;
pub(crate) mod policy_notes;
pub(crate) mod report_task;
pub(crate) mod reporter;
pub(crate) mod requester;
mod watcher;
