//! The numbers that several laws share. Each law has its other numbers at its head.

use brama_core::status::shedding::MAX_PAUSE_MS;

/// Fewer calls of one kind are chance.
pub(super) const FEW: f64 = 3.0;
/// A time in which this many calls usually end has none only once in 150.
pub(super) const SILENT_CALLS: f64 = 5.0;
/// The picked calls of a quick measurement, and of a careful one.
pub(super) const PICKS: f64 = 12.0;
pub(super) const MANY_PICKS: f64 = 30.0;
/// The time until a change of the limit shows in the measurements: views, reports and the mean.
pub(super) const LAG: f64 = 0.6;
/// The longest pause of a client that decides alone.
pub(super) const PAUSE: f64 = MAX_PAUSE_MS as f64 / 1000.0;
/// After too much load, the rate begins at this part of the estimated capacity.
pub(super) const BELOW_CAPACITY: f64 = 0.85;
/// Without a sign of load, the rate grows to at most this multiple of the answers.
pub(super) const MOST_GROWTH: f64 = 3.0;
/// A dependency queues the calls of at most this many timeouts, and drops the others.
pub(super) const QUEUE_TIMEOUTS: f64 = 3.0;
