//! Lets callers of the plain API probe an adaptive circuit that blocks calls during an outage.
//!
//! Clients admit a random share of their calls, but a program that calls rarely, or that checks
//! `available` first, might then never probe. So the node admits one call whenever none has failed
//! for the retry delay. Such a call is *due*.

use std::collections::BTreeMap;

use brama_core::command::query::Availability;
use brama_core::machine::CircuitHealth;
use brama_core::status::shedding::Rejection;
use brama_core::{CircuitName, ClusterTime};
use parking_lot::Mutex;

/// With this many due calls within their time to retry, further circuits admit only their share.
const MAX_CIRCUITS: usize = 1024;

/// The milliseconds until a call is due. `None`: the fleet is not stopped.
fn due_in_ms(circuit: CircuitHealth<'_>, now: ClusterTime) -> Option<(u64, Rejection)> {
    let mut rejection = circuit.rejection(now).filter(|rejection| rejection.is_down)?;
    // A time that the dependency states can be wrong, so it delays no call.
    rejection.retry_after_ms = circuit.shedding()?.stop_retry_after_ms(now);
    let silence_ms = circuit.last_failure_at().map_or(u64::MAX, |at| at.ms_until(now));
    Some((rejection.retry_after_ms.saturating_sub(silence_ms), rejection))
}

/// Lets a stopped circuit be available only if a call is due.
pub(super) fn follow(availability: &mut Availability, circuit: CircuitHealth<'_>, now: ClusterTime) {
    if let Some((ms, rejection)) = due_in_ms(circuit, now) {
        availability.available = ms == 0;
        availability.retry_after_ms = Some(ms).filter(|ms| *ms > 0);
        availability.reason = rejection.reason;
    }
}

/// When this node may admit the next due call of each circuit. The last one can still hang.
#[derive(Default)]
pub(super) struct DueCalls(Mutex<BTreeMap<CircuitName, ClusterTime>>);

impl DueCalls {
    /// Whether a call passes because it is due. Only one does in each time to retry.
    pub(super) fn take(&self, circuit: CircuitHealth<'_>, now: ClusterTime) -> bool {
        let Some((0, rejection)) = due_in_ms(circuit, now) else {
            return false;
        };
        let mut next = self.0.lock();
        if next.get(circuit.name()).is_some_and(|at| now < *at) {
            return false;
        }
        next.retain(|_, at| now < *at);
        let has_room = next.len() < MAX_CIRCUITS;
        next.extend(has_room.then(|| (circuit.name().clone(), now.plus_ms(rejection.retry_after_ms))));
        has_room
    }
}
