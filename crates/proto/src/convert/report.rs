//! Converts reports in both directions.

use std::collections::BTreeMap;

use brama_core::command::{Command, ReportBatch, ReportItem, SessionStamp};
use brama_core::limits::{
    MAX_CLASS_BYTES, MAX_CLASSES, MAX_LISTED_OUTCOMES, MAX_METADATA_ENTRIES, MAX_METADATA_KEY_BYTES,
    MAX_METADATA_VALUE_BYTES,
};
use brama_core::report::{
    CallResults, ClientErrors, FailureTimes, Load, OfflineCalls, Order, Outcome, ReportDetails, Sample,
    Streams, Unanswered,
};
use brama_core::types::text::cut;
use brama_core::{Metadata, Name, Refusal, Summary};

use super::facts::{facts_message, facts_of};
use super::{circuit_name, metadata_message, permit_id, reason, within};
use crate::v1;
use crate::view::calls_per_pick;

/// Converts a `Report` request to a command.
pub fn report(message: v1::ReportRequest) -> Result<Command, Refusal> {
    ReportBatch::check_len(message.items.len())?;
    // Most batches have one item. `collect` would allocate space for four.
    let mut items = Vec::with_capacity(message.items.len());
    for (i, item) in message.items.into_iter().enumerate() {
        items.push(report_item(item).map_err(|refusal| within(&format!("items[{i}]"))(refusal))?);
    }
    batch(message.session, items)
}

fn batch(message: Option<v1::Session>, items: Vec<ReportItem>) -> Result<Command, Refusal> {
    Ok(Command::Report(ReportBatch {
        session: session(message)?,
        items,
        is_deciding: false,
        client: None,
    }))
}

/// Converts and checks one item.
pub fn report_item(item: v1::ReportItem) -> Result<ReportItem, Refusal> {
    let mut listed = Order::default();
    let summary = match (item.summary, item.outcomes.as_slice()) {
        (Some(summary), []) => summary_of(&summary),
        (Some(_), _) => {
            return Err(Refusal::invalid(
                "outcomes",
                "must be empty when there is a summary",
            ));
        }
        (None, []) => {
            return Err(Refusal::invalid(
                "summary",
                "is missing, and there are no outcomes either",
            ));
        }
        (None, outcomes) => summary_of_outcomes(outcomes, &mut listed)?,
    };
    summary.validate()?;
    let permit = permit_id(&item.permit_id)?;
    ReportItem::check_permit(permit, &summary)?;
    let needs_listed = item.order.is_empty() && item.sample.is_none() && !listed.follows_from_summary();
    let mut details = ReportDetails {
        sample: item.sample.as_ref().map(sample_of),
        classes: report_classes(&item.classes),
        retry_after_ms: item.retry_after_ms,
        order: if needs_listed {
            listed
        } else {
            Order::from_encoded(item.order)
        },
        results: item.results.as_deref().map(call_results),
        consecutive: item.consecutive.as_ref().map(summary_of),
        shares_events: false,
        facts: facts_of(item.facts),
        findings: Vec::new(),
        times: FailureTimes::default(),
        client_errors: client_errors(&item.client_errors),
        unanswered: item.unanswered.map(Into::into),
        streams: item.streams.map_or_else(Streams::default, Into::into),
        offline: item.offline.map(|calls| Box::new(calls.into())),
        calls_per_pick: item
            .load
            .filter(|load| load.share > 0.0)
            .map_or(0, |load| calls_per_pick(load.share)),
        load: item.load.map(|load| Load {
            running: load.running,
            success_us: load.success_us,
            timeout_ms: load.timeout_ms,
        }),
    };
    details.judge_facts();
    let details = details.boxed();
    if let Some(details) = &details {
        details.validate(&summary)?;
    }
    Ok(ReportItem {
        name: circuit_name(item.name.as_ref())?,
        generation: item.generation,
        permit,
        summary,
        reason: reason(item.reason),
        metadata: report_metadata(&item.metadata),
        details,
    })
}

/// Reads counts by status. A wrong key must not cost the outcomes of its item, so it is left out.
pub fn client_errors(counts: &BTreeMap<String, u64>) -> ClientErrors {
    let read = |(status, calls): (&String, &u64)| Some((ClientErrors::status_of(status)?, *calls));
    counts.iter().filter_map(read).collect()
}

pub(super) fn client_errors_message(counts: &ClientErrors) -> BTreeMap<String, u64> {
    (counts.iter())
        .map(|(status, calls)| (status.to_string(), calls))
        .collect()
}

/// Also appends the outcomes to `order`.
fn summary_of_outcomes(outcomes: &[i32], order: &mut Order) -> Result<Summary, Refusal> {
    if outcomes.len() > MAX_LISTED_OUTCOMES {
        let problem = format!(
            "has {} entries, at most {MAX_LISTED_OUTCOMES} are allowed",
            outcomes.len()
        );
        return Err(Refusal::invalid("outcomes", problem));
    }
    outcomes.iter().try_fold(Summary::default(), |sum, number| {
        let next = match v1::Outcome::try_from(*number) {
            Ok(v1::Outcome::Success) => Summary::of(Outcome::Success),
            Ok(v1::Outcome::Failure) => Summary::of(Outcome::Failure),
            Ok(v1::Outcome::Ignored) => Summary::of(Outcome::Ignored),
            Ok(v1::Outcome::Slow) => Summary {
                slow: 1,
                ..Summary::default()
            },
            Ok(v1::Outcome::Unspecified) | Err(_) => {
                let problem = format!("has {number}, which is not a known outcome");
                return Err(Refusal::invalid("outcomes", problem));
            }
        };
        order.push(&next.sample());
        Ok(sum.then(&next))
    })
}

/// Converts the results of calls. Does not check them.
pub(super) fn call_results(message: &v1::CallResults) -> Box<CallResults> {
    Box::new(CallResults {
        summary: summary_of(&message.summary.unwrap_or_default()),
        sample: message.sample.as_ref().map(sample_of),
        classes: report_classes(&message.classes),
        order: Order::from_encoded(message.order.clone()),
    })
}

/// Makes the outcome of an item the result of a slow call.
fn as_slow(mut item: ReportItem) -> ReportItem {
    let slow = Summary {
        slow: 1,
        ..Summary::default()
    };
    let details = item.details.get_or_insert_default();
    details.results = Some(Box::new(CallResults {
        summary: std::mem::replace(&mut item.summary, slow),
        classes: std::mem::take(&mut details.classes),
        ..CallResults::default()
    }));
    item
}

/// Converts the classes of a report, in the order of their names. Invalid names are repaired, and
/// excess ones are left out. A broken dependency can return any text, and its failures must count.
fn report_classes(message: &BTreeMap<String, u64>) -> Vec<(Name, u64)> {
    let mut classes: Vec<(Name, u64)> = Vec::new();
    for (class, failures) in message.iter().filter(|(_, failures)| **failures > 0) {
        let Some(class) = class_name(class) else { continue };
        match classes.iter().position(|(known, _)| *known == class) {
            Some(at) => classes[at].1 = classes[at].1.saturating_add(*failures),
            None if classes.len() < MAX_CLASSES => classes.push((class, *failures)),
            None => {}
        }
    }
    classes.sort_unstable();
    classes
}

/// The class of a failure: the text without control characters, cut to the longest allowed length.
/// `None` if nothing is left.
pub fn class_name(text: &str) -> Option<Name> {
    let printable: String = text.chars().filter(|c| !c.is_control()).collect();
    let name = cut(&printable, MAX_CLASS_BYTES);
    (!name.is_empty()).then(|| Name::new(name))
}

/// Converts the metadata of a report. Long values are cut, and invalid or excess entries are left
/// out. A broken dependency can return long error pages, and its failures must count.
pub fn report_metadata(message: &BTreeMap<String, String>) -> Metadata {
    let keys = 1..=MAX_METADATA_KEY_BYTES;
    let valid = message.iter().filter(|(key, _)| keys.contains(&key.len()));
    valid
        .take(MAX_METADATA_ENTRIES)
        .map(|(key, value)| (key, cut(value, MAX_METADATA_VALUE_BYTES)))
        .collect()
}

/// Converts and checks a session with its sequence number.
pub fn session(message: Option<v1::Session>) -> Result<Option<SessionStamp>, Refusal> {
    let Some(message) = message else { return Ok(None) };
    let bytes = <[u8; 16]>::try_from(&*message.id).map_err(|_| {
        Refusal::invalid(
            "session.id",
            format!("has {} bytes, it must have 16", message.id.len()),
        )
    })?;
    let stamp = SessionStamp {
        id: u128::from_be_bytes(bytes),
        sequence: message.sequence,
    };
    stamp.validate()?;
    Ok(Some(stamp))
}

/// Converts a `Success` request to a command.
pub fn success(message: v1::SuccessRequest) -> Result<Command, Refusal> {
    let item = ReportItem {
        name: circuit_name(message.name.as_ref())?,
        generation: message.generation,
        permit: permit_id(&message.permit_id)?,
        summary: Summary::of(Outcome::Success),
        reason: None,
        metadata: report_metadata(&message.metadata),
        details: None,
    };
    let item = if message.slow { as_slow(item) } else { item };
    batch(message.session, vec![item])
}

/// Converts a `Failure` request to a command.
pub fn failure(message: v1::FailureRequest) -> Result<Command, Refusal> {
    let class = message.class.map(|class| (class, 1));
    let item = ReportItem {
        name: circuit_name(message.name.as_ref())?,
        generation: message.generation,
        permit: permit_id(&message.permit_id)?,
        summary: Summary::of(Outcome::Failure),
        reason: reason(message.reason),
        metadata: report_metadata(&message.metadata),
        details: ReportDetails {
            classes: report_classes(&class.into_iter().collect()),
            retry_after_ms: message.retry_after_ms,
            ..ReportDetails::default()
        }
        .boxed(),
    };
    let item = if message.slow { as_slow(item) } else { item };
    batch(message.session, vec![item])
}

/// Converts a summary. Does not check it.
pub fn summary_of(message: &v1::Summary) -> Summary {
    message.into()
}

/// Converts a sample. Does not check it.
pub fn sample_of(message: &v1::Sample) -> Sample {
    message.into()
}

/// Converts the classes in a message of a node.
pub fn classes_of(message: BTreeMap<String, u64>) -> Vec<(Name, u64)> {
    let classes = message.into_iter();
    classes
        .map(|(class, failures)| (Name::new(class), failures))
        .collect()
}

pub(super) fn classes_message(classes: &[(Name, u64)]) -> BTreeMap<String, u64> {
    let classes = classes.iter();
    classes
        .map(|(class, failures)| (class.to_string(), *failures))
        .collect()
}

same_fields! {
    Summary, v1::Summary {
        failures, successes, ignored, rejected, slow,
        leading_failures, longest_failures, trailing_failures, leading_successes
    }
}
same_fields! { Sample, v1::Sample { calls, failures, slow } }
same_fields! { Streams, v1::Streams { first_items, completed, broken } }
same_fields! { Unanswered, v1::Unanswered { running, cancelled } }
same_fields! { OfflineCalls, v1::OfflineCalls { successes, probe_age_ms, failure_age_ms } }

impl From<&ReportItem> for v1::ReportItem {
    fn from(item: &ReportItem) -> Self {
        let details = item.details.as_deref();
        Self {
            name: Some((&item.name).into()),
            generation: item.generation,
            summary: Some((&item.summary).into()),
            outcomes: Vec::new(),
            permit_id: item
                .permit
                .map(|permit| permit.0.to_be_bytes().to_vec())
                .unwrap_or_default(),
            reason: item.reason.as_deref().map(str::to_owned),
            metadata: metadata_message(&item.metadata),
            classes: details.map_or_else(BTreeMap::new, |details| classes_message(&details.classes)),
            client_errors: details.map_or_else(BTreeMap::new, |details| {
                client_errors_message(&details.client_errors)
            }),
            retry_after_ms: details.and_then(|details| details.retry_after_ms),
            sample: details.and_then(|details| details.sample.as_ref().map(Into::into)),
            order: details.map_or_else(Vec::new, |details| details.order.encoded().to_vec()),
            consecutive: details.and_then(|details| details.consecutive.as_ref().map(Into::into)),
            load: details.and_then(|details| {
                let Load {
                    running,
                    success_us,
                    timeout_ms,
                } = details.load?;
                let share = match details.calls_per_pick {
                    0 => 0.0,
                    calls => 1000.0 / f64::from(calls),
                };
                Some(v1::Load {
                    running,
                    success_us,
                    timeout_ms,
                    share,
                })
            }),
            facts: details.map_or_else(Vec::new, |details| {
                details.facts.iter().map(facts_message).collect()
            }),
            unanswered: details.and_then(|details| details.unanswered.map(Into::into)),
            streams: (details.map(|details| details.streams))
                .filter(|streams| *streams != Streams::default())
                .map(Into::into),
            offline: details.and_then(|details| details.offline.as_deref().map(Into::into)),
            results: details.and_then(|details| Some(Box::new(details.results.as_deref()?.into()))),
        }
    }
}

impl From<&CallResults> for v1::CallResults {
    fn from(results: &CallResults) -> Self {
        Self {
            summary: Some((&results.summary).into()),
            classes: classes_message(&results.classes),
            sample: results.sample.as_ref().map(Into::into),
            order: results.order.encoded().to_vec(),
        }
    }
}
