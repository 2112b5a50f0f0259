//! Whether the cluster is reachable, and what the client decides while it is not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, ReentrantMutex};
use tokio::sync::broadcast;

/// Events that are kept for a slow reader of
/// [`Client::health_events`](crate::Client::health_events).
const MAX_EVENTS: usize = 16;

/// Whether a client has contact to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// No circuit is in use yet, or the cluster has not sent the states yet.
    Connecting,
    /// A node with a quorum sends the changes of the circuits in use.
    Connected,
    /// No node with a quorum has responded for
    /// [`unreachable_after`](crate::ClientBuilder::unreachable_after), or the client
    /// [has stopped](Health::has_stopped). The client decides as
    /// [`OnUnreachable`](crate::OnUnreachable) says.
    Degraded,
    /// The client [has no cluster](crate::ClientBuilder::standalone).
    Standalone,
}

/// The result of [`Client::health`](crate::Client::health).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The current mode.
    pub mode: Mode,
    /// How long the client has been in this mode.
    pub since: Duration,
    /// The time since a node with a quorum last confirmed the cached states. Healthy nodes do that
    /// every few seconds. `None`: none has done so yet.
    pub staleness: Option<Duration>,
    /// The cache includes all events up to this revision. 0: none yet.
    pub revision: u64,
    /// The tokio runtime in which the client was first used has ended, and with it the client's
    /// tasks. The client stays in [`Mode::Degraded`] and reports nothing. Create another one in a
    /// runtime that lasts.
    pub has_stopped: bool,
}

/// A change of the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthEvent {
    /// The cluster is unreachable. From now on the client decides as
    /// [`OnUnreachable`](crate::OnUnreachable) says.
    Degraded,
    /// The cluster is reachable again and has sent the states of all circuits in use.
    Recovered {
        /// How long the client was offline.
        after: Duration,
    },
}

/// The mode of a client.
#[derive(Debug)]
pub(crate) struct Connectivity {
    /// Held while the mode and the circuits change, so that nobody reads a mode that calls do not
    /// obey yet. Reentrant, because the program's log or metrics may read the health meanwhile.
    changing: ReentrantMutex<()>,
    state: Mutex<State>,
    is_degraded: AtomicBool,
    has_stopped: AtomicBool,
    /// Whether it was logged that the client has stopped.
    stop_is_logged: AtomicBool,
    events: broadcast::Sender<HealthEvent>,
    /// Whether the client is connected, after each change of the mode.
    online: broadcast::Sender<bool>,
}

#[derive(Debug)]
struct State {
    mode: Mode,
    since: Instant,
    last_contact: Option<Instant>,
}

impl Default for Connectivity {
    fn default() -> Self {
        // The series exists before the first outage.
        #[cfg(feature = "metrics")]
        crate::base::metrics::set_degraded(false);
        let state = State {
            mode: Mode::Connecting,
            since: Instant::now(),
            last_contact: None,
        };
        Self {
            changing: ReentrantMutex::new(()),
            state: Mutex::new(state),
            is_degraded: AtomicBool::new(false),
            has_stopped: AtomicBool::new(false),
            stop_is_logged: AtomicBool::new(false),
            events: broadcast::Sender::new(MAX_EVENTS),
            online: broadcast::Sender::new(MAX_EVENTS),
        }
    }
}

impl Connectivity {
    pub(crate) fn enter_standalone(&mut self) {
        self.state.get_mut().mode = Mode::Standalone;
        *self.is_degraded.get_mut() = true;
    }

    /// For each change of the mode from now on, whether the client is connected after it.
    pub(crate) fn online_changes(&self) -> broadcast::Receiver<bool> {
        self.online.subscribe()
    }

    pub(crate) fn is_degraded(&self) -> bool {
        self.is_degraded.load(Ordering::Acquire)
    }

    /// Whether the client's tasks have ended with their runtime.
    pub(crate) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Acquire)
    }

    /// Logs once that the client has stopped. Only its further use is a mistake: when a program
    /// ends, its runtime may end before the client.
    pub(crate) fn log_if_stopped(&self) {
        if self.has_stopped() && !self.stop_is_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the runtime of this client has ended: the client decides alone and reports nothing; \
                 create it in a runtime that lasts"
            );
        }
    }

    pub(crate) fn health(&self, revision: impl FnOnce() -> u64) -> Health {
        self.log_if_stopped();
        let _unchanged = self.changing.lock();
        let revision = revision();
        let state = self.state.lock();
        Health {
            mode: state.mode,
            since: state.since.elapsed(),
            staleness: state.last_contact.map(|at| at.elapsed()),
            revision,
            has_stopped: self.has_stopped(),
        }
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<HealthEvent> {
        self.events.subscribe()
    }

    /// A node with a quorum sent a message.
    pub(crate) fn on_contact(&self) {
        self.state.lock().last_contact = Some(Instant::now());
    }

    /// Programs see the new mode only after `update_circuits`.
    pub(crate) fn enter_connected(&self, update_circuits: impl FnOnce()) {
        let _changing = self.changing.lock();
        self.on_contact();
        let is_new = self.state.lock().mode != Mode::Connected;
        let was_degraded_for = self.enter(Mode::Connected);
        update_circuits();
        if is_new {
            let _ = self.online.send(true);
        }
        if let Some(after) = was_degraded_for {
            tracing::info!(?after, "the cluster is reachable again");
            let _ = self.events.send(HealthEvent::Recovered { after });
        }
    }

    /// Programs see the new mode only after `update_circuits`.
    pub(crate) fn enter_degraded(&self, update_circuits: impl FnOnce()) {
        let _changing = self.changing.lock();
        let is_new = !self.is_degraded();
        if is_new && !self.has_stopped() {
            tracing::warn!("the cluster is unreachable; the client decides alone");
        }
        self.enter(Mode::Degraded);
        update_circuits();
        if is_new {
            let _ = self.events.send(HealthEvent::Degraded);
            let _ = self.online.send(false);
        }
    }

    /// The client's tasks have ended. The caller takes the client offline.
    pub(crate) fn stop(&self) {
        self.has_stopped.store(true, Ordering::Release);
    }

    /// Returns how long the client was offline, if this ends that time.
    fn enter(&self, mode: Mode) -> Option<Duration> {
        let mut state = self.state.lock();
        let before = state.mode;
        if before == mode || before == Mode::Standalone {
            return None;
        }
        let lasted = state.since.elapsed();
        (state.mode, state.since) = (mode, Instant::now());
        self.is_degraded.store(mode == Mode::Degraded, Ordering::Release);
        #[cfg(feature = "metrics")]
        crate::base::metrics::set_degraded(mode == Mode::Degraded);
        (before == Mode::Degraded).then_some(lasted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_announced_after_the_circuits_are_updated() {
        let connectivity = Connectivity::default();
        let mut events = connectivity.events();
        for mode in [Mode::Degraded, Mode::Connected] {
            let is_updated = AtomicBool::new(false);
            let update = || {
                // The other thread has time to read the mode too early.
                std::thread::sleep(Duration::from_millis(50));
                assert!(events.is_empty());
                assert_eq!(connectivity.health(|| 0).mode, mode, "a log may read it");
                is_updated.store(true, Ordering::SeqCst);
            };
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while connectivity.health(|| 0).mode != mode {
                        std::thread::yield_now();
                    }
                    assert!(is_updated.load(Ordering::SeqCst), "{mode:?}");
                });
                match mode {
                    Mode::Degraded => connectivity.enter_degraded(update),
                    _ => connectivity.enter_connected(update),
                }
            });
            events.try_recv().expect("an event");
        }
    }
}
