//! Generates policies with all options of the table, and names that are hard to write.

use brama_core::circuit::StateName;
use brama_core::limits::{MAX_EXPIRY_MS, WINDOW_CALLS, WINDOW_MS};
use brama_core::policy::spec::{Kind, OPTIONS, Value};
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Policy, Window};
use brama_core::selector::Pattern;
use brama_proto::v1;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const CHARACTERS: &str =
    "ab. \"'\\#=,*[]{}%/\u{e9}\u{301}\u{200b}\u{a0}\u{feff}\u{fffd}\u{2028}\u{e0041}\u{1f692}";

pub(crate) struct Generator(SmallRng);

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    /// Names with different numbers differ.
    pub(crate) fn name(&mut self, number: usize) -> String {
        let characters: Vec<_> = CHARACTERS.chars().collect();
        let mut part = || -> String { (0..3).map(|_| self.one_of(&characters)).collect() };
        format!("{}{number}{}", part(), part())
    }

    pub(crate) fn circuit_name(&mut self, number: usize) -> v1::CircuitName {
        v1::CircuitName {
            scope: self.0.random_bool(0.7).then(|| self.name(0)),
            identifier: self.name(number),
        }
    }

    pub(crate) fn selector(&mut self) -> v1::Selector {
        let mut pattern = || Pattern::new(&self.name(0)).to_string();
        let (scope, identifier, value) = (pattern(), pattern(), pattern());
        v1::Selector {
            scope: self.one_of(&[None, Some(String::new()), Some(scope)]),
            identifier: Some(identifier),
            metadata: [(self.name(0), value)].into(),
            ..Default::default()
        }
    }

    /// A valid policy that has each option with this probability.
    pub(crate) fn policy(&mut self, probability: f64) -> v1::Policy {
        let mut policy = Policy::new();
        for option in OPTIONS {
            if self.0.random_bool(probability) {
                self.value(option.kind, |value| option.set(&mut policy, value));
            }
        }
        // These two must fit each other, also if they come from different layers.
        policy.initial_expiry_ms = policy.initial_expiry_ms.map(|ms| ms.min(60_000));
        policy.max_expiry_ms = policy.max_expiry_ms.map(|ms| ms.max(60_000));
        (&policy).into()
    }

    fn value(&mut self, kind: Kind, mut set: impl FnMut(Value<'_>)) {
        let (is_other, any_ms) = (self.0.random_bool(0.3), self.0.random_range(1..=MAX_EXPIRY_MS));
        let ms = self.one_of(&[1, 1500, 90_000, 7_200_000, MAX_EXPIRY_MS, any_ms]);
        let any_rate = 1.0 - self.0.random::<f64>();
        let rate = self.one_of(&[1.0, 0.07, 1e-9, any_rate]);
        match kind {
            Kind::Count { max } => set(Value::Count(&self.0.random_range(1..=max))),
            Kind::CountOrOff { off } if is_other => set(Value::Count(&off)),
            Kind::CountOrOff { .. } => set(Value::Count(&self.0.random_range(1..100))),
            Kind::DurationOrOff if is_other => set(Value::Ms(&0)),
            Kind::Duration | Kind::DurationOrOff => set(Value::Ms(&ms)),
            Kind::RateOrOff if is_other => set(Value::Fraction(&0.0)),
            Kind::Rate | Kind::RateOrOff => set(Value::Fraction(&rate)),
            Kind::Factor { max } => set(Value::Fraction(&(1.0 + rate * f64::from(max - 1)))),
            Kind::Switch => set(Value::Switch(&is_other)),
            Kind::Expiry => set(Value::Expiry(&self.one_of(&[Expiry::Never, Expiry::Ms(ms)]))),
            Kind::Strategy => set(Value::Strategy(
                &self.one_of(&[ExpiryStrategy::Fixed, ExpiryStrategy::Progressive]),
            )),
            Kind::OpenOrClosed => set(Value::State(&self.one_of(&[StateName::Open, StateName::Closed]))),
            Kind::Window if is_other => set(Value::Window(&Window::Calls(self.0.random_range(WINDOW_CALLS)))),
            Kind::Window => set(Value::Window(&Window::Ms(self.0.random_range(WINDOW_MS)))),
            Kind::Services => {
                let services = (0..self.0.random_range(0..4)).map(|number| self.name(number).into());
                set(Value::Services(&services.collect()));
            }
            Kind::Classes => {
                let rules = [
                    ClassRule::Ignored,
                    ClassRule::MaxAttempts(2),
                    ClassRule::MaxAttempts(u32::MAX),
                ];
                let classes = (0..self.0.random_range(0..4))
                    .map(|number| (self.name(number).into(), self.one_of(&rules)));
                let classes = brama_core::policy::ClassRules::from_iter(classes);
                set(Value::Classes(&match self.0.random_range(0..3) {
                    0 if !classes.is_empty() => classes.replacing(),
                    1 => classes.without("removed"),
                    _ => classes,
                }));
            }
        }
    }

    pub(crate) fn one_of<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.0.random_range(0..values.len())].clone()
    }
}
