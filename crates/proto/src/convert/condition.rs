//! Converts the conditions of circuits in both directions.

use brama_core::Refusal;
use brama_core::status::condition::{Condition, Signs};
use brama_core::status::mode::Mode;
use brama_core::status::state::StateName;

use super::{mode_named, shedding, state_named};
use crate::v1;

same_variants! { Condition => v1::Condition { Healthy, Failing, Limited, Down, Forced } else Unspecified }

/// The condition with this number. `None`: it is unspecified, or only a newer version knows it.
pub fn condition_named(number: i32) -> Option<Condition> {
    let mut all = Condition::ALL.into_iter();
    all.find(|condition| i32::from(v1::Condition::from(*condition)) == number)
}

/// Converts a list of conditions.
pub fn conditions(numbers: &[i32]) -> Result<Vec<Condition>, Refusal> {
    let known = numbers.iter().map(|number| {
        let problem = || format!("has {number}, which is not a known condition");
        condition_named(*number).ok_or_else(|| Refusal::invalid("conditions", problem()))
    });
    let mut conditions = known.collect::<Result<Vec<_>, _>>()?;
    conditions.sort_unstable();
    conditions.dedup();
    Ok(conditions)
}

/// The condition of a circuit. If its node has sent none, it follows from the other fields, as far
/// as they show it.
pub fn condition_of(circuit: &v1::Circuit) -> Condition {
    condition_named(circuit.condition).unwrap_or_else(|| {
        let shedding = circuit.shedding.as_deref().and_then(shedding);
        // A mode that only a newer version knows is a mode nevertheless.
        let mode = |status: &v1::ModeStatus| mode_named(status.mode).unwrap_or(Mode::ForcedClosed);
        Condition::of(Signs {
            mode: circuit.mode.as_ref().map_or(Mode::Normal, mode),
            state: state_named(circuit.state).unwrap_or(StateName::Closed),
            is_stopped: shedding.is_some_and(|shedding| shedding.seems_stopped()),
            is_limited: shedding.is_some() || circuit.ramp_ends_at.is_some(),
            is_failing: false,
        })
    })
}
