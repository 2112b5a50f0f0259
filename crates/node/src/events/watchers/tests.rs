use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind};
use brama_core::types::time::ClusterTime;
use brama_harness::size::size;

use super::*;

fn name(n: usize) -> CircuitName {
    CircuitName::new(None, &format!("circuit-{n}")).unwrap()
}

fn event(revision: u64, circuit: Option<usize>) -> KeptEvent {
    failure(revision, circuit).into()
}

fn failure(revision: u64, circuit: Option<usize>) -> Event {
    Event {
        revision,
        time: ClusterTime::from_micros(revision),
        name: circuit.map(name),
        kind: EventKind::Failure,
        new_state: Some(StateName::Closed),
        failure_count: 1,
        generation: 1,
        count: 1,
        ..Event::default()
    }
}

/// Successes and failures are more frequent than other events.
fn any_event(rng: &mut StdRng, revision: u64, circuit: Option<usize>) -> KeptEvent {
    let kind = [EventKind::Success, EventKind::Failure, EventKind::CircuitOpened][rng.random_range(0..7) % 3];
    KeptEvent::from(Event {
        kind,
        failure_count: u32::from(kind != EventKind::Success),
        ..failure(revision, circuit)
    })
}

fn is_notified(waker: &Notify) -> bool {
    waker.notified().now_or_never().is_some()
}

/// A subscriber that reads from the index if it can, else from the log, as `Subscription` does.
struct Watcher {
    names: Vec<CircuitName>,
    interest: Interest,
    /// Circuits of which a success can change a decision.
    success_matters: HashSet<CircuitName>,
    id: u64,
    waker: Arc<Notify>,
    position: u64,
    received: Vec<u64>,
    log_reads: usize,
}

impl Watcher {
    fn new(index: &mut WatcherIndex, names: Vec<CircuitName>, position: u64) -> Self {
        Self::with_interest(index, names, Interest::AllEvents, position)
    }

    fn with_interest(
        index: &mut WatcherIndex,
        names: Vec<CircuitName>,
        interest: Interest,
        position: u64,
    ) -> Self {
        let waker = Arc::new(Notify::new());
        Self {
            id: index.add(&names, interest, waker.clone()),
            names,
            interest,
            success_matters: HashSet::new(),
            waker,
            position,
            received: Vec::new(),
            log_reads: 0,
        }
    }

    /// Applies the events before its position, as a snapshot does.
    fn with_snapshot(mut self, log: &[KeptEvent]) -> Self {
        let position = usize::try_from(self.position).unwrap();
        for event in &log[..position.min(log.len())] {
            self.selects(event);
        }
        self
    }

    /// Whether it selects this event. If so, the event is recorded as received.
    fn selects(&mut self, event: &Event) -> bool {
        let Some(name) = &event.name else {
            return self.names.is_empty();
        };
        let event_matters = relevance::event_matters(event, self.success_matters.contains(name));
        if relevance::success_matters_after(event) {
            self.success_matters.insert(name.clone());
        } else {
            self.success_matters.remove(name);
        }
        let is_watched = self.names.is_empty() || self.names.contains(name);
        is_watched && (event_matters || self.interest == Interest::AllEvents)
    }

    fn read(&mut self, index: &WatcherIndex, log: &[KeptEvent]) {
        match index.recent_events(&self.names, self.interest, self.position) {
            RecentEvents::Cached { events, up_to } => {
                for event in events {
                    assert!(event.revision > self.position);
                    self.position = event.revision;
                    if self.selects(&event) {
                        self.received.push(event.revision);
                    }
                }
                assert!(up_to >= self.position);
                self.position = up_to;
            }
            RecentEvents::NotCached => {
                self.log_reads += 1;
                let position = self.position;
                for event in log.iter().filter(|event| event.revision > position) {
                    if self.selects(event) {
                        self.received.push(event.revision);
                    }
                }
                self.position = self.position.max(log.len() as u64);
            }
        }
    }
}

#[test]
fn each_watcher_gets_its_events_once_in_order_and_is_notified_of_each() {
    for seed in 0..size(20, 200) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut index = WatcherIndex::new();
        let mut log: Vec<KeptEvent> = Vec::new();
        let mut watchers: Vec<(u64, Watcher)> = Vec::new();
        let mut log_reads = 0;
        for _ in 0..300 {
            match rng.random_range(0..10) {
                0 => {
                    let count = rng.random_range(0..4);
                    let mut names: Vec<_> = (0..count).map(|_| name(rng.random_range(0..5))).collect();
                    names.sort();
                    names.dedup();
                    // A current position, an older one, or one ahead of this node.
                    let newest = log.len() as u64;
                    let from = rng.random_range(newest.saturating_sub(20)..=newest + 3);
                    let interest = if from <= newest && rng.random_bool(0.5) {
                        Interest::DecisionChanges
                    } else {
                        Interest::AllEvents
                    };
                    watchers.push((
                        from,
                        Watcher::with_interest(&mut index, names, interest, from).with_snapshot(&log),
                    ));
                }
                1 if !watchers.is_empty() => {
                    let (_, removed) = watchers.swap_remove(rng.random_range(0..watchers.len()));
                    index.remove(removed.id, &removed.names, removed.interest);
                }
                2..6 => {
                    let first = log.len();
                    // Sometimes more events than the cache holds for one circuit.
                    let count = if rng.random_bool(0.02) {
                        3 * MAX_RECENT_EVENTS
                    } else {
                        rng.random_range(0..6)
                    };
                    for _ in 0..count {
                        let circuit = rng.random_bool(0.9).then(|| rng.random_range(0..5));
                        log.push(any_event(&mut rng, log.len() as u64 + 1, circuit));
                    }
                    index.add_events(&log[first..]);
                    index.notify_pending();
                }
                _ => {
                    for (_, watcher) in &mut watchers {
                        if is_notified(&watcher.waker) || rng.random_bool(0.2) {
                            watcher.read(&index, &log);
                        }
                    }
                }
            }
        }
        for (from, mut watcher) in watchers {
            if is_notified(&watcher.waker) {
                watcher.read(&index, &log);
            }
            let mut other = WatcherIndex::new();
            let mut expected =
                Watcher::with_interest(&mut other, watcher.names.clone(), watcher.interest, from)
                    .with_snapshot(&log);
            let after = log.iter().filter(|event| event.revision > from);
            let expected_revisions: Vec<_> = after
                .filter(|event| expected.selects(event))
                .map(|event| event.revision)
                .collect();
            // A subscriber without a notification has all events. One that began in the past reads
            // once without a notification, as a subscription does.
            if watcher.received != expected_revisions {
                watcher.read(&index, &log);
            }
            assert_eq!(
                watcher.received, expected_revisions,
                "seed {seed}, from {from}, {:?}",
                watcher.names
            );
            log_reads += watcher.log_reads;
        }
        assert!(index.circuits.len() <= 5 && log_reads < 1000);
    }
}

#[test]
fn only_watchers_of_a_circuit_are_notified_of_its_events() {
    let mut index = WatcherIndex::new();
    let one = Watcher::new(&mut index, vec![name(1)], 0);
    let two = Watcher::new(&mut index, vec![name(2), name(3)], 0);
    let all = Watcher::new(&mut index, vec![], 0);
    let notified = |watchers: [&Watcher; 3]| watchers.map(|watcher| is_notified(&watcher.waker));
    index.add_events(&[event(1, Some(1)), event(2, Some(1))]);
    assert_eq!(index.notify_pending(), 2);
    assert_eq!(notified([&one, &two, &all]), [true, false, true]);
    index.add_events(&[event(3, Some(3)), event(4, None)]);
    assert_eq!(index.notify_pending(), 2);
    assert_eq!(notified([&one, &two, &all]), [false, true, true]);
    index.add_events(&[event(5, Some(7))]);
    assert_eq!(index.notify_pending(), 1);
    assert_eq!(notified([&one, &two, &all]), [false, false, true]);
    assert_eq!(index.notify_pending(), 0);
    index.skip_to(50);
    assert_eq!(notified([&one, &two, &all]), [true, true, true]);
    assert!(matches!(
        index.recent_events(&two.names, two.interest, 5),
        RecentEvents::NotCached
    ));
    assert!(matches!(
        index.recent_events(&two.names, two.interest, 50),
        RecentEvents::Cached { up_to: 50, .. }
    ));
    index.remove(two.id, &two.names, two.interest);
    assert_eq!(index.circuits.len(), 1);
}

#[test]
fn events_that_cannot_change_a_decision_notify_only_watchers_of_all_events() {
    let mut index = WatcherIndex::new();
    let deciding = Watcher::with_interest(&mut index, vec![name(1)], Interest::DecisionChanges, 0);
    let all = Watcher::new(&mut index, vec![name(1)], 0);
    let success = |revision| {
        KeptEvent::from(Event {
            kind: EventKind::Success,
            failure_count: 0,
            ..failure(revision, Some(1))
        })
    };
    // It is unknown whether a success mattered before the first event.
    index.add_events(&[success(1)]);
    assert_eq!(index.notify_pending(), 2);
    assert!(is_notified(&deciding.waker) && is_notified(&all.waker));
    index.add_events(&(2..1000).map(success).collect::<Vec<_>>());
    assert_eq!(index.notify_pending(), 1);
    assert!(!is_notified(&deciding.waker) && is_notified(&all.waker));
    // The skipped events do not make it fall behind.
    assert!(matches!(
        index.recent_events(&deciding.names, deciding.interest, 1),
        RecentEvents::Cached { events, up_to: 999 } if events.is_empty()
    ));
    index.add_events(&[event(1000, Some(1)), event(1001, Some(1))]);
    assert_eq!(index.notify_pending(), 2);
    assert!(is_notified(&deciding.waker) && is_notified(&all.waker));
    let RecentEvents::Cached { events, up_to: 1001 } =
        index.recent_events(&deciding.names, deciding.interest, 999)
    else {
        panic!("the events are cached");
    };
    assert_eq!(events.len(), 1, "the second failure changes nothing");
}
