//! Delays accepting new connections while the node is busy, so that its current clients are served
//! first.
//!
//! A new client costs about as much as ten views. So after the loss of a node, a stop reaches the
//! most clients in the least time if reports and views go first. A few new connections cost little,
//! and their processes wait for their first view, so they are never delayed.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

/// The time between two looks at the queue of the runtime.
const STEP: Duration = Duration::from_millis(2);
/// New connections wait for at most half of each such period, so that constant load keeps nobody
/// out. That is well within the timeouts of clients.
const PERIOD: Duration = Duration::from_secs(1);
/// The runtime is busy if more tasks wait in its shared queue. A worker moves tasks there when it
/// has over 256.
const FEW_TASKS: usize = 64;
/// Many connections arrive if they exceed a burst of `BURST`, and one more in each `GAP`.
const BURST: u32 = 64;
const GAP: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
pub(crate) struct Precedence {
    period_began: Option<Instant>,
    /// When a whole burst is possible again.
    calm_at: Option<Instant>,
}

impl Precedence {
    /// Waits until the node can accept another connection.
    pub(crate) async fn give_way(&mut self) {
        tokio::task::yield_now().await;
        if self.count_arrival() {
            let runtime = Handle::current().metrics();
            self.wait_while(|| runtime.global_queue_depth() > FEW_TASKS).await;
        }
    }

    /// Returns whether many connections arrive.
    fn count_arrival(&mut self) -> bool {
        let now = Instant::now();
        let calm_at = self.calm_at.map_or(now, |at| at.max(now)) + GAP;
        let are_many = calm_at > now + BURST * GAP;
        if !are_many {
            self.calm_at = Some(calm_at);
        }
        are_many
    }

    async fn wait_while(&mut self, is_busy: impl Fn() -> bool) {
        self.period_began.take_if(|began| began.elapsed() >= PERIOD);
        while is_busy() && self.period_began.get_or_insert_with(Instant::now).elapsed() < PERIOD / 2 {
            tokio::time::sleep(STEP).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_connections_beyond_a_burst_are_many() {
        let mut precedence = Precedence::default();
        for (pause, few) in [(Duration::ZERO, BURST), (3 * GAP, 3), (1000 * GAP, BURST)] {
            tokio::time::sleep(pause).await;
            assert_eq!(
                (0..1000).filter(|_| !precedence.count_arrival()).count(),
                few as usize
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_wait_while_the_node_is_busy_but_at_most_half_of_the_time() {
        let mut precedence = Precedence::default();
        for (pause_ms, busy_ms, waits_ms) in [
            (0, 0, 0),
            (0, 100, 100),
            (0, 9000, 400),
            (400, 9000, 0),
            (100, 9000, 500),
        ] {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let began = Instant::now();
            precedence
                .wait_while(|| began.elapsed().as_millis() < busy_ms)
                .await;
            assert_eq!(began.elapsed().as_millis(), waits_ms);
        }
    }
}
