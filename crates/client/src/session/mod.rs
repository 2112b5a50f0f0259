//! The exchange with the cluster: one task keeps the cache up to date, and one reports outcomes.

mod batch;
pub(crate) mod cache_sync;
mod denied_scopes;
mod legacy;
mod node_search;
mod open_views;
pub(crate) mod permits;
mod policy_differences;
pub(crate) mod policy_notes;
pub(crate) mod registration;
pub(crate) mod report_task;
pub(crate) mod reporter;
mod view_sync;
