//! Random numbers for ids, shares and pauses. They are unique, but not secret.
//!
//! The default generator of `rand` is cryptographic, and compiles for longer than most
//! dependencies.

use std::cell::RefCell;

use rand::RngExt;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::SmallRng;

thread_local! {
    static GENERATOR: RefCell<SmallRng> = RefCell::new(rand::make_rng());
}

/// A random value: each number or id is equally likely, and an `f64` is at least 0 and less than 1.
pub(crate) fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    GENERATOR.with_borrow_mut(|generator| generator.random())
}

/// A random factor from `low` to less than `high`.
pub(crate) fn factor(low: f64, high: f64) -> f64 {
    GENERATOR.with_borrow_mut(|generator| generator.random_range(low..high))
}

/// A random index of a list with `length` entries. 0 for an empty list.
pub(crate) fn index(length: usize) -> usize {
    GENERATOR.with_borrow_mut(|generator| generator.random_range(0..length.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_differ_and_are_in_range() {
        let ids: std::collections::BTreeSet<u128> = (0..1000).map(|_| random()).collect();
        assert_eq!(ids.len(), 1000);
        let other: u128 = std::thread::spawn(random).join().expect("a value");
        assert!(!ids.contains(&other), "each thread has its own sequence");
        for _ in 0..1000 {
            assert!((0.75..1.25).contains(&factor(0.75, 1.25)));
            assert!(index(3) < 3);
        }
        assert_eq!(index(0), 0);
    }
}
