//! Checks that clients call a recovered dependency again (G17).
//!
//! A client is *due* at the later of two times: the end of the open period in its last view, and
//! the first call of its twin to the recovered dependency. Its delay is the time from then until
//! its last rejection. So a probe or a trickle between rejections does not end the delay.

use super::twin::Twin;
use crate::findings::Findings;
use crate::speed::{self, Speed};
use crate::time::{Micros, micros, show_ms};

const MAX_DELAY: std::time::Duration = std::time::Duration::from_secs(10);
/// A rejection after this many calls in a row does not count: nearly all calls pass.
const STRAY_AFTER: usize = 19;
/// A timeline shows at most this many runs of equal decisions.
const MAX_RUNS: usize = 12;

/// A call that a program wanted to make.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// When the client decided.
    pub at: Micros,
    /// Whether the dependency was up.
    pub would_succeed: bool,
    /// What the client decided.
    pub decision: Decision,
    /// The decision in the client's words. It only explains findings.
    pub label: String,
}

/// What a client did with an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It made the call.
    Made,
    /// It rejected the call, because its view has an open period.
    Open {
        /// The generation of the view.
        generation: u64,
        /// When the client expects the end of the period.
        until: Micros,
    },
    /// It made no call, for any other reason.
    Rejected,
}

/// Clients that call one dependency in the same way.
#[derive(Clone, Debug)]
pub struct Callers {
    /// Describes them in findings.
    pub name: String,
    /// The open period of their twins.
    pub expiry: Micros,
    /// When the dependency recovered.
    pub recovered_at: Micros,
    /// The number of calls after the last rejection which show that a client calls again.
    pub min_calls: usize,
    /// The attempts of each client, in order.
    pub attempts: Vec<Vec<Attempt>>,
}

/// How far a client is, with its delay. A greater one is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Calls(Micros),
    /// Its twin does not call either.
    NotDue,
    Rejects(Micros),
}

impl Callers {
    /// Whether [`Callers::check`] needs no further attempts.
    pub fn is_decided(&self) -> bool {
        match self.worst() {
            Standing::Calls(_) => true,
            Standing::NotDue => false,
            Standing::Rejects(delay) => delay > micros(speed::patience(MAX_DELAY)),
        }
    }

    /// Judges the client with the longest delay.
    pub fn check(&self) -> Findings {
        let (mut findings, name) = (Findings::default(), &self.name);
        match self.worst() {
            Standing::Calls(delay) => {
                findings.limit(
                    "G17",
                    &format!("{name} call again after"),
                    delay,
                    micros(MAX_DELAY),
                );
            }
            Standing::Rejects(delay) if self.is_decided() => {
                let all = self.attempts.iter().flatten();
                let since: Vec<_> = all.filter(|attempt| attempt.at >= self.recovered_at).collect();
                let made = since.iter().filter(|attempt| attempt.decision == Decision::Made);
                let (delay, made, all) = (show_ms(delay), made.count(), since.len());
                let what = format!(
                    "{name} still reject calls {delay} after a breaker of their own would call; \
                     {made} of {all} calls passed since the recovery"
                );
                findings.broken("G17", what);
            }
            _ => findings.inconclusive(format!("{name} do not call again, but are not overdue yet")),
        }
        for attempts in &self.attempts {
            if let Standing::Calls(delay) | Standing::Rejects(delay) = self.standing(attempts)
                && delay > micros(MAX_DELAY)
            {
                findings.figure(format!("{name}, a late one"), self.timeline(attempts));
            }
        }
        findings
    }

    /// The last runs of equal decisions, in seconds since the recovery.
    fn timeline(&self, attempts: &[Attempt]) -> String {
        let time = |attempt: &Attempt| (attempt.at as f64 - self.recovered_at as f64) / 1e6;
        let runs = attempts.chunk_by(|one, next| one.label == next.label);
        let show = |run: &[Attempt]| {
            let (first, last) = (&run[0], &run[run.len() - 1]);
            format!(
                "{:.1} to {:.1} s: {} {}",
                time(first),
                time(last),
                run.len(),
                first.label
            )
        };
        let shown: Vec<_> = runs.map(show).collect();
        shown[shown.len().saturating_sub(MAX_RUNS)..].join("; ")
    }

    fn worst(&self) -> Standing {
        let standings = self.attempts.iter().map(|attempts| self.standing(attempts));
        standings.max().unwrap_or(Standing::NotDue)
    }

    fn standing(&self, attempts: &[Attempt]) -> Standing {
        let (mut rejected_at, mut in_a_row, mut calls) = (0, 0, 0);
        for attempt in attempts.iter().filter(|attempt| attempt.at >= self.recovered_at) {
            if attempt.decision == Decision::Made {
                (in_a_row, calls) = (in_a_row + 1, calls + 1);
            } else if std::mem::take(&mut in_a_row) < STRAY_AFTER {
                (rejected_at, calls) = (attempt.at, 0);
            }
        }
        let delay = self.due(attempts).map(|due| rejected_at.saturating_sub(due));
        if calls >= self.min_calls {
            Standing::Calls(delay.unwrap_or(0))
        } else {
            delay.map_or(Standing::NotDue, Standing::Rejects)
        }
    }

    /// `None` while the twin has not called the recovered dependency.
    fn due(&self, attempts: &[Attempt]) -> Option<Micros> {
        let mut twin = Twin::new(self.expiry);
        let mut calls = attempts
            .iter()
            .filter(|attempt| twin.attempt(attempt.at, attempt.would_succeed));
        let first = calls.find(|attempt| attempt.at >= self.recovered_at)?;
        Some(first.at.max(end_of_last_period(attempts)))
    }
}

/// A client with an overdue view expects the end at any moment. So its earliest statement counts.
fn end_of_last_period(attempts: &[Attempt]) -> Micros {
    let periods = attempts.iter().filter_map(|attempt| match attempt.decision {
        Decision::Open { generation, until } => Some((generation, until)),
        _ => None,
    });
    let last = periods.max_by_key(|(generation, until)| (*generation, std::cmp::Reverse(*until)));
    last.map_or(0, |(_, until)| until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Verdict;

    const SECOND: Micros = 1_000_000;

    /// One client makes an attempt each second for 100 s. The dependency is down until `recovery`.
    fn callers(expiry: u64, recovery: u64, decide: impl Fn(u64) -> Decision) -> Callers {
        let attempt = |second| Attempt {
            at: second * SECOND,
            would_succeed: second >= recovery,
            decision: decide(second),
            label: String::new(),
        };
        Callers {
            name: "callers".into(),
            expiry: expiry * SECOND,
            recovered_at: recovery * SECOND,
            min_calls: 3,
            attempts: vec![(0..100).map(attempt).collect()],
        }
    }

    fn verdict(expiry: u64, recovery: u64, decide: impl Fn(u64) -> Decision) -> Verdict {
        callers(expiry, recovery, decide).check().verdict()
    }

    fn made_if(is_made: bool) -> Decision {
        if is_made {
            Decision::Made
        } else {
            Decision::Rejected
        }
    }

    fn open(generation: u64, until: u64) -> Decision {
        let until = until * SECOND;
        Decision::Open { generation, until }
    }

    #[test]
    fn a_client_may_be_ten_seconds_later_than_its_twin() {
        // The twin opens at 4 s, and probes at 34 s.
        assert_eq!(verdict(30, 8, |second| made_if(second > 44)), Verdict::Holds);
        assert_eq!(verdict(30, 8, |second| made_if(second > 45)), Verdict::Broken);
    }

    #[test]
    fn a_twin_that_stays_closed_calls_at_once() {
        assert_eq!(verdict(60, 4, |second| made_if(second > 14)), Verdict::Holds);
        assert_eq!(verdict(60, 4, |second| made_if(second > 60)), Verdict::Broken);
    }

    #[test]
    fn the_open_period_of_the_last_view_is_granted() {
        let until = |end: u64| {
            move |second| match second {
                0..5 => open(1, 5),
                _ if second <= end => open(3, 40),
                _ => Decision::Made,
            }
        };
        assert_eq!(verdict(3, 8, until(50)), Verdict::Holds);
        assert_eq!(verdict(3, 8, until(51)), Verdict::Broken);
    }

    #[test]
    fn an_overdue_view_does_not_move_the_limit() {
        assert_eq!(verdict(3, 8, |second| open(1, second.max(9))), Verdict::Broken);
    }

    #[test]
    fn a_trickle_is_not_enough_but_a_stray_rejection_is_no_delay() {
        assert_eq!(verdict(3, 8, |second| made_if(second % 5 != 0)), Verdict::Broken);
        assert_eq!(verdict(3, 8, |second| made_if(second % 20 != 10)), Verdict::Holds);
    }

    #[test]
    fn rejections_that_return_are_a_delay() {
        let relapse = |second| made_if(!(50..55).contains(&second));
        assert_eq!(verdict(3, 8, relapse), Verdict::Broken);
    }

    #[test]
    fn the_worst_client_counts() {
        let mut both = callers(3, 8, |_| Decision::Made);
        both.attempts
            .extend(callers(3, 8, |_| Decision::Rejected).attempts);
        assert_eq!(both.check().verdict(), Verdict::Broken);
    }

    #[test]
    fn a_short_record_has_no_result() {
        for (expiry, recovery) in [(200, 8), (3, 95)] {
            let callers = callers(expiry, recovery, |_| Decision::Rejected);
            assert!(!callers.is_decided());
            assert_eq!(callers.check().verdict(), Verdict::Unknown);
        }
    }
}
