//! Selects the successes whose time says something about a queue.
//!
//! A queue delays the quickest calls too. So a call that much quicker ones have overtaken was slow
//! for a reason of its own, such as its path or its host. Each evaluation needs two clients, so
//! that a single one can neither show a queue nor hide it. In a fleet of two, the quicker one is
//! right.

use brama_core::ClusterTime;

use super::demand::LONGEST_CALL;
use super::queue::NOISE;
use super::{Reporter, seconds};

/// Two successes belong to different kinds of calls if their times differ by more than this factor.
const APART: f64 = 3.0;

/// The last success of one client.
#[derive(Clone, Copy, Debug)]
struct Answer {
    /// The low 64 bits of the client's session.
    client: u64,
    at: ClusterTime,
    took: f64,
}

/// The last successes of three clients, the newest first. None of them was overtaken.
#[derive(Debug, Default)]
pub(super) struct LastAnswers([Option<Answer>; 3]);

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
    /// Judges a success that has just ended.
    pub(super) fn evaluate(&mut self, reporter: &Reporter, at: ClusterTime) -> Timing {
        let (client, load, clients) = (reporter.session as u64, &reporter.load, reporter.working);
        let (took, answers) = (load.latency, || self.0.iter().flatten());
        let age = |other: &Answer| other.took + seconds(other.at, at);
        let overtaking = || answers().filter(|other| age(other) < NOISE * took && APART * other.took < took);
        // A client can always discount its own time.
        if overtaking().count() > usize::from(clients > 2) || overtaking().any(|other| other.client == client)
        {
            // After a silence, the age of an answer says nothing about a queue.
            let explained = |other: &Answer| APART * age(other).min(APART * other.took);
            return Timing::Overtaken(overtaking().map(explained).fold(0.0, f64::max));
        }
        let is_recent = |other: &Answer| seconds(other.at, at) < other.took.max(1.0);
        let slower =
            answers().filter(|other| other.client != client && is_recent(other) && other.took > APART * took);
        let others = answers().filter(|other| other.client != client).count();
        let is_doubtful =
            slower.count() >= others.max(2) || (others == 0 && took > LONGEST_CALL && load.timeout_ms == 0);
        let own = answers().position(|other| other.client == client);
        let index = own.unwrap_or(self.0.len() - 1);
        self.0[index] = Some(Answer { client, at, took });
        self.0[..=index].rotate_right(1);
        if is_doubtful {
            Timing::Doubtful
        } else {
            Timing::Typical
        }
    }
}
