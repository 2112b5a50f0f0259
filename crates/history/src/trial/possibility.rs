//! A state that the tried circuit can have.

use super::bounds::Bounds;

/// It stands for all circuits whose numbers are within its bounds. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Possibility {
    pub(super) state: State,
    /// Openings in a row, which lengthen the next open period.
    pub(super) openings: Bounds,
    /// The failures in a row that a manual close keeps.
    pub(super) failure_count: Bounds,
    /// The circuit's last opening, unless the answer has that already.
    pub(super) opened_at: Option<Bounds>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum State {
    Closed {
        /// The [position](super::window) at which it closed.
        since: Bounds,
        /// The failures in a row, for each rule that counts some.
        runs: Vec<Bounds>,
    },
    Open {
        until: Bounds,
    },
    HalfOpen {
        until: Bounds,
        successes: Bounds,
        failures: Bounds,
    },
}

impl Possibility {
    pub(super) fn with(&self, state: State) -> Self {
        Self { state, ..*self }
    }

    /// When a timer ends the state.
    pub(super) fn deadline(&self) -> Option<Bounds> {
        match self.state {
            State::Closed { .. } => None,
            State::Open { until } | State::HalfOpen { until, .. } => Some(until),
        }
    }

    /// One possibility that includes both. `None`: they are too different.
    pub(super) fn or(&self, other: &Self) -> Option<Self> {
        let opened_at = match (self.opened_at, other.opened_at) {
            (None, None) => None,
            (own, other) => Some(own?.or(other?)),
        };
        let state = match (&self.state, &other.state) {
            (
                State::Closed { since, runs },
                State::Closed {
                    since: other,
                    runs: others,
                },
            ) => State::Closed {
                since: since.or(*other),
                runs: runs
                    .iter()
                    .zip(others)
                    .map(|(own, other)| own.or(*other))
                    .collect(),
            },
            (State::Open { until }, State::Open { until: other }) => State::Open {
                until: until.or(*other),
            },
            (
                State::HalfOpen {
                    until,
                    successes,
                    failures,
                },
                State::HalfOpen {
                    until: other,
                    successes: good,
                    failures: bad,
                },
            ) => State::HalfOpen {
                until: until.or(*other),
                successes: successes.or(*good),
                failures: failures.or(*bad),
            },
            _ => return None,
        };
        Some(Self {
            state,
            openings: self.openings.or(other.openings),
            failure_count: self.failure_count.or(other.failure_count),
            opened_at,
        })
    }

    /// Adds it to a list, which never has more than two for each state.
    pub(super) fn add_to(self, all: &mut Vec<Self>) {
        match all.iter_mut().find_map(|known| Some((known.or(&self)?, known))) {
            Some((both, known)) => *known = both,
            None => all.push(self),
        }
    }
}
