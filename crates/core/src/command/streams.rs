//! The [streams](Streams) of a report item, as the rules and as the totals count them.

use std::borrow::Cow;

use crate::command::ReportItem;
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_OUTCOMES;
use crate::report::{Sample, Streams, Summary};

impl ReportItem {
    /// The item's streams. Wrong counts must not cost its outcomes, so they are cut to what fits.
    pub(crate) fn streams(&self, level: FeatureLevel) -> Streams {
        let Some(details) = self.details.as_deref().filter(|_| level.has_streams()) else {
            return Streams::default();
        };
        let ended = (details.results.as_deref()).map_or(&self.summary, |results| &results.summary);
        Streams {
            first_items: details.streams.first_items.min(self.summary.successes),
            completed: details.streams.completed.min(MAX_OUTCOMES),
            broken: details.streams.broken.min(ended.failures),
        }
    }

    /// The item as events and counters show it, with each stream counted at its end.
    pub(crate) fn for_totals(&self, level: FeatureLevel) -> Cow<'_, Self> {
        let successes = self.streams(level).total_successes(self.summary.successes);
        if successes == self.summary.successes {
            return Cow::Borrowed(self);
        }
        let mut item = self.clone();
        if let Some(details) = &mut item.details {
            // The history replays the rules, so it needs the calls as they have seen them.
            details.consecutive.get_or_insert(self.summary);
        }
        item.summary = self.summary.with_successes(successes);
        Cow::Owned(item)
    }
}

impl Summary {
    /// The same failures with another number of successes. The runs stay if they still fit.
    fn with_successes(self, successes: u64) -> Self {
        let same_runs = Self { successes, ..self };
        if same_runs.validate().is_ok() {
            return same_runs;
        }
        let calls = Sample {
            calls: successes + self.failures,
            failures: self.failures,
            slow: 0,
        };
        Self {
            ignored: self.ignored,
            rejected: self.rejected,
            slow: self.slow,
            ..Self::of_calls(&calls)
        }
    }
}
