//! Subscribers with filters that continue at another node each time they connect.
//!
//! Each of them must receive exactly the events that match its filter. This is checked at the end
//! of the run, against the events of all subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::{VOCABULARY, v1};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::circuits::{Circuits, TEAM_KEY};
use crate::findings::Findings;
use crate::ledger::SeenEvent;
use crate::rpc::Nodes;
use crate::speed::Speed as _;
use crate::subscriber::is_wrong_refusal;

/// The nodes of a run send progress at least every half second, so a stream that is silent for
/// longer belongs to a paused node.
const SILENCE: Duration = Duration::from_secs(2);
/// The longest time that a subscriber stays connected. It changes nodes also without a fault.
const LONGEST_VISIT_MS: u64 = 1500;
const PAUSE: Duration = Duration::from_millis(30);

/// The filter of a subscriber, with its own implementation for the check.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The description in findings.
    name: &'static str,
    names: Vec<v1::CircuitName>,
    scopes: Vec<String>,
    events: Vec<String>,
    cel: String,
    selector: Option<v1::Selector>,
    matches: fn(&v1::Event, &[v1::CircuitName]) -> bool,
}

/// The events that one subscriber received, in order.
#[derive(Debug, Default)]
pub struct Received {
    events: Vec<v1::Event>,
    /// All matching events up to this revision were delivered.
    covered: u64,
    visits: u64,
    findings: Findings,
}

/// A subscriber with a filter.
#[derive(Debug)]
pub struct FilteredSubscriber {
    filter: Filter,
    nodes: Nodes,
    received: Arc<Mutex<Received>>,
    rng: StdRng,
    cursor: Option<String>,
}

impl Filter {
    /// One filter of each kind: by name, by scope, by event type, by expression, and by selector.
    pub fn all(circuits: &Circuits) -> Vec<Self> {
        let none = |name, matches| Self {
            name,
            names: Vec::new(),
            scopes: Vec::new(),
            events: Vec::new(),
            cel: String::new(),
            selector: None,
            matches,
        };
        let some = circuits.iter().take(3).map(|(_, spec)| spec.name.clone());
        vec![
            Self {
                names: some.collect(),
                ..none("three circuits", |event, names| {
                    event.name.as_ref().is_some_and(|name| names.contains(name))
                })
            },
            Self {
                scopes: vec!["fleet".into()],
                ..none("one scope", |event, _| {
                    event.name.as_ref().and_then(|name| name.scope.as_deref()) == Some("fleet")
                })
            },
            Self {
                events: vec!["circuit_opened".into(), "probe_granted".into()],
                ..none("two events", |event, _| match event.r#type() {
                    v1::EventType::CircuitOpened | v1::EventType::ProbeGranted => true,
                    // Also selected by the name of the transition that clients make.
                    v1::EventType::ModeChanged => event.new_state() == v1::State::Open,
                    _ => false,
                })
            },
            Self {
                cel: "event.type == \"failure\" && event.count > 2".into(),
                ..none("an expression", |event, _| {
                    event.r#type() == v1::EventType::Failure && event.count > 2
                })
            },
            Self {
                selector: Some(v1::Selector {
                    identifier: Some("upstream-1*".into()),
                    metadata: [(TEAM_KEY.to_owned(), "red".to_owned())].into(),
                    states: vec![v1::State::Open.into()],
                    ..Default::default()
                }),
                ..none("a selector", |event, _| {
                    let name = event.name.as_ref();
                    name.is_some_and(|name| name.identifier.starts_with("upstream-1"))
                        && event.metadata.get(TEAM_KEY).is_some_and(|team| team == "red")
                        && [event.previous_state(), event.new_state()].contains(&v1::State::Open)
                })
            },
        ]
    }
}

impl FilteredSubscriber {
    /// Creates a subscriber that begins with the oldest event. It must not share its connections.
    pub fn new(filter: Filter, nodes: Nodes, seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed ^ 0xf117),
            filter,
            nodes,
            received: Arc::default(),
            cursor: None,
        }
    }

    /// The filter, and the events that the subscriber receives.
    pub fn record(&self) -> (Filter, Arc<Mutex<Received>>) {
        (self.filter.clone(), self.received.clone())
    }

    /// Subscribes until `stop`, each time at a random node.
    pub async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(async {
            loop {
                let node = self.rng.random_range(0..self.nodes.len());
                self.visit(node).await;
                self.received.lock().visits += 1;
                tokio::time::sleep(PAUSE).await;
            }
        })
        .await;
    }

    async fn visit(&mut self, node: usize) {
        let request = v1::SubscribeRequest {
            names: self.filter.names.clone(),
            scopes: self.filter.scopes.clone(),
            events: self.filter.events.clone(),
            filter: self.filter.cel.clone(),
            from: Some(match &self.cursor {
                Some(cursor) => Start::After(cursor.clone()),
                None => Start::Oldest(true),
            }),
            vocabulary: VOCABULARY,
            selector: self.filter.selector.clone(),
        };
        let mut client = self.nodes.events(node);
        let mut stream = match tokio::time::timeout(SILENCE, client.subscribe(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return self.refused(&status),
            Err(_) => return,
        };
        let stays = Duration::from_millis(self.rng.random_range(50..LONGEST_VISIT_MS));
        let leaves = tokio::time::Instant::now() + stays;
        while tokio::time::Instant::now() < leaves {
            match tokio::time::timeout(SILENCE, stream.message()).await {
                Ok(Ok(Some(response))) => self.take(response),
                Ok(Err(status)) => return self.refused(&status),
                Ok(Ok(None)) | Err(_) => return,
            }
        }
    }

    fn take(&mut self, response: v1::SubscribeResponse) {
        self.cursor = Some(response.cursor);
        let mut received = self.received.lock();
        match response.message {
            Some(Message::Event(event)) => {
                received.covered = received.covered.max(event.revision);
                received.events.push(event);
            }
            Some(Message::Progress(progress)) => received.covered = received.covered.max(progress.revision),
            None => received
                .findings
                .broken("G7", "a subscriber with a filter received an empty message"),
        }
    }

    fn refused(&self, status: &tonic::Status) {
        // No events are compacted in these runs.
        if is_wrong_refusal(status) {
            let what = format!("a subscriber to {} was refused: {status:?}", self.filter.name);
            self.received.lock().findings.broken("G7", what);
        }
    }
}

/// Compares the events of each filtered subscriber with the events of all subscribers.
pub fn check(records: &[(Filter, Arc<Mutex<Received>>)], events: &BTreeMap<u64, SeenEvent>) -> Findings {
    let mut findings = Findings::default();
    let (mut delivered, mut visits) = (0, 0);
    for (filter, received) in records {
        let mut received = received.lock();
        findings.merge(std::mem::take(&mut received.findings));
        visits += received.visits;
        delivered += received.events.len();
        check_one(filter, &received, events, &mut findings);
        if received.events.is_empty() {
            findings.missed(format!("a subscriber to {} received no events", filter.name));
        }
    }
    findings.checked(
        "G7",
        format!(
            "{} subscribers with filters received {delivered} events over {visits} connections to random nodes: all that matched, in order, once",
            records.len()
        ),
    );
    findings
}

fn check_one(
    filter: &Filter,
    received: &Received,
    events: &BTreeMap<u64, SeenEvent>,
    findings: &mut Findings,
) {
    let wanted = events
        .range(..=received.covered)
        .map(|(_, seen)| &*seen.event)
        .filter(|event| (filter.matches)(event, &filter.names));
    let mut wanted = wanted.peekable();
    for event in &received.events {
        match wanted.next() {
            Some(expected) if expected == event => {}
            other => {
                findings.broken(
                    "G7",
                    format!(
                        "a subscriber to {} received revision {}, expected {:?}",
                        filter.name,
                        event.revision,
                        other.map(|event| event.revision)
                    ),
                );
                return;
            }
        }
    }
    if let Some(missing) = wanted.peek() {
        findings.broken(
            "G7",
            format!(
                "a subscriber to {} received the progress revision {}, but never the event {}",
                filter.name, received.covered, missing.revision
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::circuits::name;
    use crate::findings::Verdict;

    fn event(revision: u64, count: u64) -> v1::Event {
        v1::Event {
            revision,
            count,
            name: Some(name(1)),
            r#type: v1::EventType::Failure.into(),
            ..Default::default()
        }
    }

    /// Tests a subscriber with revisions 1 to 4. Only 2 and 4 match its filter, because they count
    /// more than two failures.
    fn verdict(received: &[u64], covered: u64) -> Verdict {
        let counts = [0, 1, 5, 1, 7];
        let all = (1..=4).map(|revision| event(revision, counts[revision as usize]));
        let seen = all.map(|event| (event.revision, SeenEvent::new(event, 0)));
        let received = Received {
            events: received
                .iter()
                .map(|revision| event(*revision, counts[*revision as usize]))
                .collect(),
            covered,
            ..Received::default()
        };
        let filter = Filter::all(&Circuits::new(Vec::new())).remove(3);
        check(&[(filter, Arc::new(Mutex::new(received)))], &seen.collect()).verdict()
    }

    #[test]
    fn exactly_the_matching_events_are_accepted() {
        assert_eq!(verdict(&[2, 4], 4), Verdict::Holds);
        assert_eq!(verdict(&[2], 3), Verdict::Holds, "revision 4 is still to come");
        assert_eq!(
            verdict(&[2, 3, 4], 4),
            Verdict::Broken,
            "does not match the filter"
        );
        assert_eq!(verdict(&[4, 2], 4), Verdict::Broken, "another order");
        assert_eq!(verdict(&[2, 2, 4], 4), Verdict::Broken, "twice");
    }

    #[test]
    fn progress_ahead_of_an_event_that_was_not_delivered_is_found() {
        assert_eq!(verdict(&[2], 4), Verdict::Broken);
        assert_eq!(verdict(&[4], 4), Verdict::Broken, "a gap");
        assert_eq!(verdict(&[], 1), Verdict::Unknown);
    }
}
