//! Chooses the circuits to evict when the table of circuits is full, so that one program cannot
//! lock all others out.
//!
//! A program with a circuit for each host leaves *one-off* circuits behind, which were used only
//! right after their registration. A service is *crowding* if it has more of them than its
//! allowance. Only such services lose circuits, starting with the one that has the most.
//!
//! The first run of a nightly job also leaves a one-off circuit, which the allowance protects.
//! Within a crowding service, the circuits with the fewest calls are evicted first.
//!
//! Evicting a failing circuit resolves its incident. So only the largest service loses failing
//! circuits, and only after their calls have stopped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use brama_core::command::eviction::EvictionCandidates;
use brama_core::limits::MAX_EVICTION_CANDIDATES;
use brama_core::machine::CircuitUse;
use brama_core::{ClusterTime, Machine};

/// The allowance of a service is one place in this many, and at least [`MIN_ALLOWANCE`].
const ALLOWANCE_ONE_IN: u64 = 100;
const MIN_ALLOWANCE: u64 = 5;
/// A circuit that is used this many milliseconds after its registration is no one-off.
const ONE_OFF_MS: u64 = 60 * 60_000;
/// With this many calls, a circuit can be in steady use although it is new.
const MANY_CALLS: u64 = 10;
/// Such a circuit must have been idle for this many milliseconds.
const MIN_IDLE_MS: u64 = 60_000;
/// A failing circuit with fewer calls must have been idle for this many milliseconds. Until
/// [`MIN_IDLE_MS`], its place is reserved for the services that are not crowding.
const MIN_FAILING_IDLE_MS: u64 = 10_000;
/// Crowding services get none of the last candidates: one in this many.
const RESERVED_ONE_IN: usize = 2;

/// The list of candidates that must replace the current one. `None`: that is good enough. O(n log
/// n).
pub fn next_candidates(machine: &Machine) -> Option<EvictionCandidates> {
    if !machine.feature_level().evicts_circuits() || !machine.is_nearly_full() {
        return None;
    }
    let (current, next) = (machine.eviction_candidates(), choose(machine));
    let (left, possible) = (current.circuits.len(), next.circuits.len());
    // Half of what crowding services can take is gone.
    let is_short = left + possible.saturating_sub(next.reserved as usize) / 2 < possible;
    // A service has no more circuits to spare than the new list of candidates says.
    let is_excessive = left > possible;
    // Failing circuits have now been idle for so long that crowding services can take their places.
    let is_released = current.reserved as usize >= left && (next.reserved as usize) < possible;
    (is_short || is_excessive || is_released || current.crowding != next.crowding).then_some(next)
}

fn choose(machine: &Machine) -> EvictionCandidates {
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    for circuit in machine.dispensable_circuits() {
        by_service.entry(circuit.service).or_default().push(circuit);
    }
    let largest = by_service.values().map(Vec::len).max();
    for own in by_service.values_mut() {
        let is_largest = Some(own.len()) == largest;
        let is_over = |circuit: &_| is_largest && is_idle_for(circuit, MIN_FAILING_IDLE_MS, machine);
        own.retain(|circuit| is_one_off(circuit, machine) && (!circuit.is_failing || is_over(circuit)));
    }
    let allowance = (machine.limits().max_circuits / ALLOWANCE_ONE_IN).max(MIN_ALLOWANCE);
    let has_excess = |own: &[CircuitUse]| own.len() as u64 > allowance;
    by_service.retain(|_, own| has_excess(own));
    for own in by_service.values_mut() {
        own.sort_unstable_by_key(|circuit| Reverse(retention_rank(circuit)));
    }

    let mut by_count: BinaryHeap<_> = by_service.iter().map(|(name, own)| (own.len(), *name)).collect();
    let mut circuits = Vec::new();
    while circuits.len() < MAX_EVICTION_CANDIDATES
        && let Some((_, service)) = by_count.pop()
        && let Some(own) = by_service.get_mut(service)
    {
        circuits.extend(own.pop());
        by_count.extend(has_excess(own).then_some((own.len(), service)));
    }
    let is_recent = |circuit: &CircuitUse| circuit.is_failing && !is_idle_for(circuit, MIN_IDLE_MS, machine);
    circuits.sort_by_key(is_recent);
    let recent = circuits.iter().filter(|circuit| is_recent(circuit)).count();
    EvictionCandidates {
        chosen_at: machine.time(),
        reserved: circuits.len().div_ceil(RESERVED_ONE_IN).max(recent) as u32,
        circuits: circuits.iter().map(|circuit| circuit.id).collect(),
        crowding: by_service.into_keys().map(Into::into).collect(),
    }
}

fn is_one_off(circuit: &CircuitUse, machine: &Machine) -> bool {
    circuit.used_at < circuit.registered_at.plus_ms(ONE_OFF_MS)
        && (calls(circuit) < MANY_CALLS || is_idle_for(circuit, MIN_IDLE_MS, machine))
}

fn is_idle_for(circuit: &CircuitUse, time_ms: u64, machine: &Machine) -> bool {
    machine.stalls().deadline(circuit.used_at, time_ms) <= machine.time()
}

/// Those of an earlier life count too, because the cleanup removes a circuit between two nights.
fn calls(circuit: &CircuitUse) -> u64 {
    circuit.calls.max(circuit.answers.successes.into())
}

/// A service keeps the circuits with the highest rank.
fn retention_rank(circuit: &CircuitUse) -> (bool, bool, ClusterTime, u64) {
    let calls = calls(circuit);
    (calls >= MANY_CALLS, calls > 1, circuit.used_at, circuit.id.0)
}
