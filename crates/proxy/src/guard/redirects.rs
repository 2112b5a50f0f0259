//! Counts a redirect and the request that follows it to the same circuit as one call.
//!
//! Otherwise a success would precede each failure of an upstream that redirects to its maintenance
//! page, and the circuit would never open. The proxy cannot know whether a caller will follow. So a
//! redirect is a success until callers are seen to follow. From then on its permit waits for the
//! next request, until a caller does not follow.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use brama_client::OwnedPermit;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// A caller that follows a redirect does so within this time.
const FOLLOW_WITHIN: Duration = Duration::from_secs(1);
const MAX_WAITING: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Redirects {
    /// Lets most requests skip the lock.
    has_waiting: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The oldest first.
    waiting: VecDeque<Redirect>,
    are_followed: bool,
    /// Ends the redirects that nobody follows. It runs while any wait.
    expiry: Option<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
struct Redirect {
    /// The path and the query to which it leads.
    target: Vec<u8>,
    until: Instant,
    permit: Option<OwnedPermit>,
}

impl Redirects {
    /// Remembers a redirect. Takes its permit if a further request is expected.
    pub(crate) fn add(self: &Arc<Self>, target: Vec<u8>, permit: &mut Option<OwnedPermit>) {
        let mut state = self.state.lock();
        if state.waiting.len() < MAX_WAITING {
            let (until, permit) = (
                Instant::now() + FOLLOW_WITHIN,
                permit.take_if(|_| state.are_followed),
            );
            state.waiting.push_back(Redirect {
                target,
                until,
                permit,
            });
            if !self.has_waiting.swap(true, Relaxed) {
                state.expiry = Some(AbortOnDropHandle::new(tokio::spawn(expire(Arc::downgrade(self)))));
            }
        }
    }

    /// The permit of the redirect that a request for `target` follows, if that has left it.
    pub(crate) fn follow(&self, target: &[u8]) -> Option<OwnedPermit> {
        if !self.has_waiting.load(Relaxed) {
            return None;
        }
        let mut state = self.state.lock();
        let index = state
            .waiting
            .iter()
            .position(|redirect| redirect.target == target)?;
        state.are_followed = true;
        state.waiting.remove(index)?.permit
    }

    /// Ends the redirects whose time is over. Returns when the next one is due.
    fn end_expired(&self, now: Instant) -> Option<Instant> {
        let mut state = self.state.lock();
        while let Some(redirect) = state.waiting.pop_front_if(|redirect| redirect.until <= now) {
            state.are_followed = false;
            match redirect.permit {
                Some(probe) if probe.is_probe() => probe.success(),
                // As a success, the time for which it has waited here would count as latency.
                Some(permit) => permit.ignore(),
                None => {}
            }
        }
        self.has_waiting.store(!state.waiting.is_empty(), Relaxed);
        state.waiting.front().map(|redirect| redirect.until)
    }
}

async fn expire(redirects: Weak<Redirects>) {
    while let Some(next) = redirects
        .upgrade()
        .and_then(|all| all.end_expired(Instant::now()))
    {
        sleep_until(next).await;
    }
}
