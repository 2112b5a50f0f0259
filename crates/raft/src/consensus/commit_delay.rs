//! Raises the throughput of writes by delaying a log entry for up to 1 ms, if that will fill it.
//!
//! An entry costs the nodes much more than one command in it. Now suppose that each client sends
//! its next command as soon as it has a response. The clients then split into two groups: the
//! commands of one are replicated while those of the other wait. So every entry is only half full.
//! To avoid that, the next entry waits until most of the clients have sent their command.
//!
//! The delay needs no configuration. It applies only when the number of clients has been about the
//! same for several entries in a row, which does not happen by chance. If a delay fills no entry,
//! twice as many such entries are needed before the next one. PostgreSQL's `commit_delay` with
//! `commit_siblings` has the same purpose.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// With fewer clients, a delay costs more than it saves.
const MIN_SIBLINGS: usize = 8;
/// More clients need so much time that the processors and the disk would be idle meanwhile.
const MAX_SIBLINGS: usize = 512;
/// The timer of the runtime may add a millisecond.
const MAX_DELAY: Duration = Duration::from_millis(1);
/// Least and largest number of entries in a row that must confirm the number of clients.
const CONFIRMATIONS: [u32; 2] = [8, 4096];

/// Number of waiting commands that ends the delay.
fn enough(siblings: usize) -> usize {
    siblings - siblings / 8
}

/// Counts that differ by at most this are treated as equal.
fn tolerance(siblings: usize) -> usize {
    siblings / 8
}

/// Counts the commands that wait on the leader. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedCommands {
    state: Arc<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    commands: AtomicUsize,
    /// Number of commands at which `reached` is notified. 0 if no delay is active.
    target: AtomicUsize,
    reached: Notify,
}

impl QueuedCommands {
    pub(crate) fn add(&self, commands: usize) {
        let before = self.state.commands.fetch_add(commands, SeqCst);
        let target = self.state.target.load(SeqCst);
        if target > before && target <= before + commands {
            self.state.reached.notify_one();
        }
    }

    pub(crate) fn remove(&self, commands: usize) {
        self.state.commands.fetch_sub(commands, SeqCst);
    }

    fn len(&self) -> usize {
        self.state.commands.load(SeqCst)
    }
}

/// Decides whether the next entry is delayed.
#[derive(Debug)]
pub(crate) struct CommitDelay {
    queued: QueuedCommands,
    /// Clients that had a command in the last entry, or one waiting when it was done.
    siblings: usize,
    /// Number of entries in a row with about this number of clients.
    confirmations: u32,
    required_confirmations: u32,
    /// Set while a delay is active.
    deadline: Option<Instant>,
}

impl CommitDelay {
    pub(crate) fn new(queued: QueuedCommands) -> Self {
        Self {
            queued,
            siblings: 0,
            confirmations: 0,
            required_confirmations: CONFIRMATIONS[0],
            deadline: None,
        }
    }

    /// Call when the replies for an entry with this number of commands are sent.
    pub(crate) fn on_replied(&mut self, commands: usize, now: Instant) {
        let siblings = commands + self.queued.len();
        let is_same = siblings.abs_diff(self.siblings) <= tolerance(self.siblings);
        self.confirmations = if is_same {
            self.confirmations.saturating_add(1)
        } else {
            0
        };
        self.siblings = siblings;
        if (MIN_SIBLINGS..=MAX_SIBLINGS).contains(&siblings)
            && self.confirmations >= self.required_confirmations
        {
            self.deadline = Some(now + MAX_DELAY);
            self.queued.state.target.store(enough(siblings), SeqCst);
        }
    }

    /// Whether the next entry has to wait.
    pub(crate) fn is_active(&mut self) -> bool {
        if self.deadline.is_some() && self.queued.len() >= enough(self.siblings) {
            self.required_confirmations = (self.required_confirmations / 2).max(CONFIRMATIONS[0]);
            self.cancel();
        }
        self.deadline.is_some()
    }

    /// Returns when enough commands wait, or after the longest delay.
    pub(crate) async fn wait(&mut self) {
        let Some(deadline) = self.deadline else { return };
        let reached = self.queued.state.reached.notified();
        if tokio::time::timeout_at(deadline, reached).await.is_err() {
            self.confirmations = 0;
            self.required_confirmations = (self.required_confirmations * 2).min(CONFIRMATIONS[1]);
            self.cancel();
        }
    }

    pub(crate) fn cancel(&mut self) {
        self.deadline = None;
        self.queued.state.target.store(0, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates `entries` with half of the clients each, while the commands of the others wait.
    fn observe(delay: &mut CommitDelay, queued: &QueuedCommands, clients: usize, entries: u32) {
        for _ in 0..entries {
            delay.cancel();
            queued.add(clients / 2);
            delay.on_replied(clients - clients / 2, Instant::now());
            queued.remove(clients / 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_number_of_clients_delays_entries_until_most_have_sent_a_command() {
        let queued = QueuedCommands::default();
        let mut delay = CommitDelay::new(queued.clone());
        observe(&mut delay, &queued, 64, CONFIRMATIONS[0]);
        assert!(!delay.is_active(), "too few confirmations");
        observe(&mut delay, &queued, 64, 1);
        queued.add(32);
        assert!(delay.is_active());
        let started = Instant::now();
        let late = async {
            for _ in 0..24 {
                tokio::task::yield_now().await;
                queued.add(1);
            }
        };
        tokio::join!(delay.wait(), late);
        assert_eq!(started.elapsed(), Duration::ZERO);
        assert!(!delay.is_active(), "56 of 64 commands wait");
    }

    #[tokio::test(start_paused = true)]
    async fn a_useless_delay_doubles_the_confirmations_for_the_next_one() {
        let queued = QueuedCommands::default();
        let mut delay = CommitDelay::new(queued.clone());
        observe(&mut delay, &queued, 64, 1);
        for required in [8, 16, 32] {
            observe(&mut delay, &queued, 64, required - 1);
            assert!(!delay.is_active());
            observe(&mut delay, &queued, 64, 1);
            assert!(delay.is_active());
            let started = Instant::now();
            delay.wait().await;
            assert!(started.elapsed() >= MAX_DELAY && started.elapsed() <= 2 * MAX_DELAY);
            assert!(!delay.is_active());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn few_many_or_changing_numbers_of_clients_cause_no_delay() {
        let queued = QueuedCommands::default();
        for clients in [1, 2, MIN_SIBLINGS - 1, MAX_SIBLINGS + 1] {
            let mut delay = CommitDelay::new(queued.clone());
            observe(&mut delay, &queued, clients, 100);
            assert!(!delay.is_active(), "{clients}");
        }
        let mut delay = CommitDelay::new(queued.clone());
        for n in 0..100 {
            observe(&mut delay, &queued, 40 + 30 * (n % 2), 1);
            assert!(!delay.is_active());
        }
    }
}
