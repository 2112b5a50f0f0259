//! The background tasks of a client: one keeps the cache up to date, one reports outcomes.

mod batch;
pub(crate) mod cache_sync;
mod denied_scopes;
pub(crate) mod legacy;
mod open_views;
mod rate_limit;
pub(crate) mod report_task;
mod view_sync;
