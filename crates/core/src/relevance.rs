//! Which outcomes can change a decision.
//!
//! A client does not report a success at once if it cannot change a decision. A node does not send
//! such events to subscribers that only make decisions. Both use the functions of this module, so
//! that a new way of counting needs changes in one file only.
//!
//! A closed circuit counts consecutive failures. So a success has an effect only after a failure,
//! and a failure always has an effect.

use crate::event::Event;
#[cfg(test)]
use crate::event::EventKind;
use crate::policy::{ClassRule, EffectivePolicy};

/// Whether a single failure can open a closed circuit with this policy. Otherwise a client can add
/// failures to its next regular report.
pub fn failure_matters(policy: &EffectivePolicy) -> bool {
    has_run_rules(policy) || policy.failure_count_threshold > 0 || policy.honor_retry_after
}

/// Whether the policy has rules that count consecutive failures.
pub fn has_run_rules(policy: &EffectivePolicy) -> bool {
    let own_run = |rule: &ClassRule| matches!(rule, ClassRule::MaxAttempts(max) if *max != u32::MAX);
    policy.max_attempts != u32::MAX || policy.classes.values().any(own_run)
}

/// Whether the policy has rules that compare rates. Then a client reports the calls for the rates
/// at the same time, successful or not: see [`Sample`](crate::report::Sample).
pub fn has_rate_rules(policy: &EffectivePolicy) -> bool {
    policy.failure_rate_threshold > 0.0 || policy.slow_call_duration_ms > 0
}

/// Whether the next success can change a decision. `failure_count`: of the closed circuit.
#[inline]
pub const fn success_matters(failure_count: u32) -> bool {
    failure_count > 0
}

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
    use crate::state::StateName;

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
