//! Notices when a suspended client recovers, and lets the clients that were suspended with it probe
//! at once.
//!
//! Clients that began to fail together often have one cause, such as a zone or a timeout that is
//! too short. When that cause ends, each would wait for the end of its own pause, and of a probe
//! that still hangs. So the first success of one ends the pauses of the others. They stay
//! suspended, and a wrong guess costs one probe for each.

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;
use brama_core::machine::Suspended;
use brama_core::status::shedding::MAX_PAUSE_MS;

use super::client::Client;

/// The shortest suspension whose end is news, in milliseconds. Until then the pauses are short, and
/// a client that fails only most of its calls returns that soon.
const MIN_SUSPENSION_MS: u64 = 2000;
/// Two suspensions have begun together if their starts differ by at most
/// `max(TOGETHER_MS, age / TOGETHER_DIVISOR)` milliseconds.
const TOGETHER_MS: u64 = MAX_PAUSE_MS;
/// See [`TOGETHER_MS`]. A quiet client needs longer for the failures that suspend it.
const TOGETHER_DIVISOR: u64 = 2;
/// A further return from the same group is news only at this multiple of the last one's age. If
/// clients return one by one, the further probes then grow only with the logarithm of that age.
const AGE_FACTOR: u64 = 2;
/// The fewest milliseconds between two returns that are news. So clients that keep failing and
/// returning cause at most one further probe in the time of the longest pause.
const MIN_GAP_MS: u64 = MAX_PAUSE_MS;

/// With `adaptive`: the last return that was news.
#[derive(Debug, Default)]
pub(crate) struct Returns(Option<Return>);

/// The first success of a suspended client.
#[derive(Clone, Copy, Debug)]
struct Return {
    at: ClusterTime,
    /// The start of the suspension that has ended.
    since: ClusterTime,
}

impl Return {
    fn age_ms(self) -> u64 {
        self.since.ms_until(self.at)
    }

    /// Whether a suspension that began at `since` has begun together with this one.
    fn began_with(self, since: ClusterTime) -> bool {
        let apart_ms = self.since.min(since).ms_until(self.since.max(since));
        apart_ms <= TOGETHER_MS.max(self.age_ms() / TOGETHER_DIVISOR)
    }
}

impl Returns {
    /// Counts a report before the row of its `client` does. Returns whether the report has news.
    pub(crate) fn count(&mut self, client: &Client, calls: &ReportedCalls, at: ClusterTime) -> bool {
        let Some(since) = client.suspension.as_deref().map(|own| own.since) else {
            return false;
        };
        let new = Return { at, since };
        let is_first_success = calls.summary.successes > 0 && client.succeeded_at() < Some(since);
        let is_repeated = self.0.is_some_and(|last| {
            at < last.at.plus_ms(MIN_GAP_MS)
                || (last.began_with(since) && new.age_ms() < AGE_FACTOR * last.age_ms())
        });
        let is_news = is_first_success && new.age_ms() >= MIN_SUSPENSION_MS && !is_repeated;
        if is_news {
            self.0 = Some(new);
        }
        is_news
    }

    /// Whether a client of the same group has returned since this one began its current pause, or
    /// the probe that has just timed out.
    pub(crate) fn outdates(&self, own: &Suspended, client: &Client) -> bool {
        let Some(Return { at, .. }) = self.0.filter(|last| last.began_with(own.since)) else {
            return false;
        };
        let has_older_pause = own.probe_at.is_some_and(|end| end < at.plus_ms(own.pause_ms));
        let has_timed_out = client.needs_pause && client.run.as_ref().is_some_and(|run| run.has_timeouts);
        has_older_pause || (has_timed_out && client.failed_at < at.plus_ms(client.load.timeout_ms))
    }
}
