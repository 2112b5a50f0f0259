//! Event streams: notifies subscribers of new events and reads, filters and sends the events.

pub(crate) mod changes_filter;
pub(crate) mod notifier;
pub(crate) mod subscriber_limit;
pub(crate) mod subscription;
mod throttle;
pub(crate) mod watchers;
