//! Selects the successes whose time says something about a queue.
//!
//! A queue delays the quickest calls too. So a call that much quicker ones have overtaken was slow
//! for a reason of its own, such as its path or its host. Each conclusion needs two clients, so
//! that a single one can neither show a queue nor hide it. In a fleet of two, the quicker one is
//! right.

use brama_core::ClusterTime;

use super::demand::DEFAULT_LONGEST_CALL;
use super::queue::LATENCY_NOISE;
use super::{LARGE_WORKING_FLEET, Reporter, seconds};

/// Two successes belong to different kinds of calls if their times differ by more than this factor.
const KIND_FACTOR: f64 = 3.0;
/// The number of clients whose last success is kept: that of the report, and two to compare with.
const KEPT_ANSWERS: usize = 3;
/// The fewest clients that overrule the time of another. One alone can be wrong.
const CONFIRMING_CLIENTS: usize = 2;
/// A success is recent for this many seconds, or for as long as it took.
const RECENT_ANSWER_TIME: f64 = 1.0;

/// The last success of one client.
#[derive(Clone, Copy, Debug)]
struct Answer {
    /// The low 64 bits of the client's session.
    client: u64,
    at: ClusterTime,
    /// The seconds that the call took.
    took: f64,
}

/// The last successes of three clients, the newest first. None of them was overtaken.
#[derive(Debug, Default)]
pub(super) struct LastAnswers([Option<Answer>; KEPT_ANSWERS]);

/// What the time of a success says about a queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Timing {
    Typical,
    /// Calls that began much later have succeeded earlier. The value is the longest time that a
    /// queue explains, in seconds.
    Overtaken(f64),
    /// No other client has a similar time.
    Doubtful,
}

impl LastAnswers {
    /// Counts a success that has just ended, and returns what its time says.
    pub(super) fn count(&mut self, reporter: &Reporter, at: ClusterTime) -> Timing {
        let answer = Answer {
            client: reporter.session as u64,
            at,
            took: reporter.load.latency,
        };
        let timing = self.timing(answer, reporter);
        if !matches!(timing, Timing::Overtaken(_)) {
            self.insert(answer);
        }
        timing
    }

    fn answers(&self) -> impl Iterator<Item = &Answer> {
        self.0.iter().flatten()
    }

    fn timing(&self, Answer { client, at, took }: Answer, reporter: &Reporter) -> Timing {
        let age = |other: &Answer| other.took + seconds(other.at, at);
        let overtaking = || {
            self.answers()
                .filter(|other| age(other) < LATENCY_NOISE * took && KIND_FACTOR * other.took < took)
        };
        let needed = if reporter.working >= LARGE_WORKING_FLEET {
            CONFIRMING_CLIENTS
        } else {
            1
        };
        // A client can always discount its own time.
        if overtaking().count() >= needed || overtaking().any(|other| other.client == client) {
            // After a silence, the age of an answer says nothing about a queue.
            let explained = |other: &Answer| KIND_FACTOR * age(other).min(KIND_FACTOR * other.took);
            return Timing::Overtaken(overtaking().map(explained).fold(0.0, f64::max));
        }
        let others = || self.answers().filter(|other| other.client != client);
        let is_recent = |other: &Answer| seconds(other.at, at) < other.took.max(RECENT_ANSWER_TIME);
        let slower = others().filter(|other| is_recent(other) && other.took > KIND_FACTOR * took);
        let is_doubtful = match others().count() {
            0 => took > DEFAULT_LONGEST_CALL && reporter.load.timeout_ms == 0,
            others => slower.count() >= others.max(CONFIRMING_CLIENTS),
        };
        if is_doubtful {
            Timing::Doubtful
        } else {
            Timing::Typical
        }
    }

    /// Makes an answer the newest. It replaces that of the same client, or else the oldest.
    fn insert(&mut self, answer: Answer) {
        let own = self.answers().position(|other| other.client == answer.client);
        let index = own.unwrap_or(KEPT_ANSWERS - 1);
        self.0[index] = Some(answer);
        self.0[..=index].rotate_right(1);
    }
}
