//! What the events of a reported item say about its outcomes.

use brama_proto::v1::{self, Event, EventType};

use super::effects::named_item;
use crate::history::{Item, Totals};

/// What an event adds to the totals of its circuit. `next` is the next event of the circuit.
pub(super) fn totals_of(event: &Event, next: Option<&Event>) -> Totals {
    let kind = event.r#type();
    let count = |of| if kind == of { event.count } else { 0 };
    let mut totals = Totals {
        successes: count(EventType::Success),
        failures: count(EventType::Failure),
        ..Totals::default()
    };
    // Only the first event of an item has its summary.
    if let Some(summary) = &event.summary {
        totals.slow = summary.slow;
        totals.ignored = summary.ignored;
        let counts_failures =
            |other: &Event| other.r#type() == EventType::Failure && named_item(other) == named_item(event);
        // Failures without an event of their own belong to an ignored class.
        if !counts_failures(event) && !next.is_some_and(counts_failures) {
            totals.ignored += summary.failures;
        }
    }
    totals
}

/// What the first event of an item must say, if the failures count or are ignored.
pub(super) fn expected_details(item: &Item, ignores_failures: bool) -> Event {
    let [successes, failures, slow] = ['S', 'F', 'L'].map(|letter| u64::from(item.count(letter)));
    let is_plain = slow == 0 && (failures == 0 || successes == 0 && !ignores_failures);
    let own = v1::Sample {
        calls: successes + failures + slow,
        failures,
        slow,
    };
    let sample = item.details.sample.map(|sample| v1::Sample {
        calls: sample.calls.into(),
        failures: sample.failures.into(),
        slow: sample.slow.into(),
    });
    Event {
        summary: (!is_plain).then(|| summary(&item.outcomes)),
        classes: item.details.wire_classes(),
        retry_after_ms: item.details.retry_after_ms,
        sample: sample.filter(|sample| *sample != own),
        ..Event::default()
    }
}

/// The summary of these outcomes. Slow calls neither continue nor end a run of failures.
pub(super) fn summary(outcomes: &str) -> v1::Summary {
    let ended: String = outcomes.chars().filter(|outcome| *outcome != 'L').collect();
    let runs: Vec<u64> = ended.split('S').map(|run| run.len() as u64).collect();
    let count = |letter| outcomes.chars().filter(|outcome| *outcome == letter).count() as u64;
    v1::Summary {
        failures: count('F'),
        successes: count('S'),
        leading_failures: runs.first().copied().unwrap_or(0),
        longest_failures: runs.iter().copied().max().unwrap_or(0),
        trailing_failures: runs.last().copied().unwrap_or(0),
        leading_successes: ended.chars().take_while(|outcome| *outcome == 'S').count() as u64,
        slow: count('L'),
        ..v1::Summary::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::outcome;

    #[test]
    fn slow_calls_do_not_end_a_run() {
        let expected = v1::Summary {
            failures: 4,
            successes: 2,
            leading_failures: 1,
            longest_failures: 3,
            trailing_failures: 3,
            leading_successes: 0,
            slow: 2,
            ..v1::Summary::default()
        };
        assert_eq!(summary("FSLSFFLF"), expected);
        assert_eq!(summary("SSF").leading_successes, 2);
    }

    #[test]
    fn failures_without_an_event_are_ignored() {
        let event = |kind, count, outcomes: Option<&str>| Event {
            summary: outcomes.map(summary),
            ..outcome(kind, count, "1-1-1")
        };
        let success = event(EventType::Success, 1, Some("SFFL"));
        let failure = event(EventType::Failure, 2, None);
        let totals = |successes, failures, ignored, slow| Totals {
            successes,
            failures,
            ignored,
            slow,
        };
        assert_eq!(totals_of(&success, Some(&failure)), totals(1, 0, 0, 1));
        assert_eq!(totals_of(&failure, None), totals(0, 2, 0, 0));
        assert_eq!(totals_of(&success, None), totals(1, 0, 2, 1));
        let ignored = event(EventType::CallsReported, 0, Some("FF"));
        let of_another_item = outcome(EventType::Failure, 1, "1-1-2");
        assert_eq!(totals_of(&ignored, Some(&of_another_item)), totals(0, 0, 2, 0));
    }
}
