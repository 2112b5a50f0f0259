//! Remembers for one stream which of its circuits need a new view.
//!
//! A queue of views would grow without limit for a slow client. So a [`Watcher`] has only one bit
//! for each circuit, its mark, which the circuit's [feed](crate::feed) sets. When the stream can
//! send, it builds the current views of the marked circuits, and so skips those in between.

use std::sync::Arc;
use std::task::Waker;

use brama_core::CircuitName;

use crate::clients::ClientId;
use crate::view::Known;

/// When streams send a changed view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deliver {
    /// At once: the task that sends the messages of the stream is woken.
    Now,
    /// With the stream's next message. At the latest, that is its heartbeat.
    WithHeartbeat,
}

impl Deliver {
    pub(crate) fn now_if(is_urgent: bool) -> Self {
        if is_urgent { Self::Now } else { Self::WithHeartbeat }
    }
}

/// One circuit that a stream watches. A node has millions of these values, so the type is small.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The name of the circuit, which all streams share.
    pub(crate) name: Arc<CircuitName>,
    /// The view that the client has.
    pub(crate) known: Known,
}

/// One stream, with what the node needs to tell it of changes.
#[derive(Debug)]
pub(crate) struct Watcher {
    /// The client of the stream. A client has two streams while it replaces one.
    pub(crate) client: ClientId,
    /// The last sessions of the client, as far as this node knows them. The newest is at the end. A
    /// suspension names a session.
    pub(crate) sessions: Vec<u128>,
    pub(crate) circuits: Box<[Watched]>,
    /// The circuits whose views may have changed.
    pub(crate) marks: Marks,
    /// The circuits that the client has reported in this period, and their number in the last one.
    pub(crate) reported: (Marks, usize),
    /// The epoch of [`Feeds`](crate::feeds::Feeds) when the stream last took its marks.
    pub(crate) epoch: u32,
    /// Whether the client has the default policy of the cluster.
    pub(crate) has_defaults: bool,
    /// The cap on all shares that the client was last told.
    pub(crate) max_share: f64,
    /// Wakes the task that sends the messages of the stream.
    pub(crate) wake: Waker,
}

impl Watcher {
    pub(crate) fn mark(&mut self, index: usize, when: Deliver) {
        self.marks.insert(index);
        if when == Deliver::Now {
            self.wake.wake_by_ref();
        }
    }

    /// Notes the session of a report. The list keeps the current and the previous session, because
    /// a client obeys a suspension of either.
    pub(crate) fn on_session(&mut self, session: u128) {
        if !self.sessions.contains(&session) {
            self.sessions.drain(..self.sessions.len().saturating_sub(1));
            self.sessions.push(session);
        }
    }
}

/// A set of indexes, with a bit for each.
#[derive(Debug)]
pub(crate) struct Marks(Box<[u64]>);

impl Marks {
    /// The set of all indexes below `count`. No other index can be inserted.
    pub(crate) fn all(count: usize) -> Self {
        let word = |first: usize| u64::MAX >> (64 - (count - first).min(64));
        Self((0..count).step_by(64).map(word).collect())
    }

    /// An empty set for the indexes below `count`.
    pub(crate) fn none(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)].into())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Empties the set, and returns how many indexes it had.
    pub(crate) fn clear(&mut self) -> usize {
        let len = self.len();
        self.0.fill(0);
        len
    }

    pub(crate) fn insert(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    pub(crate) fn pop_first(&mut self) -> Option<usize> {
        let (position, word) = self.0.iter_mut().enumerate().find(|(_, word)| **word != 0)?;
        let bit = word.trailing_zeros() as usize;
        *word &= *word - 1;
        Some(position * 64 + bit)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_taken_in_order() {
        for count in [0, 1, 63, 64, 65, 1000] {
            let mut marks = Marks::all(count);
            assert!(std::iter::from_fn(|| marks.pop_first()).eq(0..count));
            assert!(marks.is_empty());
        }
    }

    #[test]
    fn a_watched_circuit_is_small() {
        assert!(size_of::<Watched>() <= 40);
    }
}
