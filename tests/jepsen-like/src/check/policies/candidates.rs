//! Matches configurations to events that do not name their operation.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::history::Op;

/// A configuration that has one of the events, or may have.
pub(super) struct Configuration<'a> {
    pub(super) op: &'a Op,
    /// It took effect after this revision.
    pub(super) after: u64,
    /// It took effect at or before this revision.
    pub(super) until: u64,
    /// Whether it certainly took effect.
    pub(super) certain: bool,
}

/// The events that each operation may have caused. A certain operation with only one possible event
/// takes it from all others. An uncertain operation can only have events that the certain ones do
/// not need.
pub(super) fn candidates(requested: &[Configuration<'_>], revisions: &[u64]) -> Vec<Vec<u64>> {
    let mut possible: Vec<Vec<u64>> = requested
        .iter()
        .map(|requested| {
            let first = revisions.partition_point(|revision| *revision <= requested.after);
            let end = revisions.partition_point(|revision| *revision <= requested.until);
            revisions[first.min(end)..end].to_vec()
        })
        .collect();
    let spare = spare(requested, &possible, revisions);
    for (requested, revisions) in requested.iter().zip(&mut possible) {
        if !requested.certain {
            revisions.retain(|revision| spare.contains(revision));
        }
    }
    let mut settled = vec![false; requested.len()];
    while let Some(n) =
        (0..requested.len()).find(|n| !settled[*n] && requested[*n].certain && possible[*n].len() == 1)
    {
        settled[n] = true;
        let taken = possible[n][0];
        for (other, revisions) in possible.iter_mut().enumerate() {
            if other != n {
                revisions.retain(|revision| *revision != taken);
            }
        }
    }
    possible
}

/// The events that the certain operations do not need.
///
/// Each event goes to the certain operation with the earliest deadline, and the remaining events
/// are spare. The event of an operation that could use a spare one instead is spare as well
/// (alternating paths: Berge, "Two theorems in graph theory", 1957).
fn spare(requested: &[Configuration<'_>], possible: &[Vec<u64>], revisions: &[u64]) -> HashSet<u64> {
    let mut by_beginning: Vec<usize> = (0..requested.len()).filter(|n| requested[*n].certain).collect();
    by_beginning.sort_by_key(|n| requested[*n].after);
    let mut begun = by_beginning.iter().copied().peekable();
    let mut waiting = BTreeSet::new();
    let mut taken: HashMap<usize, u64> = HashMap::new();
    let mut spare = HashSet::new();
    let mut found = Vec::new();
    for revision in revisions {
        while let Some(n) = begun.next_if(|n| requested[*n].after < *revision) {
            waiting.insert((requested[n].until, n));
        }
        // The check itself reports operations that missed their events.
        while waiting.first().is_some_and(|(until, _)| until < revision) {
            waiting.pop_first();
        }
        match waiting.pop_first() {
            Some((_, n)) => {
                taken.insert(n, *revision);
            }
            None => {
                spare.insert(*revision);
                found.push(*revision);
            }
        }
    }
    let mut could_take: HashMap<u64, Vec<usize>> = HashMap::new();
    for n in by_beginning {
        for revision in &possible[n] {
            could_take.entry(*revision).or_default().push(n);
        }
    }
    while let Some(revision) = found.pop() {
        for n in could_take.remove(&revision).unwrap_or_default() {
            if let Some(instead) = taken.remove(&n)
                && spare.insert(instead)
            {
                found.push(instead);
            }
        }
    }
    spare
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::check::samples::Sample;
    use crate::history::{Action, OpResult};

    fn op() -> Op {
        let mut sample = Sample::new(1);
        let action = Action::Configure {
            circuit: None,
            set: crate::rules::Options::default(),
            clear: Vec::new(),
        };
        sample.op(action, OpResult::Unknown("lost".into()));
        sample.last_op().clone()
    }

    /// Windows are `(after, until, certain)`.
    fn of(windows: &[(u64, u64, bool)], revisions: &[u64]) -> Vec<Vec<u64>> {
        let op = op();
        let requested: Vec<_> = windows
            .iter()
            .map(|(after, until, certain)| Configuration {
                op: &op,
                after: *after,
                until: *until,
                certain: *certain,
            })
            .collect();
        candidates(&requested, revisions)
    }

    #[test]
    fn uncertain_operations_get_spare_events() {
        let certain = [(0, 4, true), (0, 4, true)];
        let doubtful = (0, u64::MAX, false);
        // Two certain operations need both events, although each could have caused either.
        let windows = [certain[0], certain[1], doubtful];
        assert_eq!(of(&windows, &[2, 3])[2], [0; 0]);
        // One of three events is spare, but it is unknown which.
        assert_eq!(of(&windows, &[2, 3, 4])[2], [2, 3, 4]);
        // Only the uncertain operation can have caused the last event.
        assert_eq!(of(&windows, &[2, 3, 9])[2], [9]);
    }

    #[test]
    fn it_agrees_with_an_exhaustive_search() {
        let mut spares = 0;
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let revisions: Vec<u64> = (1..=12).filter(|_| rng.random_bool(0.6)).collect();
            let windows: Vec<_> = (0..rng.random_range(0..6))
                .map(|_| {
                    let after = rng.random_range(0..12);
                    (after, after + rng.random_range(1..5), true)
                })
                .collect();
            if !all_have_one(&windows, &revisions) {
                continue;
            }
            let mut with_doubt = windows.clone();
            with_doubt.push((0, u64::MAX, false));
            let possible = of(&with_doubt, &revisions).pop().unwrap();
            for revision in &revisions {
                let mut without = revisions.clone();
                without.retain(|other| other != revision);
                let is_spare = all_have_one(&windows, &without);
                assert_eq!(
                    possible.contains(revision),
                    is_spare,
                    "seed {seed}: revision {revision} of {revisions:?} for {windows:?}"
                );
                spares += u32::from(is_spare);
            }
        }
        assert!(spares > 1000, "{spares}");
    }

    fn all_have_one(windows: &[(u64, u64, bool)], revisions: &[u64]) -> bool {
        let Some(((after, until, _), others)) = windows.split_first() else {
            return true;
        };
        revisions
            .iter()
            .filter(|revision| after < *revision && *revision <= until)
            .any(|taken| {
                let left: Vec<u64> = revisions.iter().copied().filter(|r| r != taken).collect();
                all_have_one(others, &left)
            })
    }
}
