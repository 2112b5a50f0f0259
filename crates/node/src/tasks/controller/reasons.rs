//! Counts the decisions that the leader proposes, and logs their reasons at a bounded rate.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use brama_controller::Rule;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Each rule can log this many lines at once, and then one in each [`LINE_INTERVAL`].
const BURST: u32 = 20;
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The decisions by their rule. Frequent rules use up only their own lines.
pub(super) struct Reasons(Vec<OfRule>);

#[derive(Default)]
struct OfRule {
    count: AtomicU64,
    lines: Mutex<Lines>,
}

#[derive(Default)]
struct Lines {
    /// When the lines so far are paid for.
    paid_until: Option<Instant>,
    /// The decisions since the last line.
    skipped: u64,
}

impl Default for Reasons {
    fn default() -> Self {
        Self(Rule::ALL.iter().map(|_| OfRule::default()).collect())
    }
}

impl Reasons {
    /// Counts a decision. If it gets a line in the log, returns how many of its rule got none since
    /// the last line.
    pub(super) fn count(&self, rule: Rule, now: Instant) -> Option<u64> {
        let of_rule = self.0.get(rule as usize)?;
        of_rule.count.fetch_add(1, Relaxed);
        let mut lines = of_rule.lines.lock();
        let paid_until = lines.paid_until.map_or(now, |at| at.max(now)) + LINE_INTERVAL;
        if paid_until > now + BURST * LINE_INTERVAL {
            lines.skipped += 1;
            return None;
        }
        lines.paid_until = Some(paid_until);
        Some(std::mem::take(&mut lines.skipped))
    }

    /// The name of each rule, and its decisions.
    pub(super) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.0.iter().map(|of_rule| of_rule.count.load(Relaxed));
        Rule::ALL.iter().map(|rule| rule.name()).zip(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_rule_is_counted_fully_and_takes_no_lines_from_others() {
        let (reasons, now) = (Reasons::default(), Instant::now());
        let lines = (0..1000).filter_map(|_| reasons.count(Rule::Adjust, now));
        assert_eq!(lines.count(), 20);
        assert_eq!(reasons.count(Rule::Queue, now), Some(0));
        assert_eq!(reasons.count(Rule::Adjust, now + LINE_INTERVAL), Some(980));
        assert_eq!(reasons.count(Rule::Adjust, now + LINE_INTERVAL), None);
        let counted: Vec<_> = reasons.counts().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("queue", 1), ("adjust", 1002)]);
    }
}
