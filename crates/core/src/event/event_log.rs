//! The log of the newest events, limited in number and bytes. Part of the replicated state.

mod older_changes;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use imbl::Vector;

use self::older_changes::OlderChanges;
use super::recent_changes::RecentChanges;
use crate::event::Event;
use crate::limits::Limits;

/// Events in a chunk, which fills a page of memory. If events were allocated one by one, the memory
/// of the log would become fragmented, and grow although the number of events does not
/// (`scripts/soak`).
const CHUNK_LEN: usize = 4096 / size_of::<Event>();

/// The newest events, with consecutive revisions. Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct EventLog {
    /// All chunks but the last are full.
    chunks: Vector<Arc<Vec<Event>>>,
    /// The number of events at the start of the first chunk that are no longer part of the log.
    /// Their memory is freed with the chunk.
    dropped: usize,
    len: usize,
    /// The revision of the newest event. 0 before the first event.
    revision: u64,
    bytes: u64,
    pub(crate) older: OlderChanges,
    /// Whether the feature level has `older`.
    pub(crate) keeps_changes: bool,
    /// Not replicated.
    pub(crate) changes: RecentChanges,
}

impl EventLog {
    /// Creates a log from the events of a snapshot. `revision` is that of the last one.
    ///
    /// # Errors
    /// If the revisions are not consecutive up to `revision`, or no event could follow.
    pub(crate) fn restore(
        revision: u64,
        events: impl ExactSizeIterator<Item = Event>,
    ) -> Result<Self, &'static str> {
        let next = revision.checked_add(1).ok_or("no revision left")?;
        let first = next
            .checked_sub(events.len() as u64)
            .filter(|first| *first > 0)
            .ok_or("more events than revisions")?;
        let mut log = Self::default();
        for (event, revision) in events.zip(first..) {
            if event.revision != revision {
                return Err("event revisions are not consecutive");
            }
            log.append(event);
        }
        (log.revision, log.older.complete_after) = (revision, first - 1);
        Ok(log)
    }

    /// Adds the older changes of a snapshot.
    ///
    /// # Errors
    /// If their revisions do not rise between `complete_after` and the oldest event.
    pub(crate) fn restore_older(
        &mut self,
        complete_after: u64,
        events: Vec<Event>,
    ) -> Result<(), &'static str> {
        self.older = OlderChanges::restore(complete_after, events, self.oldest())
            .ok_or("older events are out of order")?;
        self.keeps_changes = true;
        let mut changes = RecentChanges::default();
        self.older
            .after(0)
            .chain(self.iter())
            .for_each(|event| changes.follow(event));
        self.changes = changes;
        Ok(())
    }

    /// The revision of the newest event. 0 before the first event.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// The revision of the oldest event in the log. `revision() + 1` if the log is empty.
    pub(crate) fn oldest(&self) -> u64 {
        self.revision + 1 - self.len as u64
    }

    /// The size of all events, see [`Event::cost_bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of events in the log.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Appends an event, and drops the oldest events beyond the limits. The newest always stays.
    pub(crate) fn push(&mut self, event: Event, limits: &Limits) {
        assert_eq!(event.revision, self.revision + 1, "revisions rise by one");
        self.revision = event.revision;
        self.append(event);
        while self.len > 1 && (self.len as u64 > limits.max_events || self.bytes > limits.max_event_bytes) {
            self.drop_oldest();
        }
    }

    fn append(&mut self, event: Event) {
        self.changes.follow(&event);
        self.len += 1;
        self.bytes += event.cost_bytes();
        if let Some(last) = self.chunks.back_mut()
            && last.len() < CHUNK_LEN
        {
            match Arc::get_mut(last) {
                Some(last) => last.push(event),
                // A reader or a snapshot shares the chunk.
                None => *last = Arc::new(chunk(last.iter().cloned().chain([event]))),
            }
            return;
        }
        self.chunks.push_back(Arc::new(chunk([event])));
    }

    fn drop_oldest(&mut self) {
        let oldest = self.chunks.front().and_then(|first| first.get(self.dropped));
        let Some(oldest) = oldest else { return };
        self.bytes -= oldest.cost_bytes();
        if !self.keeps_changes {
            self.older.complete_after = oldest.revision;
        } else if !oldest.is_report() {
            self.older.push(oldest.clone());
        }
        self.len -= 1;
        self.dropped += 1;
        if self.dropped == CHUNK_LEN {
            self.chunks.pop_front();
            self.dropped = 0;
        }
    }

    /// At most `max` events after revision `after`. Empty if there are none yet.
    pub(crate) fn after(&self, after: u64, max: usize) -> Result<Vec<KeptEvent>, Compacted> {
        if after >= self.revision {
            return Ok(Vec::new());
        }
        let oldest = self.oldest();
        if after + 1 < oldest {
            return Err(Compacted { oldest });
        }
        let skip = (after + 1 - oldest) as usize;
        let mut events = Vec::with_capacity(max.min(self.len - skip));
        let positions = self.positions(skip).take(max);
        events.extend(positions.map(|(chunk, index)| KeptEvent {
            chunk: chunk.clone(),
            index,
        }));
        Ok(events)
    }

    /// At most `max` events after revision `after`, without the reports that have left the log.
    pub(crate) fn changes_after(&self, after: u64, max: usize) -> Result<Vec<KeptEvent>, Compacted> {
        if after < self.older.complete_after {
            return Err(Compacted {
                oldest: self.older.complete_after + 1,
            });
        }
        let older: Vec<_> = self
            .older
            .after(after)
            .take(max)
            .cloned()
            .map(KeptEvent::from)
            .collect();
        if older.is_empty() {
            self.after(after.max(self.oldest() - 1), max)
        } else {
            Ok(older)
        }
    }

    /// Reads a part of the oldest events, so that the processor loads them into its caches before
    /// they are dropped. The returned value has no meaning.
    pub(crate) fn prefetch_oldest(&self, count: usize) -> u64 {
        self.iter()
            .take(count)
            .map(|event| event.cost_bytes().wrapping_add(event.count))
            .fold(0, u64::wrapping_add)
    }

    /// Removes the newest event, which is an intended fault: see [`crate::mutants`].
    #[cfg(feature = "mutants")]
    pub(crate) fn lose_newest(&mut self) {
        if let Some(last) = self.chunks.back_mut()
            && let Some(lost) = Arc::make_mut(last).pop()
        {
            self.len -= 1;
            self.bytes -= lost.cost_bytes();
            if last.is_empty() {
                self.chunks.pop_back();
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Event> {
        self.iter_after(self.oldest().saturating_sub(1))
    }

    /// All events in the log after a revision.
    pub(crate) fn iter_after(&self, after: u64) -> impl Iterator<Item = &Event> {
        let skip = (after + 1).saturating_sub(self.oldest());
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        self.positions(skip).filter_map(|(chunk, index)| chunk.get(index))
    }

    /// The chunk and index of each event, without the `skip` oldest ones.
    fn positions(&self, skip: usize) -> impl Iterator<Item = (&Arc<Vec<Event>>, usize)> {
        let skip = self.dropped.saturating_add(skip);
        let (first, start) = (skip / CHUNK_LEN, skip % CHUNK_LEN);
        let chunks = (first..self.chunks.len()).filter_map(|number| self.chunks.get(number));
        chunks.enumerate().flat_map(move |(number, chunk)| {
            let start = if number == 0 { start } else { 0 };
            (start..chunk.len()).map(move |index| (chunk, index))
        })
    }
}

impl PartialEq for EventLog {
    fn eq(&self, other: &Self) -> bool {
        (self.revision, self.len, &self.older) == (other.revision, other.len, &other.older)
            && self.iter().eq(other.iter())
    }
}

/// Allocates the whole chunk at once, so that it never grows.
fn chunk(events: impl IntoIterator<Item = Event>) -> Vec<Event> {
    let mut chunk = Vec::with_capacity(CHUNK_LEN);
    chunk.extend(events);
    chunk
}

/// An event of the log, shared instead of copied. It keeps the other events of its chunk in memory.
/// To store an event for long, store a [detached](KeptEvent::detached) copy.
#[derive(Clone)]
pub struct KeptEvent {
    chunk: Arc<Vec<Event>>,
    index: usize,
}

impl KeptEvent {
    /// A copy that keeps no other events in memory.
    pub fn detached(&self) -> Self {
        (**self).clone().into()
    }
}

impl From<Event> for KeptEvent {
    fn from(event: Event) -> Self {
        Self {
            chunk: Arc::new(vec![event]),
            index: 0,
        }
    }
}

impl Deref for KeptEvent {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.chunk[self.index]
    }
}

impl PartialEq for KeptEvent {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for KeptEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// The event log no longer has the requested events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("events up to revision {} are no longer kept", oldest - 1)]
pub struct Compacted {
    /// The revision of the oldest event in the log. Events after `oldest - 1` can be read.
    pub oldest: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::EventKind;
    use crate::types::time::ClusterTime;

    fn event(revision: u64) -> Event {
        Event {
            revision,
            time: ClusterTime::from_micros(revision),
            kind: EventKind::Failure,
            failure_count: 1,
            reason: Some("x".repeat(revision as usize % 7).into()),
            generation: 1,
            count: 1,
            ..Event::default()
        }
    }

    fn limits(max_events: u64) -> Limits {
        Limits {
            max_events,
            ..Limits::default()
        }
    }

    /// Compares logs of about the size of a chunk with a vector. Every event is shared with a
    /// reader and every state has a clone.
    #[test]
    fn contains_the_newest_events_for_all_positions_in_a_chunk() {
        for kept in [1, 2, CHUNK_LEN - 1, CHUNK_LEN, CHUNK_LEN + 1, 3 * CHUNK_LEN + 5] {
            let mut log = EventLog::default();
            let mut clones = Vec::new();
            for revision in 1..=(5 * CHUNK_LEN as u64) {
                log.push(event(revision), &limits(kept as u64));
                let oldest = revision.saturating_sub(kept as u64) + 1;
                let expected: Vec<Event> = (oldest..=revision).map(event).collect();
                assert!(log.iter().eq(&expected), "{kept} kept, at {revision}");
                assert_eq!((log.len(), log.oldest()), (expected.len(), oldest));
                assert_eq!(log.bytes(), expected.iter().map(Event::cost_bytes).sum::<u64>());
                for after in oldest - 1..=revision + 1 {
                    let rest = log.after(after, usize::MAX).expect("kept");
                    let read: Vec<u64> = rest.iter().map(|event| event.revision).collect();
                    assert_eq!(read, (after + 1..=revision).collect::<Vec<_>>());
                    assert_eq!(log.after(after, 2).expect("kept"), rest[..rest.len().min(2)]);
                    assert!(log.iter_after(after).map(|event| event.revision).eq(read));
                }
                if oldest > 1 {
                    assert_eq!(log.after(oldest - 2, 1), Err(Compacted { oldest }));
                }
                let restored = EventLog::restore(revision, expected.clone().into_iter()).expect("in order");
                assert_eq!(restored, log);
                assert_eq!(restored.bytes(), log.bytes());
                clones.push((log.clone(), expected));
            }
            for (clone, expected) in clones {
                assert!(clone.iter().eq(&expected), "a clone must not change");
            }
        }
    }

    #[test]
    fn events_without_consecutive_revisions_are_rejected() {
        let restore = |revision, events: Vec<u64>| {
            let events: Vec<_> = events.into_iter().map(event).collect();
            EventLog::restore(revision, events.into_iter())
        };
        assert!(restore(3, vec![2, 3]).is_ok());
        assert!(restore(3, vec![1, 3]).is_err());
        assert!(restore(3, vec![1, 2]).is_err());
        assert!(restore(1, vec![0, 1]).is_err(), "there is no revision 0");
        assert!(restore(0, vec![1]).is_err());
        assert!(restore(u64::MAX, vec![]).is_err(), "no event can follow");
    }

    /// Every 8 bytes more add 0.8 MiB to a log of 100,000 events.
    #[test]
    fn an_event_takes_at_most_176_bytes() {
        assert!(size_of::<Event>() <= 176, "{} bytes", size_of::<Event>());
    }
}
