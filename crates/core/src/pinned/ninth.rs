//! Values that set each field which feature level 9 has added.

use super::*;

pub(super) fn circuits() -> Vec<Circuit> {
    let state = State::HalfOpen {
        opened_at: TIME,
        reason: None,
        successes: 0,
        probes: Box::new(Probes {
            overdue: vec![(PermitId(10), TIME), (PermitId(9), TIME)],
            ..Probes::default()
        }),
    };
    vec![Circuit {
        state,
        ..circuit::sample(0)
    }]
}
