//! The feature level of the cluster during a run.

use brama_proto::v1::{Event, EventType};

use super::Evidence;

/// A feature level, as far as the checks depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum FeatureLevel {
    First,
    Second,
    Third,
    /// Also the fifth and the sixth.
    Fourth,
    /// Also the eighth. The checked circuits do not use its rules: their clients do not decide by
    /// views, and none has both `min_reporters` and a rate.
    Seventh,
    /// New clusters have it.
    #[default]
    Ninth,
}

/// The levels of a run, each with the revision at which it began.
pub(super) struct Levels {
    first: FeatureLevel,
    raised: Vec<(u64, FeatureLevel)>,
}

impl Levels {
    pub(super) fn of(evidence: &Evidence) -> Self {
        let events = evidence.events.values().map(|seen| &*seen.event);
        let upgrades = events.filter(|event| event.r#type() == EventType::ClusterUpgraded);
        // A cluster is upgraded from one level to the next.
        let before = |event: &Event| FeatureLevel::of(event.count.saturating_sub(1));
        Self {
            first: upgrades.clone().next().map(before).unwrap_or_default(),
            raised: upgrades
                .map(|event| (event.revision, FeatureLevel::of(event.count)))
                .collect(),
        }
    }

    /// The level at the beginning.
    pub(super) fn first(&self) -> FeatureLevel {
        self.first
    }

    /// The higher levels that the cluster got later.
    pub(super) fn raised(&self) -> &[(u64, FeatureLevel)] {
        &self.raised
    }

    /// The level after this revision was applied.
    pub(super) fn at(&self, revision: u64) -> FeatureLevel {
        let last = self.raised.iter().rfind(|(at, _)| *at <= revision);
        last.map_or(self.first, |(_, level)| *level)
    }
}

impl FeatureLevel {
    fn of(number: u64) -> Self {
        match number {
            0 | 1 => Self::First,
            2 => Self::Second,
            3 => Self::Third,
            4..=6 => Self::Fourth,
            7 | 8 => Self::Seventh,
            _ => Self::Ninth,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, at};

    #[test]
    fn the_level_rises_with_its_event() {
        let levels = |upgrade: Option<u64>| {
            let mut sample = Sample::new(1);
            sample.register(0);
            if let Some(count) = upgrade {
                sample.event(Event {
                    r#type: EventType::ClusterUpgraded.into(),
                    count,
                    ..at(0)
                });
            }
            let levels = Levels::of(&sample.evidence());
            (levels.at(1), levels.at(2))
        };
        assert_eq!(levels(None), (FeatureLevel::Ninth, FeatureLevel::Ninth));
        assert_eq!(levels(Some(9)), (FeatureLevel::Seventh, FeatureLevel::Ninth));
        assert_eq!(levels(Some(8)), (FeatureLevel::Seventh, FeatureLevel::Seventh));
        assert_eq!(levels(Some(7)), (FeatureLevel::Fourth, FeatureLevel::Seventh));
        assert_eq!(levels(Some(2)), (FeatureLevel::First, FeatureLevel::Second));
        assert_eq!(levels(Some(3)), (FeatureLevel::Second, FeatureLevel::Third));
        assert_eq!(levels(Some(4)), (FeatureLevel::Third, FeatureLevel::Fourth));
    }
}
