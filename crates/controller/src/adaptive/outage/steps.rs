//! Times the probing during an outage. It pauses after each failure, and then doubles the admitted
//! calls step by step.

use brama_core::ClusterTime;

use crate::adaptive::numbers::{REGULAR_REPORT_TIME, STEP_VIEWS_PER_SECOND};
use crate::adaptive::{Fleet, after, seconds};
use crate::tuning::REPORT_TIME;

/// The factor by which each step widens the search.
pub(super) const STEP_FACTOR: f64 = 2.0;
/// The shortest step, in seconds. The calls of a step need that time to show in the reports.
const SHORTEST_STEP: f64 = REPORT_TIME / 2.0;
/// A step lasts this many times as long as its views need. On busy nodes, the reports of its calls
/// wait behind those views. The views of a further step would delay them again.
const VIEW_TIMES_PER_STEP: f64 = 4.0;
/// The fleet is silent after this many seconds without rejections. By then, a regular report is
/// clearly late.
const SILENT_FLEET_TIME: f64 = 1.5 * REGULAR_REPORT_TIME;

/// The times from which the steps of a search follow.
#[derive(Debug)]
pub(super) struct Steps {
    /// The start of the last pause: the last failure, or the last end of a round.
    pub(super) paused_at: ClusterTime,
    /// The time from which the steps count. It is later than `paused_at` by the time without
    /// rejections.
    counted_from: ClusterTime,
    /// The last report in which any call has begun or ended.
    pub(super) called_at: ClusterTime,
    /// The last report with rejections.
    pub(super) rejected_at: ClusterTime,
    /// The number of silences that rejections have ended since the last failure.
    silences: f64,
}

/// How a search grows.
pub(super) struct Schedule<StepTime> {
    /// The seconds before the first step.
    pub(super) pause: f64,
    /// Maps a factor to the seconds in which a few calls begin at that factor.
    pub(super) step_time: StepTime,
    /// The seconds for which each step also waits, until its calls have failed.
    pub(super) time_to_fail: f64,
    /// The factor at which the steps end.
    pub(super) max_factor: f64,
}

/// How far a search has grown.
pub(super) struct Growth {
    /// 0 during the pause, then 1, and [`STEP_FACTOR`] times as much after each step.
    pub(super) factor: f64,
    /// When the factor can change without a report.
    pub(super) changes_at: Option<ClusterTime>,
}

impl Steps {
    pub(super) fn new(now: ClusterTime) -> Self {
        Self {
            paused_at: now,
            counted_from: now,
            called_at: now,
            rejected_at: now,
            silences: 0.0,
        }
    }

    /// Follows a report with rejections. A silence before it does not count for the steps.
    pub(super) fn on_rejections(&mut self, at: ClusterTime) {
        let silence = self.silence(at);
        self.counted_from = after(self.counted_from, silence);
        self.rejected_at = at;
        self.silences += f64::from(silence > 0.0);
    }

    /// Follows the success or the failure of an admitted call.
    pub(super) fn on_outcomes(&mut self, at: ClusterTime) {
        self.restart(at);
        self.silences = 0.0;
    }

    /// Begins a pause, after which the steps begin again.
    pub(super) fn restart(&mut self, at: ClusterTime) {
        self.paused_at = at;
        self.counted_from = at;
    }

    /// The seconds by which the next report with rejections is late at `at`.
    pub(super) fn silence(&self, at: ClusterTime) -> f64 {
        (seconds(self.rejected_at.max(self.counted_from), at) - REGULAR_REPORT_TIME).max(0.0)
    }

    /// How far the search has grown by now.
    pub(super) fn growth(&self, schedule: &Schedule<impl Fn(f64) -> f64>, fleet: &Fleet) -> Growth {
        let mut growth = self.growth_by_steps(schedule, fleet);
        if self.called_at > self.paused_at {
            return growth;
        }
        // A silent fleet can return all at once. So it keeps only one step for each rare caller.
        let silent_at = after(self.rejected_at, SILENT_FLEET_TIME);
        if silent_at <= fleet.now {
            growth.factor = growth.factor.min(self.silences.exp2());
        } else {
            growth.changes_at = Some(growth.changes_at.map_or(silent_at, |at| at.min(silent_at)));
        }
        growth
    }

    fn growth_by_steps(&self, schedule: &Schedule<impl Fn(f64) -> f64>, fleet: &Fleet) -> Growth {
        let pause_ends_at = after(self.paused_at, schedule.pause);
        if fleet.now < pause_ends_at {
            return Growth {
                factor: 0.0,
                changes_at: Some(pause_ends_at),
            };
        }
        let view_time = fleet.demand.clients / STEP_VIEWS_PER_SECOND;
        let shortest = (VIEW_TIMES_PER_STEP * view_time).max(SHORTEST_STEP);
        let mut step_at = after(self.counted_from, schedule.pause);
        let mut factor = 1.0;
        while factor < schedule.max_factor {
            let length = (schedule.step_time)(factor).max(shortest) + schedule.time_to_fail;
            step_at = after(step_at, length);
            if fleet.now < step_at {
                return Growth {
                    factor,
                    changes_at: Some(step_at),
                };
            }
            // A step is needed only while calls are rejected.
            if step_at > after(self.rejected_at, REGULAR_REPORT_TIME) {
                break;
            }
            factor *= STEP_FACTOR;
        }
        Growth {
            factor,
            changes_at: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adaptive::demand::Demand;
    use crate::adaptive::traffic::Traffic;

    /// The factor of a search among this many clients that reject calls, and report no outcome.
    fn factor_after(time: f64, clients: f64) -> f64 {
        let began_at = ClusterTime::from_micros(1_700_000_000_000_000);
        let mut steps = Steps::new(began_at);
        for tenth in 0..=(10.0 * time) as u32 {
            steps.on_rejections(after(began_at, f64::from(tenth) / 10.0));
        }
        let mut demand = Demand::equal(3200.0, 0.0);
        demand.clients = clients;
        let schedule = Schedule {
            pause: 0.0,
            step_time: |_| 0.0,
            time_to_fail: 0.0,
            max_factor: 128.0,
        };
        let fleet = Fleet {
            traffic: &Traffic::default(),
            demand: &demand,
            now: after(began_at, time),
        };
        steps.growth(&schedule, &fleet).factor
    }

    #[test]
    fn late_reports_of_a_large_fleet_do_not_widen_its_stop() {
        assert_eq!(factor_after(1.5, 4000.0), 1.0);
    }

    #[test]
    fn a_search_without_outcomes_grows_in_any_fleet() {
        assert_eq!(factor_after(1.0, 300.0), 128.0);
        assert_eq!(factor_after(4.0, 4000.0), 4.0);
    }
}
