//! The background tasks of a client: one keeps the cache up to date, one reports outcomes.

mod batch;
pub(crate) mod cache_sync;
mod denied_scopes;
mod open_watch;
pub(crate) mod policy_refresh;
mod rate_limit;
mod removals;
pub(crate) mod report_task;
