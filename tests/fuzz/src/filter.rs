//! Compiles filters of subscriptions, and evaluates them on different events.

use std::sync::LazyLock;

use brama_core::circuit::StateName;
use brama_core::event::{Cause, Event, EventDetails, EventKind, ModeChange, ShadowStates};
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, ClusterTime, Metadata};
use brama_filter::Filter;

use crate::{Target, assert_readable};

pub(crate) const TARGET: Target = Target {
    name: "filter",
    seeds,
    run,
};

/// An event with all fields, one of a mode, an empty one, and one with the largest possible
/// numbers.
static EVENTS: LazyLock<[Event; 4]> = LazyLock::new(|| {
    let opened = Event {
        revision: 5,
        time: ClusterTime::from_micros(1_700_000_000_000_000),
        name: CircuitName::new(Some("shop"), "payments").ok(),
        kind: EventKind::CircuitOpened,
        previous_state: Some(StateName::Closed),
        new_state: Some(StateName::Open),
        failure_count: 5,
        cause: Cause::Threshold,
        reason: Some("timeout".into()),
        metadata: Metadata::from([("team", "pay"), ("zone", "")]).into(),
        generation: 2,
        count: 1,
        openings_in_a_row: 1,
        ..Event::default()
    };
    let large = Event {
        revision: u64::MAX,
        time: ClusterTime::from_micros(u64::MAX),
        failure_count: u32::MAX,
        generation: u64::MAX,
        count: u64::MAX,
        openings_in_a_row: u32::MAX,
        kind: EventKind::ClusterUpgraded,
        ..Event::default()
    };
    let details = EventDetails {
        mode: Some(ModeChange {
            previous: Mode::Normal,
            mode: Mode::ForcedOpen,
            ends_at: Some(ClusterTime::from_micros(1_700_000_060_000_000)),
        }),
        shadow: Some(ShadowStates {
            previous_state: StateName::Closed,
            new_state: StateName::HalfOpen,
        }),
        profile: Some("company".into()),
        ..EventDetails::default()
    };
    let mode_changed = Event {
        kind: EventKind::ModeChanged,
        details: Some(Box::new(details)),
        ..opened.clone()
    };
    [opened, mode_changed, Event::default(), large]
});

fn run(bytes: &[u8]) {
    let Ok(source) = std::str::from_utf8(bytes) else {
        return;
    };
    match Filter::compile(source) {
        // Slow filters are not reported here, because this build is slow itself. The time limit of
        // the fuzzer covers them.
        Ok(filter) => {
            for event in &*EVENTS {
                let _ = filter.passes(event);
            }
        }
        Err(error) => assert_readable(&error),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let filters = [
        "event.type == 'circuit_opened' && event.new_state == \"open\"",
        "event.failure_count >= 5 || event.revision == 1 ? event.count < 2 : !(event.generation > 2)",
        "event.identifier.startsWith('pay') && event.scope != null && event.reason.contains('out')",
        "event.cause in ['threshold', 'probe']",
        "event.time < timestamp('2030-01-01T00:00:00Z') && event.time.getFullYear() == 2023",
        "event.time - timestamp('2001-01-01T00:00:00Z') > duration('1h')",
        "event.metadata.team == 'pay' && event.metadata['team'] == 'pay' && 'team' in event.metadata",
        "has(event.metadata.team) && size(event.metadata) == 2",
        "event.identifier.matches('^p[a-y]*s$')",
        "event.metadata.all(key, key != 'x') && event.metadata.exists(key, event.metadata[key] == 'pay')",
        "[1, 2].exists_one(n, n * 2 + 1 - 3 / 1 % 2 == int(event.count))",
        "event.mode.mode == 'forced_open' && event.mode.ends_at != null && event.shadow.new_state == 'half_open'",
        "event.profile.startsWith('com')",
        "{'a': 1.5e3, 'b': 2u}.size() == 2 && double('1') < 2.0 && string(b'a') == 'a'",
    ];
    filters.into_iter().map(Vec::from).collect()
}
