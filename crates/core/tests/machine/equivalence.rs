//! Random commands for two clusters that differ only in one point, and must agree in the rest.

use brama_core::Command;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::query::{CircuitStatus, ListQuery};
use brama_core::command::{Configure, SetMode};
use brama_core::event::{Event, EventDetails, EventKind};
use brama_core::limits::MAX_FIRE;
use brama_core::policy::{Expiry, Policy};
use brama_core::selector::Selector;
use brama_core::status::mode::Mode;
use proptest::collection::vec;
use proptest::option::{of, weighted};
use proptest::prelude::*;
use proptest::sample::select;

use crate::size::size;
use crate::support::{Driver, TERM, close, configure, name, open, register, reset};

const NAMES: [&str; 4] = ["a", "b", "s/a", "s/b"];

#[derive(Clone, Debug)]
enum Operation {
    Report(&'static str, &'static str),
    Open(&'static str),
    Close(&'static str),
    Reset(&'static str),
    Configure(&'static str, u32),
    Advance(u64),
    SetMode(&'static str, Mode, Option<u64>),
}

fn operation() -> impl Strategy<Value = Operation> {
    let circuit = || select(&NAMES[..]);
    prop_oneof![
        10 => (circuit(), select(vec!["F", "FF", "S", "SF", "FSF", "I"])).prop_map(|(c, o)| Operation::Report(c, o)),
        1 => circuit().prop_map(Operation::Open),
        1 => circuit().prop_map(Operation::Close),
        1 => circuit().prop_map(Operation::Reset),
        1 => (circuit(), 1_u32..4).prop_map(|(c, n)| Operation::Configure(c, n)),
        4 => select(vec![300, 1000, 2000]).prop_map(Operation::Advance),
        4 => (circuit(), select(&Mode::ALL[..]), of(select(vec![500, 1500])))
            .prop_map(|(c, mode, ms)| Operation::SetMode(c, mode, ms.filter(|_| mode != Mode::Normal))),
    ]
}

/// Four circuits that open fast.
fn driver() -> Driver {
    let mut driver = Driver::newest();
    for circuit in NAMES {
        let policy = Policy {
            max_attempts: Some(2),
            expiry: Some(Expiry::Ms(1000)),
            half_open_successes: Some(2),
            ..Policy::default()
        };
        driver.ok(register(circuit, policy));
    }
    driver
}

fn apply(driver: &mut Driver, operation: &Operation) {
    driver.advance(1);
    fire_due(driver);
    let command = match *operation {
        Operation::Report(circuit, outcomes) => {
            driver.outcomes(circuit, outcomes);
            return;
        }
        Operation::Open(circuit) => open(circuit),
        Operation::Close(circuit) => close(circuit),
        Operation::Reset(circuit) => reset(circuit),
        Operation::Configure(circuit, max_attempts) => configure(
            Some(circuit),
            Policy {
                max_attempts: Some(max_attempts),
                ..Policy::default()
            },
        ),
        Operation::Advance(ms) => return driver.run(ms),
        Operation::SetMode(circuit, mode, duration_ms) => Command::SetMode(Box::new(SetMode {
            name: name(circuit),
            mode,
            duration_ms,
            reason: None,
            caller: Default::default(),
        })),
    };
    driver.ok(command);
}

/// Fires each timer in an entry of its own, so that a timer more does not change the order.
fn fire_due(driver: &mut Driver) {
    for due in driver.machine.due(driver.now(), MAX_FIRE) {
        driver.ok(Command::Fire {
            term: TERM,
            due: vec![due],
        });
    }
}

/// The status as it would be without a mode.
fn underneath(driver: &Driver, circuit: &str) -> CircuitStatus {
    let mut status = driver.status(circuit);
    if let Some(mode) = status.mode.take() {
        status.state = mode.underlying.state;
        status.opened_at = mode.underlying.opened_at;
        status.expires_at = mode.underlying.expires_at;
        status.changed_at = mode.underlying.changed_at;
    }
    // The reason of a mode, and events of modes.
    (status.last_reason, status.revision, status.policy.revision) = (None, 0, 0);
    status.incident.iter_mut().for_each(|incident| incident.id = 0);
    status
}

/// The events as they would be without modes. `None`: there would be none.
fn without_mode(event: &Event) -> Option<(EventKind, Event)> {
    let mut event = event.clone();
    let shadow = event.details.as_mut().and_then(|details| details.shadow.take());
    if let Some(incident) = event
        .details
        .as_mut()
        .and_then(|details| details.incident.as_mut())
    {
        incident.id = 0;
    }
    if let Some(shadow) = shadow {
        event.previous_state = Some(shadow.previous_state);
        event.new_state = Some(shadow.new_state);
    }
    event.kind = match event.kind {
        EventKind::ModeChanged => return None,
        EventKind::ShadowOpened => EventKind::CircuitOpened,
        EventKind::ShadowHalfOpened => EventKind::CircuitHalfOpened,
        EventKind::ShadowClosed => EventKind::CircuitClosed,
        EventKind::ShadowReset => EventKind::CircuitReset,
        _ => event.counts_as(),
    };
    event.details = event
        .details
        .filter(|details| **details != EventDetails::default());
    (event.legacy_kind, event.revision) = (None, 0);
    Some((event.kind, event))
}

fn events(driver: &Driver) -> Vec<(EventKind, Event)> {
    let events = driver.machine.events_after(0, usize::MAX).unwrap();
    let is_transition = |kind| {
        use EventKind as K;
        matches!(
            kind,
            K::CircuitOpened | K::CircuitHalfOpened | K::CircuitClosed | K::CircuitReset
        )
    };
    let mut events: Vec<_> = events.iter().filter_map(|event| without_mode(event)).collect();
    for (kind, event) in &mut events {
        // The states of other events are what clients obey.
        if !is_transition(*kind) {
            (event.previous_state, event.new_state) = (None, None);
        }
    }
    events
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(64, 256)))]

    /// A mode changes what clients obey, and nothing else.
    #[test]
    fn a_circuit_with_a_mode_goes_on_like_one_without(operations in vec(operation(), 1..80)) {
        let (mut plain, mut with_modes) = (driver(), driver());
        for operation in &operations {
            apply(&mut with_modes, operation);
            if let Operation::SetMode(..) = operation {
                plain.advance(1);
                fire_due(&mut plain);
            } else {
                apply(&mut plain, operation);
            }
            for circuit in NAMES {
                let status = with_modes.status(circuit);
                prop_assert_eq!(status.state, status.mode().shown_state(status.underlying_state()));
                prop_assert_eq!(underneath(&with_modes, circuit), underneath(&plain, circuit));
            }
        }
        prop_assert_eq!(events(&with_modes), events(&plain));
    }

    /// A bulk command does the same as single commands for the circuits of the preview.
    #[test]
    fn a_bulk_command_changes_exactly_the_circuits_of_its_preview(
        operations in vec(operation(), 0..30),
        selector in selector(),
        action in action(),
        limit in 1_usize..5,
    ) {
        let (mut single, mut bulk) = (driver(), driver());
        for operation in &operations {
            apply(&mut single, operation);
            apply(&mut bulk, operation);
        }
        let command = Bulk {
            id: 1,
            selector,
            action,
            reason: None,
            caller: Default::default(),
            manual_only: false,
        };
        let mut preview = Vec::new();
        let mut part = bulk.machine.preview(&command, None, limit);
        preview.append(&mut part.circuits);
        while let Some(next) = part.next {
            part = bulk.machine.preview(&command, Some(&next), limit);
            preview.append(&mut part.circuits);
        }
        let before = statuses(&bulk);
        // Values that stay count as set by hand afterwards, which has an event.
        let mut unchanged = bulk.machine.list(&ListQuery {
            selector: command.selector.clone(),
            limit: usize::MAX,
            ..ListQuery::default()
        });
        let configures = matches!(command.action, BulkAction::Configure { .. });
        unchanged.retain(|circuit| configures && !preview.contains(circuit));
        bulk.ok(Command::Bulk(Box::new(command.clone())));
        for circuit in preview.iter().chain(&unchanged) {
            single.ok(one(&command.action, circuit));
        }
        prop_assert_eq!(statuses(&bulk), statuses(&single));
        let differs = |(after, before): &(CircuitStatus, CircuitStatus)| match unchanged.contains(before) {
            true => CircuitStatus { revision: before.revision, ..after.clone() } != *before,
            false => after != before,
        };
        let changed = statuses(&bulk).into_iter().zip(before).filter(differs);
        let changed: Vec<_> = changed.map(|(after, _)| after.name).collect();
        prop_assert_eq!(changed, preview.into_iter().map(|circuit| circuit.name).collect::<Vec<_>>());
    }
}

fn statuses(driver: &Driver) -> Vec<CircuitStatus> {
    driver.machine.list(&ListQuery {
        limit: usize::MAX,
        ..ListQuery::default()
    })
}

fn selector() -> impl Strategy<Value = Selector> {
    let scope = weighted(0.3, select(vec!["", "s", "*"]));
    let identifier = weighted(0.3, select(vec!["a", "*", "b*"]));
    (scope, identifier, weighted(0.3, select(&Mode::ALL[..]))).prop_map(|(scope, identifier, mode)| {
        Selector {
            scope: scope.map(Into::into),
            identifier: identifier.map(Into::into),
            modes: mode.into_iter().collect(),
            ..Selector::default()
        }
    })
}

fn action() -> impl Strategy<Value = BulkAction> {
    prop_oneof![
        of(Just(Expiry::Ms(500))).prop_map(|expiry| BulkAction::Open { expiry }),
        Just(BulkAction::Close),
        Just(BulkAction::Reset),
        (select(&Mode::ALL[..]), of(Just(700))).prop_map(|(mode, duration_ms)| BulkAction::SetMode {
            mode,
            duration_ms: duration_ms.filter(|_| mode != Mode::Normal),
        }),
        (1_u32..4).prop_map(|max_attempts| BulkAction::Configure {
            set: Box::new(Policy {
                max_attempts: Some(max_attempts),
                ..Policy::default()
            }),
            clear: Vec::new(),
        }),
    ]
}

/// The command that does a bulk action for one circuit.
fn one(action: &BulkAction, circuit: &CircuitStatus) -> Command {
    let (name, reason, caller) = (circuit.name.clone(), None, Default::default());
    match action.clone() {
        BulkAction::Open { expiry } => Command::Open {
            name,
            expiry,
            reason,
            caller,
        },
        BulkAction::Close => Command::Close { name, reason, caller },
        BulkAction::Reset => Command::Reset { name, reason, caller },
        BulkAction::SetMode { mode, duration_ms } => Command::SetMode(Box::new(SetMode {
            name,
            mode,
            duration_ms,
            reason,
            caller,
        })),
        BulkAction::Configure { set, .. } => Command::Configure(Box::new(Configure {
            name: Some(name),
            set: *set,
            ..Configure::default()
        })),
        other => panic!("unknown action {other:?}"),
    }
}
