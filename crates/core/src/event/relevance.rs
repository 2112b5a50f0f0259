//! Which events can change the decision of a client. A node sends no others to subscribers that
//! only make decisions.

use super::Event;
use crate::policy::relevance::success_matters;

/// Whether a success after this event can change a decision.
pub fn success_matters_after(event: &Event) -> bool {
    success_matters(event.failure_count) && event.new_state.is_some()
}

/// Whether an event can change a decision. `success_mattered`: the result of
/// [`success_matters_after`] for the previous event.
///
/// `Success` and `Failure` events can change only whether the next success has an effect. If the
/// report also opens or closes the circuit, another event says so.
pub fn event_matters(event: &Event, success_mattered: bool) -> bool {
    !event.is_report() || success_mattered != success_matters_after(event)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::EventKind;
    use crate::status::state::StateName;

    fn event(kind: EventKind, failure_count: u32) -> Event {
        Event {
            kind,
            failure_count,
            new_state: Some(StateName::Closed),
            ..Event::default()
        }
    }

    #[test]
    fn only_the_first_failure_and_the_success_that_ends_a_run_matter() {
        assert!(event_matters(&event(EventKind::Failure, 1), false));
        assert!(!event_matters(&event(EventKind::Failure, 2), true));
        assert!(event_matters(&event(EventKind::Success, 0), true));
        assert!(!event_matters(&event(EventKind::Success, 0), false));
        assert!(event_matters(&event(EventKind::CircuitOpened, 0), false));
    }
}
