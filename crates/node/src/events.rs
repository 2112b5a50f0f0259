//! Event streams: notifies subscribers of new events and reads, filters and sends the events.
//!
//! | file | purpose |
//! | --- | --- |
//! | [`notifier`] | wakes the subscribers that a new event concerns |
//! | [`watchers`] | who watches which circuit, and recent events of these circuits |
//! | [`throttle`] | limits how often many subscribers are notified |
//! | [`subscription`] | the stream of one subscriber |
//! | [`changes_filter`] | drops events that cannot change a decision |
//! | [`subscriber_limit`] | the limit of subscribers, and their positions |

pub(crate) mod changes_filter;
pub(crate) mod notifier;
pub(crate) mod subscriber_limit;
pub(crate) mod subscription;
mod throttle;
pub(crate) mod watchers;
