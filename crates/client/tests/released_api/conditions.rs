//! The public items for conditions.

use brama_client::{CircuitStatus, Condition, Event, EventDetails, RejectionCause, Shedding};

#[test]
fn conditions() {
    let _: fn(CircuitStatus) -> Option<Condition> = |status| status.condition;
    let _: fn(EventDetails) -> Option<Condition> = |details| details.condition;
    let _: fn(&Event) -> Option<Condition> = Event::condition;
    let _: fn(&Shedding) -> bool = Shedding::seems_stopped;
    let worst_first = [
        (Condition::Down, "down"),
        (Condition::Limited, "limited"),
        (Condition::Failing, "failing"),
        (Condition::Forced, "forced"),
        (Condition::Healthy, "healthy"),
    ];
    assert!(worst_first.is_sorted());
    for (condition, name) in worst_first {
        assert_eq!(condition.name(), name);
        assert_eq!(Condition::named(name), Some(condition));
    }
}

#[test]
fn names_of_causes() {
    assert_eq!(RejectionCause::HalfOpen.name(), "half_open");
}
