//! The locked state of the [local breaker](super::local_breaker), and why it decides.

use super::local_breaker::LocalBreaker;

#[derive(Debug, Default)]
pub(super) struct OfflineState {
    /// Exists offline from the first call on, during an overdue hold, and while the client
    /// is suspended.
    breaker: Option<LocalBreaker>,
    /// Incremented for each breaker, so that an outcome is reported only to the one that admitted
    /// its call.
    number: u64,
    /// Whether the breaker decides although the cluster is reachable, see [`super::closed_limit`].
    is_suspended: bool,
    /// The revision of the last suspension of this client.
    suspended_at: u64,
}

impl OfflineState {
    pub(super) fn breaker(&mut self) -> Option<&mut LocalBreaker> {
        self.breaker.as_mut()
    }

    /// The number of the current breaker.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// The breaker with this number, unless it was dropped or replaced.
    pub(super) fn breaker_with(&mut self, number: u64) -> Option<&mut LocalBreaker> {
        self.breaker.as_mut().filter(|_| self.number == number)
    }

    pub(super) fn set_breaker(&mut self, breaker: LocalBreaker) {
        self.number += 1;
        self.breaker = Some(breaker);
    }

    pub(super) fn drop_breaker(&mut self) {
        self.breaker = None;
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Begins the suspension with this revision. Returns false if the client has obeyed it or a
    /// later one: the stream can be behind the responses to reports.
    pub(super) fn begin_suspension(&mut self, revision: u64) -> bool {
        let is_new = revision > self.suspended_at;
        if is_new {
            (self.is_suspended, self.suspended_at) = (true, revision);
        }
        is_new
    }

    pub(super) fn end_suspension(&mut self) {
        self.is_suspended = false;
    }

    /// The revisions of another cluster begin again.
    pub(super) fn forget_revision(&mut self) {
        self.suspended_at = 0;
    }
}
