//! Decides when the client reads changed policies from an older cluster.
//!
//! An event says that a policy has changed, but only a new watch brings the new policy. Opening a
//! watch for each such event would overload the nodes. A bulk command changes thousands of policies
//! within a second, and a profile changes those of all clients at once. So a client reads policies
//! at most once in each interval, and the clients spread over that interval.

use std::time::Duration;

use tokio::time::Instant;

use crate::base::random;

const INTERVAL: Duration = Duration::from_secs(1);
/// Changes that follow each other closely are read together.
const MIN_DELAY: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct PolicyRefresh {
    due_at: Option<Instant>,
    last_at: Option<Instant>,
}

impl PolicyRefresh {
    /// An event has changed policies. `for_all`: perhaps those of all circuits. Then all clients of
    /// the cluster have received it.
    pub(super) fn request(&mut self, for_all: bool) {
        let spread = if for_all {
            INTERVAL.mul_f64(random::random())
        } else {
            Duration::ZERO
        };
        let soon = Instant::now() + spread.max(MIN_DELAY);
        let at = self.last_at.map_or(soon, |last| soon.max(last + INTERVAL));
        self.due_at = Some(self.due_at.map_or(at, |due| due.min(at)));
    }

    /// When to open another watch.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Another watch is opened now. It will have all policies.
    pub(super) fn begin(&mut self) {
        if self.due_at.take().is_some() {
            self.last_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_change_is_read_at_once_and_many_changes_together() {
        let began = Instant::now();
        let mut refresh = PolicyRefresh::default();
        let mut reads = Vec::new();
        // A bulk command changes a circuit each millisecond.
        for _ in 0..2500 {
            refresh.request(false);
            tokio::time::advance(Duration::from_millis(1)).await;
            if refresh.due_at().is_some_and(|due| due <= Instant::now()) {
                refresh.begin();
                reads.push(began.elapsed().as_millis());
            }
        }
        assert_eq!(reads, [2, 1002, 2002]);
        assert!(refresh.due_at().is_some(), "the last changes are read, too");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_spread_over_the_interval() {
        let delays: Vec<_> = (0..1000)
            .map(|_| {
                let mut refresh = PolicyRefresh::default();
                refresh.request(true);
                refresh.due_at().expect("it is due") - Instant::now()
            })
            .collect();
        let early = delays.iter().filter(|delay| **delay < INTERVAL / 2).count();
        assert!((400..600).contains(&early), "{early}");
        assert!(delays.iter().all(|delay| *delay <= INTERVAL));
    }
}
