//! Reports of outcomes: batches with a session, which count exactly once, single outcomes without
//! one, and probes.

use std::collections::BTreeMap;
use std::convert::identity;
use std::time::Duration;

use brama_proto::v1;
use rand::RngExt;

use super::{
    ATTEMPT, BATCH_KEY, Client, ITEM_KEY, Mix, ONCE, RETRY_TIMEOUT, Retried, failed, is_quiet, session_id,
};
use crate::circuits::{CircuitIndex, Circuits};
use crate::history::{Action, Answer, CLASSES, Details, Item, OpResult, Sample};
use crate::rpc::{Failure, answer, timed};

/// Some clients give up after this time, so that unknown results occur.
const SHORT_RETRY_TIMEOUT: Duration = Duration::from_millis(150);
/// A long item carries 29 KiB of metadata, and a long report up to 870 KiB.
const LONG_VALUES: usize = 29;
const LONG_VALUE_BYTES: usize = 1024;
const MAX_LONG_ITEMS: u32 = 30;
/// The number of batches that a client sends in one session.
const BATCHES_PER_SESSION: u64 = 200;
/// How often a batch is sent to two nodes at the same time. `AGAIN` is how often it is repeated
/// after it was acknowledged.
const TWICE: f64 = 0.1;
const AGAIN: f64 = 0.05;

impl Client {
    pub(super) async fn report_something(&mut self) {
        let is_long = self.rng.random_range(0..1000) < self.mix.per_mille_long();
        let most_items = if is_long { MAX_LONG_ITEMS } else { 4 };
        let items = (0..self.rng.random_range(1..=most_items))
            .map(|_| {
                let circuit = self.reported_circuit();
                let length = self.rng.random_range(1..=5);
                let mut outcomes = match self.rng.random_range(0..10) {
                    0..4 => "F".repeat(length),
                    4..7 => "S".repeat(length),
                    _ => (0..length)
                        .map(|_| if self.rng.random_bool(0.5) { 'S' } else { 'F' })
                        .collect(),
                };
                let mut details = Details::default();
                if self.circuits.has_rules(circuit) {
                    if self.rng.random_bool(0.25) {
                        outcomes.push_str(["L", "LL", "LS"][self.rng.random_range(0..3)]);
                    }
                    details = random_details(&outcomes, &mut self.rng);
                }
                let named = self.rng.random_bool(0.3);
                Item {
                    circuit,
                    outcomes,
                    details,
                    // The generation may have ended. Then the item only counts in the totals.
                    generation: self.generations[circuit].filter(|_| named),
                    permit: None,
                }
            })
            .collect();
        self.report(items, is_long).await;
    }

    /// Reports one outcome without a session. It is sent once, because the node could not
    /// distinguish a retry from a second outcome.
    pub(super) async fn report_single(&mut self) {
        let circuit = self.reported_circuit();
        let success = self.rng.random_bool(0.5);
        let named = self.rng.random_bool(0.3);
        let outcomes = if success { "S" } else { "F" };
        let mut details = Details::default();
        if self.circuits.has_rules(circuit) {
            details = Details {
                sample: None,
                ..random_details(outcomes, &mut self.rng)
            };
        }
        let item = Item {
            circuit,
            outcomes: outcomes.into(),
            generation: self.generations[circuit].filter(|_| named),
            permit: None,
            details,
        };
        let batch = self.reason("single");
        let wire = wire_item(&self.circuits, &batch, 0, &item);
        let action = Action::Single { batch, item };
        // The history contains the result.
        let _ = if success {
            let request = v1::SuccessRequest {
                name: wire.name,
                generation: wire.generation,
                metadata: wire.metadata,
                ..Default::default()
            };
            let ask = |mut client: v1::circuits_client::CircuitsClient<_>| async move {
                client.success(timed(request, ONCE)).await
            };
            self.call_once(action, ask, Answer::outcome).await
        } else {
            let request = v1::FailureRequest {
                name: wire.name,
                generation: wire.generation,
                metadata: wire.metadata,
                class: wire.classes.into_keys().next(),
                retry_after_ms: wire.retry_after_ms,
                ..Default::default()
            };
            let ask = |mut client: v1::circuits_client::CircuitsClient<_>| async move {
                client.failure(timed(request, ONCE)).await
            };
            self.call_once(action, ask, Answer::outcome).await
        };
    }

    /// Chooses a random circuit, but rarely a quiet one.
    fn reported_circuit(&mut self) -> CircuitIndex {
        let circuit = self.rng.random_range(0..self.circuit_count);
        let spares = !matches!(self.mix, Mix::Reports | Mix::LongReports(_));
        if spares && is_quiet(circuit) && self.rng.random_bool(0.9) {
            (circuit + 1) % self.circuit_count
        } else {
            circuit
        }
    }

    /// Reports one batch until it is acknowledged, or until the time is over.
    async fn report(&mut self, mut items: Vec<Item>, is_long: bool) {
        let protocol = self.protocol;
        for item in &mut items {
            protocol.prepare(item, &mut self.rng);
        }
        if self.session.sequence >= BATCHES_PER_SESSION {
            self.begin_session();
        }
        self.session.sequence += 1;
        let batch = format!("{}-{}", self.session.name, self.session.sequence);
        let request = v1::ReportRequest {
            session: Some(v1::Session {
                id: session_id(&self.session.name).to_vec(),
                sequence: self.session.sequence,
            }),
            items: items
                .iter()
                .enumerate()
                .map(|(position, item)| {
                    let mut wire = wire_item(&self.circuits, &batch, position, item);
                    if is_long {
                        wire.metadata.extend(padding());
                    }
                    wire
                })
                .collect(),
        };
        let action = Action::Report {
            batch,
            session: self.session.name.clone(),
            items: items.clone(),
        };
        let op = self.history.begin(self.id, action);
        let mut twice = Vec::new();
        if !is_long && self.rng.random_bool(TWICE) {
            twice = self.report_twice(&request).await;
        }
        let doubtful_before = twice
            .iter()
            .filter(|answered| matches!(answered, Err(Failure::Unknown(_))))
            .count();
        let patience = if self.rng.random_bool(0.15) {
            SHORT_RETRY_TIMEOUT
        } else {
            RETRY_TIMEOUT
        };
        let Retried {
            attempts,
            doubtful,
            answered,
        } = match twice.iter().position(Result::is_ok) {
            Some(first) => Retried {
                attempts: 2,
                doubtful: 0,
                answered: twice.swap_remove(first),
            },
            None => {
                self.call_with_retries(identity, patience, |node, within| {
                    protocol.report(node, request.clone(), within)
                })
                .await
            }
        };
        let doubtful = doubtful + u32::try_from(doubtful_before).unwrap_or(u32::MAX);
        let outcome = match &answered {
            Ok(response) => {
                for (item, result) in items.iter().zip(&response.items) {
                    self.generations[item.circuit] = Some(result.generation).filter(|known| *known > 0);
                }
                OpResult::Ok(Answer::reported(response))
            }
            // One of the two parallel attempts may have been applied.
            Err(failure) if doubtful > 0 => OpResult::Unknown(failure.to_string()),
            Err(failure) => failed(failure.clone()),
        };
        // If the first batch of a session was given up and never applied, the session does not
        // exist.
        if let Err(failure) = &answered
            && failure.to_string().contains("SESSION_EXPIRED")
        {
            self.begin_session();
        }
        self.history.end_with(op, attempts, doubtful, outcome);
        for other in twice {
            let outcome = other.map_or_else(failed, |response| OpResult::Ok(Answer::reported(&response)));
            self.history.again(op, outcome);
        }
        if answered.is_ok() && !is_long && self.rng.random_bool(AGAIN) {
            let again = answer(ATTEMPT, protocol.report(self.random_channel(), request, ATTEMPT)).await;
            let outcome = again.map_or_else(failed, |response| OpResult::Ok(Answer::reported(&response)));
            self.history.again(op, outcome);
        }
    }

    /// Sends the same batch to two nodes at the same time and returns both results.
    async fn report_twice(
        &mut self,
        request: &v1::ReportRequest,
    ) -> Vec<Result<v1::ReportResponse, Failure>> {
        let nodes = [self.random_channel(), self.random_channel()];
        let send = |node| answer(ATTEMPT, self.protocol.report(node, request.clone(), ATTEMPT));
        futures::future::join_all(nodes.map(send)).await
    }

    /// Acquires a permit, and mostly reports the probe if it was granted.
    pub(super) async fn probe(&mut self, circuit: CircuitIndex) {
        let protocol = self.protocol;
        let permit: [u8; 16] = self.rng.random();
        let action = Action::Acquire {
            circuit,
            permit: hex::encode(permit),
        };
        let op = self.history.begin(self.id, action);
        let request = v1::AcquireRequest {
            name: self.name(circuit),
            permit_id: permit.to_vec(),
        };
        let Retried {
            attempts,
            doubtful,
            answered,
        } = self
            .call_with_retries(identity, 3 * ATTEMPT, |node, within| {
                protocol.acquire(node, request.clone(), within)
            })
            .await;
        let outcome = answered.clone().map(|response| Answer::Admission {
            admitted: response.admitted,
            state: response.state,
            generation: response.generation,
            permit: (!response.permit_id.is_empty()).then(|| hex::encode(&response.permit_id)),
        });
        self.history
            .end_with(op, attempts, doubtful, outcome.map_or_else(failed, OpResult::Ok));
        let Ok(response) = answered else { return };
        self.generations[circuit] = Some(response.generation);
        // Some probes are never reported, so their permits expire.
        let forgets = if is_quiet(circuit) { 0.8 } else { 0.4 };
        if response.permit_id.is_empty() || self.rng.random_bool(forgets) {
            return;
        }
        // Some are reported after that.
        let longest_ms = if self.rng.random_bool(0.2) { 800 } else { 200 };
        let thinking = Duration::from_millis(self.rng.random_range(0..longest_ms));
        tokio::time::sleep(thinking).await;
        let mut outcome = if self.rng.random_bool(0.6) { "S" } else { "F" };
        let mut details = Details::default();
        if self.circuits.has_rules(circuit) {
            if self.rng.random_bool(0.1) {
                outcome = "L";
            }
            details = random_details(outcome, &mut self.rng);
        }
        let item = Item {
            circuit,
            outcomes: outcome.into(),
            generation: Some(response.generation),
            permit: Some(hex::encode(response.permit_id)),
            details,
        };
        self.report(vec![item], false).await;
    }
}

/// Random classes, figures for rates and times to wait, for an item with these outcomes.
pub(crate) fn random_details(outcomes: &str, rng: &mut impl RngExt) -> Details {
    let failures = outcomes.chars().filter(|outcome| *outcome == 'F').count() as u32;
    let mut classes = [0; CLASSES.len()];
    if failures > 0 && rng.random_bool(0.6) {
        // The rule of a class only applies if all failures of the item have it.
        let all = rng.random_bool(0.7);
        let first = rng.random_range(0..classes.len());
        classes[first] = if all {
            failures
        } else {
            rng.random_range(0..=failures)
        };
        if rng.random_bool(0.5) {
            classes[(first + 1) % CLASSES.len()] = failures - classes[first];
        }
    }
    // As from a client: nothing with an early item, and the calls of a period with a regular one.
    let sample = rng.random_bool(0.3).then(|| {
        if rng.random_bool(0.5) {
            return Sample::default();
        }
        let (failures, slow) = (rng.random_range(0..=4), rng.random_range(0..=2));
        Sample {
            calls: failures + slow + rng.random_range(0..=6),
            failures,
            slow,
        }
    });
    let asks_to_wait = failures > 0 && rng.random_bool(0.08);
    Details {
        classes,
        sample,
        retry_after_ms: asks_to_wait.then(|| rng.random_range(100..1500)),
        ..Details::default()
    }
}

/// The item of a request. Its metadata name the batch and the position.
pub(crate) fn wire_item(circuits: &Circuits, batch: &str, position: usize, item: &Item) -> v1::ReportItem {
    let outcomes = item.outcomes.chars().map(|outcome| match outcome {
        'S' => v1::Outcome::Success.into(),
        'L' => v1::Outcome::Slow.into(),
        _ => v1::Outcome::Failure.into(),
    });
    let permit = item.permit.as_ref().and_then(|permit| hex::decode(permit).ok());
    v1::ReportItem {
        name: Some(circuits.get(item.circuit).name.clone()),
        generation: item.generation,
        outcomes: outcomes.collect(),
        permit_id: permit.unwrap_or_default(),
        metadata: BTreeMap::from([
            (BATCH_KEY.to_owned(), batch.to_owned()),
            (ITEM_KEY.to_owned(), position.to_string()),
        ]),
        classes: item.details.wire_classes(),
        retry_after_ms: item.details.retry_after_ms,
        consecutive: item.details.picked.map(|(successes, failures)| v1::Summary {
            successes: successes.into(),
            failures: failures.into(),
            leading_successes: successes.into(),
            leading_failures: if successes == 0 { failures.into() } else { 0 },
            longest_failures: failures.into(),
            trailing_failures: failures.into(),
            ..Default::default()
        }),
        sample: item.details.sample.map(|sample| v1::Sample {
            calls: sample.calls.into(),
            failures: sample.failures.into(),
            slow: sample.slow.into(),
        }),
        ..Default::default()
    }
}

/// The metadata of a long item.
fn padding() -> impl Iterator<Item = (String, String)> {
    (0..LONG_VALUES).map(|number| (format!("pad-{number}"), "x".repeat(LONG_VALUE_BYTES)))
}
