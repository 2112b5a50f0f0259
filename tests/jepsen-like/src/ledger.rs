//! Records all events that the subscribers receive, and checks their order.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_proto::v1;
use parking_lot::Mutex;

use crate::findings::Findings;
use crate::time::{Clock, Micros};

/// An event, as the first subscriber received it.
#[derive(Clone, Debug)]
pub struct SeenEvent {
    /// The event. Copies of the events share it.
    pub event: Arc<v1::Event>,
    /// When it first arrived at any subscriber.
    pub arrived: Micros,
}

impl SeenEvent {
    /// An event that first arrived at this time.
    pub fn new(event: v1::Event, arrived: Micros) -> Self {
        Self {
            event: Arc::new(event),
            arrived,
        }
    }
}

/// The progress of one subscriber.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The revision of its newest event.
    pub newest: u64,
    /// The number of received events.
    pub events: u64,
    /// How often it connected again.
    pub reconnects: u64,
    /// How often a node reported that missing events were compacted.
    pub compactions: u64,
}

/// The events of all subscribers, which share it.
#[derive(Debug)]
pub struct Ledger {
    clock: Clock,
    deliveries: Mutex<Deliveries>,
}

#[derive(Debug, Default)]
struct Deliveries {
    events: BTreeMap<u64, SeenEvent>,
    /// When each event last arrived at a subscriber, by revision.
    last_arrivals: BTreeMap<u64, Micros>,
    subscribers: BTreeMap<u32, Progress>,
    findings: Findings,
}

impl Ledger {
    /// Creates an empty ledger.
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            deliveries: Mutex::default(),
        }
    }

    /// Records an event for a subscriber. Its revision must follow the subscriber's last one, and
    /// it must be equal for all subscribers.
    pub fn deliver(&self, subscriber: u32, event: v1::Event) {
        let arrived = self.clock.now();
        let mut deliveries = self.deliveries.lock();
        let progress = deliveries.subscribers.entry(subscriber).or_default();
        let expected = progress.newest + 1;
        progress.newest = event.revision;
        progress.events += 1;
        if event.revision != expected {
            let got = event.revision;
            let what = format!("subscriber {subscriber} received revision {got}, expected {expected}");
            deliveries.findings.broken("G7", what);
        }
        deliveries.last_arrivals.insert(event.revision, arrived);
        match deliveries.events.get(&event.revision) {
            None => {
                let revision = event.revision;
                deliveries.events.insert(revision, SeenEvent::new(event, arrived));
            }
            Some(first) if *first.event != event => {
                let what = format!(
                    "revision {} is not the same event for all: subscriber {subscriber} received {event:?}, another one {:?}",
                    event.revision, first.event
                );
                deliveries.findings.broken("G1", what);
            }
            Some(_) => {}
        }
    }

    /// Records a progress message, which says that an unfiltered subscriber has received everything
    /// up to `revision`.
    pub fn progress(&self, subscriber: u32, revision: u64) {
        let mut deliveries = self.deliveries.lock();
        let newest = deliveries.subscribers.entry(subscriber).or_default().newest;
        if revision > newest {
            let what = format!(
                "subscriber {subscriber} received the progress revision {revision}, but its newest event is {newest}"
            );
            deliveries.findings.broken("G7", what);
        }
    }

    /// Records that events before `oldest` were compacted. The subscriber continues with `oldest`.
    pub fn compacted(&self, subscriber: u32, oldest: u64) {
        let mut deliveries = self.deliveries.lock();
        let progress = deliveries.subscribers.entry(subscriber).or_default();
        progress.compactions += 1;
        let newest = progress.newest;
        if oldest <= newest {
            let what = format!(
                "subscriber {subscriber} had revision {newest} and was refused as too old, although the log begins at {oldest}"
            );
            deliveries.findings.broken("G7", what);
        }
        deliveries.subscribers.entry(subscriber).or_default().newest = oldest.saturating_sub(1);
    }

    /// Records that a subscriber connects again.
    pub fn reconnected(&self, subscriber: u32) {
        self.deliveries
            .lock()
            .subscribers
            .entry(subscriber)
            .or_default()
            .reconnects += 1;
    }

    /// Records a broken guarantee that a subscriber found.
    pub fn broken(&self, guarantee: &'static str, what: String) {
        self.deliveries.lock().findings.broken(guarantee, what);
    }

    /// The progress of each subscriber.
    pub fn subscribers(&self) -> BTreeMap<u32, Progress> {
        self.deliveries.lock().subscribers.clone()
    }

    /// The first event after `revision` that `matches`, with its arrival.
    pub fn find_after(&self, revision: u64, matches: impl Fn(&v1::Event) -> bool) -> Option<SeenEvent> {
        let deliveries = self.deliveries.lock();
        let mut later = deliveries.events.range(revision + 1..).map(|(_, seen)| seen);
        later.find(|seen| matches(&seen.event)).cloned()
    }

    /// The event with this revision, if a subscriber received it.
    pub fn event(&self, revision: u64) -> Option<Arc<v1::Event>> {
        let deliveries = self.deliveries.lock();
        deliveries.events.get(&revision).map(|seen| seen.event.clone())
    }

    /// All events until now.
    pub fn events(&self) -> BTreeMap<u64, SeenEvent> {
        self.deliveries.lock().events.clone()
    }

    /// When each event arrived at the last subscriber that received it.
    pub fn last_arrivals(&self) -> BTreeMap<u64, Micros> {
        self.deliveries.lock().last_arrivals.clone()
    }

    /// The number of problems found until now.
    pub fn problems(&self) -> usize {
        self.deliveries.lock().findings.problems()
    }

    /// The number of received events of a type.
    pub fn count(&self, kind: v1::EventType) -> usize {
        let deliveries = self.deliveries.lock();
        deliveries
            .events
            .values()
            .filter(|seen| seen.event.r#type() == kind)
            .count()
    }

    /// All events, and the findings about their delivery.
    pub fn take(&self) -> (BTreeMap<u64, SeenEvent>, Findings) {
        let mut deliveries = self.deliveries.lock();
        (
            deliveries.events.clone(),
            std::mem::take(&mut deliveries.findings),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(revision: u64) -> v1::Event {
        v1::Event {
            revision,
            ..Default::default()
        }
    }

    fn ledger(deliveries: &[(u32, v1::Event)]) -> Ledger {
        let ledger = Ledger::new(Clock::start());
        for (subscriber, event) in deliveries {
            ledger.deliver(*subscriber, event.clone());
        }
        ledger
    }

    fn broken(ledger: &Ledger, guarantee: &str) -> usize {
        ledger.take().1.count(guarantee)
    }

    #[test]
    fn equal_events_in_order_are_accepted() {
        let ledger = ledger(&[(1, event(1)), (2, event(1)), (1, event(2)), (2, event(2))]);
        ledger.progress(1, 2);
        let (events, findings) = ledger.take();
        assert_eq!(events.len(), 2);
        assert_eq!(findings.verdict(), crate::findings::Verdict::Holds);
    }

    #[test]
    fn a_gap_a_duplicate_and_a_difference_are_found() {
        assert_eq!(broken(&ledger(&[(1, event(1)), (1, event(3))]), "G7"), 1);
        assert_eq!(broken(&ledger(&[(1, event(1)), (1, event(1))]), "G7"), 1);
        let other = v1::Event { count: 7, ..event(1) };
        assert_eq!(broken(&ledger(&[(1, event(1)), (2, other)]), "G1"), 1);
    }

    #[test]
    fn progress_must_not_be_ahead_of_what_was_delivered() {
        let ledger = ledger(&[(1, event(1))]);
        ledger.progress(1, 2);
        assert_eq!(broken(&ledger, "G7"), 1);
    }

    #[test]
    fn a_wrong_compaction_is_found() {
        let ledger = ledger(&[(1, event(1))]);
        ledger.compacted(1, 5);
        ledger.deliver(1, event(5));
        assert_eq!(broken(&ledger, "G7"), 0);
        ledger.compacted(1, 5);
        assert_eq!(broken(&ledger, "G7"), 1);
    }
}
