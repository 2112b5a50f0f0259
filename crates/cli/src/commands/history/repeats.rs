//! Folds the events that an outage repeats: suspensions, failed probes, and further stops.

use std::collections::HashMap;
use std::time::Duration;

use brama_proto::v1;
use v1::EventType as Type;

use crate::output::{event_line, format};

/// After a longer pause, an event begins a new line.
const MAX_PAUSE: Duration = Duration::from_secs(15 * 60);

/// An event and its repetitions.
pub(super) struct Run<'a> {
    pub(super) first: &'a v1::Event,
    last: &'a v1::Event,
    times: u64,
}

impl Run<'_> {
    pub(super) fn line(&self) -> String {
        let line = event_line::event(self.first);
        match (self.times, &self.last.time) {
            (2.., Some(until)) => format!(
                "{line}  ({} times, until {})",
                self.times,
                format::event_time(until)
            ),
            _ => line,
        }
    }
}

/// The events in their order. Any event that is no repetition ends all runs.
pub(super) fn folded(events: &[v1::Event]) -> Vec<Run<'_>> {
    let (mut runs, mut open) = (Vec::<Run<'_>>::new(), HashMap::new());
    let time = |event: &v1::Event| event.time.unwrap_or_default();
    for event in events {
        if can_repeat(event) {
            let key = (
                event.r#type,
                event.subtype(),
                &event.suspects,
                event.reason(),
                event.condition,
            );
            let index = open.entry(key).or_insert(runs.len());
            let is_near = |run: &&mut Run<'_>| {
                format::elapsed(&time(run.last), format::system_time(&time(event))) <= MAX_PAUSE
            };
            if let Some(run) = runs.get_mut(*index).filter(is_near) {
                (run.last, run.times) = (event, run.times + 1);
                continue;
            }
            *index = runs.len();
        } else {
            open.clear();
        }
        runs.push(Run {
            first: event,
            last: event,
            times: 1,
        });
    }
    runs
}

fn can_repeat(event: &v1::Event) -> bool {
    match event.r#type() {
        Type::ReporterSuspect
        | Type::ShadowReporterSuspect
        | Type::CircuitHalfOpened
        | Type::ShadowHalfOpened => true,
        Type::CircuitOpened | Type::ShadowOpened => event.cause() == v1::Cause::Probe,
        _ => matches!(event.subtype(), "shedding_changed" | "condition_updated"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_has_one_line_until_something_else_happens() {
        let event = |(host, seconds): (&str, i64)| v1::Event {
            r#type: if host.is_empty() {
                Type::CircuitReset
            } else {
                Type::ReporterSuspect
            }
            .into(),
            time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            suspects: vec![host.into()],
            suspect_clients: vec![v1::SuspectClient {
                session: host.into(),
                host: Some(host.to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let events = [
            ("a", 0),
            ("b", 1),
            ("a", 2),
            ("b", 3),
            ("a", 4),
            ("", 5),
            ("a", 6),
            ("a", 9000),
        ]
        .map(event);
        let runs = folded(&events);
        assert_eq!(
            runs.iter().map(|run| run.times).collect::<Vec<_>>(),
            [3, 2, 1, 1, 1]
        );
        let line = runs[0].line();
        assert!(
            line.ends_with("one client: a, suspended  (3 times, until 1970-01-01 00:00:04.000)"),
            "{line}"
        );
    }
}
