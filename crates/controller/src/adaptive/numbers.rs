//! The numbers that several parts of the option `adaptive` share. Each part has its other numbers
//! at the head of its file.

use brama_core::status::shedding::MAX_PAUSE_MS;

/// The fewest calls of one kind that count as evidence. Fewer can be chance.
pub(super) const MIN_EVIDENCE_CALLS: f64 = 3.0;
/// The number of calls by which a count can be wrong by chance, however small it is.
pub(super) const CHANCE_CALLS: f64 = 3.0;
/// A silence is significant if this many calls were expected in it. With calls at random times, its
/// probability is `exp(-5)`, or 1 in 150.
pub(super) const SILENT_CALLS: f64 = 5.0;
/// The share of timeouts that is no chance.
pub(super) const MANY_TIMEOUTS_SHARE: f64 = 0.15;
/// The number of sampled calls in a quick measurement.
pub(super) const QUICK_SAMPLES: f64 = 12.0;
/// The number of sampled calls in a careful measurement.
pub(super) const CAREFUL_SAMPLES: f64 = 30.0;
/// The seconds until a change of the limit shows in the measurements: the view, the next report and
/// the moving average each take a part.
pub(super) const LAG: f64 = 0.6;
/// The seconds after the start of a limit in which the outcomes still show the earlier load.
/// Reports lag, and a dependency usually counts its calls over a second.
pub(super) const SETTLING_TIME: f64 = 1.0;
/// The seconds after which a client is expected to have reported its rejections and the calls that
/// it has not sampled.
pub(super) const REGULAR_REPORT_TIME: f64 = 1.0;
/// The longest pause of a client that decides alone, in seconds. Several waits of the controller
/// have this length.
pub(super) const OWN_PAUSE_TIME: f64 = MAX_PAUSE_MS as f64 / 1000.0;
/// After an overload, the rate begins at `BELOW_CAPACITY * capacity`, so that a queue drains.
pub(super) const BELOW_CAPACITY: f64 = 0.85;
/// The factor by which a formula lowers a rate that has made most calls fail. The measured answers
/// say too little then to give a new rate.
pub(super) const RATE_CUT: f64 = 0.85;
/// Without a sign of load, a limit keeps `rate <= MAX_RATE_PER_ANSWERS * answers`. So the rate
/// stays near what the dependency has shown to serve.
pub(super) const MAX_RATE_PER_ANSWERS: f64 = 3.0;
/// Under a division, the rate grows to at most this multiple of the answers. All growth goes to
/// those who yield, and an excess would cost the calls of the others.
pub(super) const DIVIDED_RATE_PER_ANSWERS: f64 = 1.3;
/// The seconds for which a job that obeys the time to retry can seem to want little, or to be gone.
pub(super) const RETRY_TIME: f64 = 10.0;
/// Every call has ended after this multiple of the fleet's median timeout.
pub(super) const LONGEST_CALL_TIMEOUTS: f64 = 2.0;
/// A limit or a stop ends when no client has reported for this many milliseconds. Without reports,
/// nothing could show that it is still needed.
pub(super) const IDLE_MS: u64 = 30_000;
/// The most views a second that the steps of one limit or stop cause. Each step can send a view to
/// each client, so a large fleet gets fewer steps.
pub(super) const STEP_VIEWS_PER_SECOND: f64 = 10_000.0;
