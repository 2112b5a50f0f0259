//! The state that tells `session::node_search` when to ask further nodes for views: whether the
//! client has a working stream, and how long calls can wait for one.

use std::time::Duration;

use tokio::sync::{Notify, watch};

#[derive(Debug, Default)]
pub(crate) struct ViewNeeds {
    needs: watch::Sender<Needs>,
    /// Notified when the search has made a node with a quorum the preferred one.
    pub(crate) found: Notify,
}

/// What has happened since the client last had a stream with a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    /// `None`: the client has such a stream.
    pub(crate) watch: Option<SeekingWatch>,
    /// The shortest time that a call had for a view. `None`: no call has needed one.
    pub(crate) wait: Option<Duration>,
    /// Whether a node has answered without a quorum.
    pub(crate) lacks_quorum: bool,
}

/// A watch that has no stream with a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeekingWatch {
    /// The node that it tries.
    pub(crate) node: usize,
    pub(crate) is_offline: bool,
    /// How many circuits were ever added.
    pub(crate) additions: u64,
}

impl ViewNeeds {
    pub(crate) fn subscribe(&self) -> watch::Receiver<Needs> {
        self.needs.subscribe()
    }

    pub(crate) fn on_waiting_call(&self, wait: Duration) {
        self.change(|needs| needs.wait = Some(needs.wait.map_or(wait, |other| other.min(wait))));
    }

    pub(crate) fn on_no_quorum(&self) {
        self.change(|needs| needs.lacks_quorum = true);
    }

    pub(crate) fn on_watch(&self, watch: Option<SeekingWatch>) {
        self.change(|needs| match watch {
            Some(_) => needs.watch = watch,
            None => *needs = Needs::default(),
        });
    }

    fn change(&self, change: impl FnOnce(&mut Needs)) {
        self.needs.send_if_modified(|needs| {
            let before = *needs;
            change(needs);
            *needs != before
        });
    }
}
