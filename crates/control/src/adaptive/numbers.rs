//! The numbers that several formulas share. Each formula has its other numbers at its head.

use brama_core::status::shedding::MAX_PAUSE_MS;

/// The fewest calls of one kind that count as evidence. Fewer can be chance.
pub(super) const FEW: f64 = 3.0;
/// A silence is significant if this many calls were expected in it. With calls at random times, its
/// probability is `exp(-5)`, or 1 in 150.
pub(super) const SILENT_CALLS: f64 = 5.0;
/// The number of sampled calls in a quick measurement.
pub(super) const QUICK_SAMPLES: f64 = 12.0;
/// The number of sampled calls in a careful measurement.
pub(super) const CAREFUL_SAMPLES: f64 = 30.0;
/// The seconds until a change of the limit shows in the measurements: the view, the next report and
/// the moving average each take a part.
pub(super) const LAG: f64 = 0.6;
/// The seconds after the start of a limit in which the outcomes still show the earlier load.
/// Reports lag, and a dependency usually counts its calls over a second.
pub(super) const SETTLING: f64 = 1.0;
/// The longest pause of a client that decides alone, in seconds.
pub(super) const PAUSE: f64 = MAX_PAUSE_MS as f64 / 1000.0;
/// After an overload, the rate begins at `BELOW_CAPACITY * capacity`, so that a queue drains.
pub(super) const BELOW_CAPACITY: f64 = 0.85;
/// Without a sign of load, a limit keeps `rate <= MOST_GROWTH * answers`.
pub(super) const MOST_GROWTH: f64 = 3.0;
/// The assumed length of a dependency's queue, in timeouts. It drops further calls.
pub(super) const QUEUE_TIMEOUTS: f64 = 3.0;
