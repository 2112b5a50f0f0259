//! The sums of many cases.

use super::{Kind, Property, Verdict};

/// How many cases break each property.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// All cases.
    pub cases: u32,
    /// The cases in which the guard is better than the local breakers.
    pub better: u32,
    /// How often a pager has rung.
    pub pages: usize,
    /// The calls in the outages of the kind `refuse`, with the guard and with the local breakers.
    pub refused_calls: [u64; 2],
    /// By property: the cases that break it, and those to which it applies.
    counts: [[u32; 2]; Property::ALL.len()],
}

impl Tally {
    /// Counts a case.
    pub fn add(&mut self, verdict: &Verdict) {
        self.cases += 1;
        self.pages += verdict.pages;
        self.better += u32::from(verdict.is_better());
        if let Some(calls) = verdict.outage_calls.filter(|_| verdict.kind == Kind::Refuse) {
            self.refused_calls = [0, 1].map(|guard| self.refused_calls[guard] + u64::from(calls[guard]));
        }
        for (property, [broken, applies]) in Property::ALL.into_iter().zip(&mut self.counts) {
            *broken += u32::from(verdict.holds(property) == Some(false));
            *applies += u32::from(verdict.holds(property).is_some());
        }
    }

    /// The cases that break a property.
    pub fn broken(&self, property: Property) -> u32 {
        self.counts[property as usize][0]
    }

    /// The cases to which a property applies.
    pub fn applies(&self, property: Property) -> u32 {
        self.counts[property as usize][1]
    }

    /// A text such as `3 of 40 (7.5 %)`.
    pub fn share(&self, property: Property) -> String {
        match (self.broken(property), self.applies(property)) {
            (_, 0) => "-".to_owned(),
            (0, applies) => format!("0 of {applies}"),
            (broken, applies) => {
                let percent = 100.0 * f64::from(broken) / f64::from(applies);
                format!("{broken} of {applies} ({percent:.1} %)")
            }
        }
    }
}
