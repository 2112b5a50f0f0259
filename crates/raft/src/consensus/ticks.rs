//! Keeps openraft's timer from waking a node that has nothing to do.
//!
//! openraft ticks five times for each heartbeat, and that is most of the cost of an idle cluster.
//! A tick has two jobs. On a leader it sends the heartbeat, which this module does instead. On
//! other nodes it starts an election, so it is needed only once the leader has fallen silent.

use std::time::Duration;

use tokio::time::Instant;

use super::monitor::CHECK_EVERY;
use crate::options::Timing;
use crate::types::RaftHandle;

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Duty {
    /// It leads a majority.
    Leads,
    /// It has heard from a leader with a majority this long ago.
    Follows(Duration),
    /// It is without a majority.
    Searches,
}

pub(super) struct Ticks {
    heartbeat: Duration,
    /// The silence of the leader after which openraft ticks again. No election is due before.
    max_silence: Duration,
    is_ticking: bool,
    heartbeat_at: Instant,
}

impl Ticks {
    pub(super) fn new(timing: &Timing) -> Self {
        Self {
            heartbeat: timing.heartbeat,
            max_silence: timing.election_max / 4,
            is_ticking: true,
            heartbeat_at: Instant::now(),
        }
    }

    /// Starts or stops the ticks, and sends a heartbeat if one is due. Returns the time by which it
    /// must be called again. A change of the duty also needs a call.
    pub(super) async fn update(&mut self, duty: Duty, raft: &RaftHandle) -> Instant {
        let now = Instant::now();
        if matches!(duty, Duty::Leads) && now >= self.heartbeat_at {
            self.heartbeat_at = now + self.heartbeat;
            // If consensus has stopped, the next metrics say why.
            let _ = raft.trigger().heartbeat().await;
        }
        let rests_until = match duty {
            Duty::Leads => Some(self.heartbeat_at),
            Duty::Follows(silence) if silence < self.max_silence => Some(now + (self.max_silence - silence)),
            Duty::Follows(_) | Duty::Searches => None,
        };
        if std::mem::replace(&mut self.is_ticking, rests_until.is_none()) != self.is_ticking {
            raft.runtime_config().tick(self.is_ticking);
        }
        rests_until.unwrap_or(now + CHECK_EVERY)
    }
}
