//! Measures what a limit does for a fleet: its successes just before the limit, and under it.
//!
//! The figures are only shown. They go into the incident beside the decisions of the limit, so they
//! cause no log entry of their own.

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::incident::{Goodput, LimitEffect};
use brama_core::machine::ControlledCircuit;

/// The seconds that are just before a limit, with the current one. Each client reports in them.
const RECENT_SECONDS: usize = 4;
/// The shortest measurement, and the least that a further one must add, in milliseconds.
const MIN_MEASURED_MS: u64 = 1000;

#[derive(Clone, Copy, Debug, Default)]
struct Successes {
    count: u64,
    /// The successes whose clients state a time.
    timed: u64,
    /// The sum of these times, in microseconds.
    total_us: u64,
}

impl Successes {
    fn plus(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_add(other.count),
            timed: self.timed.saturating_add(other.timed),
            total_us: self.total_us.saturating_add(other.total_us),
        }
    }

    fn within(self, measured_ms: u64) -> Option<Goodput> {
        (measured_ms >= MIN_MEASURED_MS).then(|| Goodput {
            successes: self.count,
            measured_ms,
            latency_us: self.total_us.checked_div(self.timed),
        })
    }
}

/// The limits of one incident.
#[derive(Debug)]
struct Limits {
    incident: u64,
    before: Option<Goodput>,
    under: Successes,
    /// Since when the current limit applies. `None`: none does.
    since: Option<ClusterTime>,
    /// The time for which the earlier limits have applied.
    earlier_ms: u64,
}

/// The successes of one adaptive circuit.
#[derive(Debug)]
pub(crate) struct Meter {
    /// The time of the first report. Its calls are earlier, and do not count.
    began_at: ClusterTime,
    /// The whole seconds from `began_at` to the last entry of `recent`.
    second: u64,
    recent: [Successes; RECENT_SECONDS],
    limits: Option<Box<Limits>>,
}

impl Meter {
    pub(crate) fn new(began_at: ClusterTime) -> Self {
        Self {
            began_at,
            second: 0,
            recent: Default::default(),
            limits: None,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.limits.as_deref().map_or(0, size_of_val)
    }

    /// Counts a report. The time of the client's last success stands for all of them.
    pub(crate) fn count(&mut self, calls: &ReportedCalls, at: ClusterTime) {
        if calls.is_late || at == self.began_at {
            return;
        }
        let count = calls.summary.successes;
        let took_us = (calls.adaptive.and_then(|details| details.load)).map_or(0, |load| load.success_us);
        let added = Successes {
            count,
            timed: if took_us > 0 { count } else { 0 },
            total_us: count.saturating_mul(took_us),
        };
        self.advance(at);
        self.recent[RECENT_SECONDS - 1] = self.recent[RECENT_SECONDS - 1].plus(added);
        if let Some(limits) = &mut self.limits
            && limits.since.is_some()
        {
            limits.under = limits.under.plus(added);
        }
    }

    /// Drops the seconds that are no longer recent.
    fn advance(&mut self, now: ClusterTime) {
        let passed = (self.began_at.ms_until(now) / 1000).saturating_sub(self.second);
        let outdated = passed.min(RECENT_SECONDS as u64) as usize;
        self.recent[..outdated].fill(Successes::default());
        self.recent.rotate_left(outdated);
        self.second += passed;
    }

    /// The successes of the last seconds. The meter must have [advanced](Self::advance) to `now`.
    fn recent(&self, now: ClusterTime) -> Option<Goodput> {
        let first_second = (self.second + 1).saturating_sub(RECENT_SECONDS as u64);
        let sum = self.recent.into_iter().reduce(Successes::plus)?;
        sum.within(self.began_at.plus_ms(1000 * first_second).ms_until(now))
    }

    /// Learns whether a limit applies. Returns the figures if they say more than the incident does.
    pub(crate) fn follow(&mut self, circuit: &ControlledCircuit, now: ClusterTime) -> Option<LimitEffect> {
        let incident = circuit.incident.filter(|_| circuit.level.describes_incidents());
        self.limits
            .take_if(|limits| incident.is_none_or(|incident| incident.id != limits.incident));
        let incident = incident?;
        let is_limited = circuit.shed.is_some_and(|(shed, _)| {
            shed.shedding.capacity.is_some() && shed.shedding.rejects_calls() && !circuit.has_mode
        });
        if is_limited && self.limits.is_none() {
            self.advance(now);
            self.limits = Some(Box::new(Limits {
                incident: incident.id,
                // A controller that has started during the incident has not seen that time.
                before: self.recent(now).filter(|_| self.began_at < incident.started_at),
                under: Successes::default(),
                since: None,
                earlier_ms: 0,
            }));
        }
        let limits = self.limits.as_mut()?;
        let measured_ms = limits.earlier_ms + limits.since.map_or(0, |since| since.ms_until(now));
        match is_limited {
            true => limits.since = limits.since.or(Some(now)),
            false => (limits.since, limits.earlier_ms) = (None, measured_ms),
        }
        let stored = incident.limit_effect.as_deref();
        let is_news = stored.is_none_or(|stored| measured_ms >= stored.under.measured_ms + MIN_MEASURED_MS);
        Some(LimitEffect {
            before: stored.map_or(limits.before, |stored| stored.before),
            under: limits.under.within(measured_ms).filter(|_| is_news)?,
        })
    }
}
