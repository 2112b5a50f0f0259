//! The result of a condition that depends on the time. If it is not met yet, the result can say
//! when to check it again.

use brama_core::ClusterTime;

/// Whether a rule applies. A question returns a verdict, and sets no timer itself. The caller that
/// acts on the verdict schedules the next evaluation.
#[derive(Clone, Copy, Debug, PartialEq)]
#[must_use]
pub(crate) enum Verdict<Case = ()> {
    /// The rule applies, in this case.
    Met(Case),
    /// The rule does not apply now, and must be checked again at this time.
    NotBefore(ClusterTime),
    /// The rule does not apply, and needs no check before the next report.
    NotMet,
}

impl Verdict {
    /// The verdict of a condition that does not depend on the time.
    pub(crate) fn when(condition: bool) -> Self {
        if condition { Self::Met(()) } else { Self::NotMet }
    }

    /// The verdict at `now` of a rule that applies from `at` on.
    pub(crate) fn from_time(at: ClusterTime, now: ClusterTime) -> Self {
        if at <= now {
            Self::Met(())
        } else {
            Self::NotBefore(at)
        }
    }
}

impl<Case> Verdict<Case> {
    /// Replaces the case of a rule that is met.
    pub(crate) fn map<Other>(self, map: impl FnOnce(Case) -> Other) -> Verdict<Other> {
        self.and_then(|case| Verdict::Met(map(case)))
    }

    /// Asks the next question only if this rule is met.
    pub(crate) fn and_then<Other>(self, next: impl FnOnce(Case) -> Verdict<Other>) -> Verdict<Other> {
        match self {
            Self::Met(case) => next(case),
            Self::NotBefore(at) => Verdict::NotBefore(at),
            Self::NotMet => Verdict::NotMet,
        }
    }

    /// The first of two rules that is met. If neither is, the earlier time for a check counts.
    pub(crate) fn or_else(self, other: impl FnOnce() -> Self) -> Self {
        match self {
            Self::Met(case) => Self::Met(case),
            Self::NotMet => other(),
            Self::NotBefore(at) => match other() {
                Self::Met(case) => Self::Met(case),
                Self::NotBefore(other_at) => Self::NotBefore(at.min(other_at)),
                Self::NotMet => Self::NotBefore(at),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterTime;
    use super::Verdict::{self, Met, NotBefore, NotMet};

    fn at(micros: u64) -> ClusterTime {
        ClusterTime::from_micros(micros)
    }

    #[test]
    fn a_rule_is_met_from_its_time_on() {
        let verdicts = [4, 5, 6].map(|now| Verdict::from_time(at(5), at(now)));
        assert_eq!(verdicts, [NotBefore(at(5)), Met(()), Met(())]);
    }

    #[test]
    fn the_order_of_alternatives_does_not_change_the_next_check() {
        let (early, late) = (NotBefore(at(1)), NotBefore(at(2)));
        for (a, b, expected) in [
            (early, late, early),
            (late, NotMet, late),
            (early, Met(()), Met(())),
        ] {
            assert_eq!([a.or_else(|| b), b.or_else(|| a)], [expected; 2]);
        }
    }
}
