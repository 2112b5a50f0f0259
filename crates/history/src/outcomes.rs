//! The outcomes of a circuit's calls, merged for as long as nothing of importance is lost.
//!
//! Summaries of consecutive outcomes merge exactly: see [`Summary::then`]. What a policy does also
//! depends on the generation, on the state, and on the error classes of the failures. So a change
//! of one of these begins a new [`Outcomes`].

use serde::{Deserialize, Serialize};

use brama_core::event::{Event, EventKind};
use brama_core::limits::MAX_CLASSES;
use brama_core::report::{CallResults, Sample, Summary};
use brama_core::status::state::StateName;
use brama_core::{ClusterTime, Name};

use crate::slices::{Slice, Slices};
use crate::time::ms_in_minute;

/// Consecutive outcomes of a circuit within a minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Outcomes {
    /// The generation of the circuit. Each transition begins another one.
    pub generation: u64,
    /// The state that clients obeyed.
    pub state: StateName,
    /// When the first report was applied, in milliseconds since the start of the minute.
    pub first_ms: u16,
    /// When the last report was applied.
    pub last_ms: u16,
    /// The outcomes, without late ones.
    #[serde(with = "StoredSummary")]
    pub summary: Summary,
    /// What they added to the rates of the window.
    #[serde(with = "StoredSample")]
    pub sample: Sample,
    /// The failures by class.
    pub classes: Vec<(Name, u64)>,
    /// The time after which the dependency asked to try again, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// Outcomes that did not count, because their calls began before a transition.
    pub late: LateOutcomes,
    /// Outcomes of different states, or failures of different classes, are merged.
    pub is_mixed: bool,
    /// When the calls were reported. [`CircuitMinute`](crate::CircuitMinute) stores them.
    #[serde(skip)]
    pub slices: Slices,
}

/// Counts of late outcomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateOutcomes {
    /// Successful calls.
    pub successes: u64,
    /// Failed calls.
    pub failures: u64,
    /// Slow calls.
    pub slow: u64,
}

/// What an event says about the outcomes of a report item.
#[derive(Clone, Debug)]
pub(crate) struct Report<'a> {
    generation: u64,
    state: StateName,
    at_ms: u16,
    pub(crate) summary: Summary,
    sample: Sample,
    classes: &'a [(Name, u64)],
    retry_after_ms: Option<u64>,
    results: Option<&'a CallResults>,
    sampled: Option<Summary>,
    /// It can be the sum of several items.
    is_shared: bool,
    late: bool,
}

impl<'a> Report<'a> {
    /// `None`: the event is not about outcomes.
    pub(crate) fn of(event: &'a Event) -> Option<Self> {
        let count = event.count;
        let counted = match event.kind {
            EventKind::Success | EventKind::CallsReported => Summary::of_successes(count),
            EventKind::Failure => Summary::of_failures(count),
            _ => return None,
        };
        let details = event.details.as_deref();
        let summary = details.and_then(|details| details.summary).unwrap_or(counted);
        let report = details.and_then(|details| details.report.as_deref());
        Some(Self {
            generation: event.generation,
            state: event.new_state.unwrap_or(StateName::Closed),
            at_ms: ms_in_minute(event.time),
            summary,
            sample: report
                .and_then(|report| report.sample)
                .unwrap_or(summary.sample()),
            classes: report.map_or(&[], |report| &report.classes),
            retry_after_ms: report.and_then(|report| report.retry_after_ms),
            results: report.and_then(|report| report.results.as_deref()),
            sampled: report.and_then(|report| report.consecutive),
            is_shared: report.is_some_and(|report| report.shares_events),
            late: details.is_some_and(|details| details.late),
        })
    }

    fn slice(&self) -> Slice {
        let empty = Slice {
            first_ms: self.at_ms,
            last_ms: self.at_ms,
            is_merged: self.is_shared,
            retry_after_ms: self.retry_after_ms.unwrap_or_default(),
            ..Slice::default()
        };
        let (ended, sample) = self
            .results
            .map_or((self.summary, Some(self.sample)), |own| (own.summary, own.sample));
        let ended_sample = sample.unwrap_or(ended.sample());
        let (calls, calls_sample) = (self.summary.sample(), self.sample);
        if !self.late {
            return Slice {
                ended,
                sampled: self.sampled,
                ended_sample,
                calls,
                calls_sample,
                ..empty
            };
        }
        // Of each kind, the most that a rule could count.
        let most = |of: fn(&Sample) -> u64| {
            [ended.sample(), ended_sample, calls, calls_sample]
                .iter()
                .map(of)
                .fold(0, u64::max)
        };
        let late = LateOutcomes {
            successes: most(|all| all.calls.saturating_sub(all.failures).saturating_sub(all.slow)),
            failures: most(|all| all.failures),
            slow: most(|all| all.slow),
        };
        Slice {
            late: late.sample(),
            ..empty
        }
    }
}

impl LateOutcomes {
    fn sample(self) -> Sample {
        Sample {
            calls: self
                .successes
                .saturating_add(self.failures)
                .saturating_add(self.slow),
            failures: self.failures,
            slow: self.slow,
        }
    }
}

impl Outcomes {
    pub(crate) fn new(report: &Report<'_>) -> Self {
        let mut outcomes = Self {
            generation: report.generation,
            state: report.state,
            first_ms: report.at_ms,
            last_ms: report.at_ms,
            summary: Summary::default(),
            sample: Sample::default(),
            classes: Vec::new(),
            retry_after_ms: None,
            late: LateOutcomes::default(),
            is_mixed: false,
            slices: Slices::default(),
        };
        outcomes.slices.push(report.slice(), report.at_ms);
        outcomes.count(report);
        outcomes
    }

    /// Whether a policy cannot tell the merged outcomes from separate ones.
    pub(crate) fn merges_exactly(&self, report: &Report<'_>) -> bool {
        if (self.generation, self.state) != (report.generation, report.state) {
            return false;
        }
        if report.late || report.summary.failures == 0 {
            return true;
        }
        let own = named_classes(&self.classes, self.summary.failures);
        let added = named_classes(report.classes, report.summary.failures);
        let same_classes = match (own, added) {
            (None, None) => true,
            (Some(own), Some(added)) => {
                own.len() == added.len()
                    && own
                        .iter()
                        .all(|(class, _)| added.iter().any(|(other, _)| other == class))
            }
            _ => false,
        };
        // A failure with a time to retry after can open the circuit at once.
        self.retry_after_ms.is_none() && (self.summary.failures == 0 || same_classes)
    }

    pub(crate) fn add(&mut self, report: &Report<'_>) {
        self.add_slice(report.slice());
        self.count(report);
    }

    fn add_slice(&mut self, slice: Slice) {
        if self.slices.is_empty() {
            // Version 0.6 began this minute.
            self.slices.push(self.as_one_slice(), self.first_ms);
        }
        self.slices.push(slice, self.first_ms);
    }

    /// The calls in their order, as exactly as they are stored.
    pub(crate) fn each_slice(&self) -> impl Iterator<Item = Slice> {
        let slices = self
            .slices
            .iter()
            .chain(self.slices.is_empty().then(|| self.as_one_slice()));
        slices.map(|slice| {
            let first_ms = slice.first_ms.max(self.first_ms);
            Slice {
                first_ms,
                last_ms: slice.last_ms.min(self.last_ms).max(first_ms),
                ..slice
            }
        })
    }

    fn as_one_slice(&self) -> Slice {
        Slice {
            first_ms: self.first_ms,
            last_ms: self.last_ms,
            is_rounded: false,
            is_merged: true,
            ended: self.summary,
            sampled: None,
            ended_sample: self.sample,
            calls: self.summary.sample(),
            calls_sample: self.sample,
            late: self.late.sample(),
            retry_after_ms: self.retry_after_ms.unwrap_or_default(),
        }
    }

    fn count(&mut self, report: &Report<'_>) {
        self.last_ms = report.at_ms;
        let added = &report.summary;
        if report.late {
            let late = &mut self.late;
            late.successes = late.successes.saturating_add(added.successes);
            late.failures = late.failures.saturating_add(added.failures);
            late.slow = late.slow.saturating_add(added.slow);
            self.summary.ignored = self.summary.ignored.saturating_add(added.ignored);
            self.summary.rejected = self.summary.rejected.saturating_add(added.rejected);
            return;
        }
        self.summary = self.summary.then(&report.summary);
        self.sample = self.sample.plus(&report.sample);
        self.add_classes(report.classes);
        self.retry_after_ms = report.retry_after_ms.or(self.retry_after_ms);
    }

    /// Adds what follows although it has another state or other classes.
    pub(crate) fn add_inexactly(&mut self, next: &Self) {
        next.each_slice().for_each(|slice| self.add_slice(slice));
        self.is_mixed |= next.is_mixed
            || self.state != next.state
            || (self.summary.failures > 0 && next.summary.failures > 0);
        self.generation = next.generation;
        self.state = next.state;
        self.last_ms = next.last_ms;
        self.summary = self.summary.then(&next.summary);
        self.sample = self.sample.plus(&next.sample);
        self.add_classes(&next.classes);
        self.retry_after_ms = next.retry_after_ms.or(self.retry_after_ms);
        self.late.successes = self.late.successes.saturating_add(next.late.successes);
        self.late.failures = self.late.failures.saturating_add(next.late.failures);
        self.late.slow = self.late.slow.saturating_add(next.late.slow);
    }

    fn add_classes(&mut self, classes: &[(Name, u64)]) {
        for (class, failures) in classes {
            let has_space = self.classes.len() < MAX_CLASSES;
            match self.classes.iter_mut().find(|(known, _)| known == class) {
                Some((_, count)) => *count = count.saturating_add(*failures),
                None if has_space => self.classes.push((class.clone(), *failures)),
                None => {}
            }
        }
    }

    /// When the first report was applied.
    pub fn first_at(&self, minute: u32) -> ClusterTime {
        crate::time::start_of(minute).plus_ms(self.first_ms.into())
    }

    /// When the last report was applied.
    pub fn last_at(&self, minute: u32) -> ClusterTime {
        crate::time::start_of(minute).plus_ms(self.last_ms.into())
    }
}

/// The classes, if every failure has one. Otherwise no rule of a class applies.
pub(crate) fn named_classes(classes: &[(Name, u64)], failures: u64) -> Option<&[(Name, u64)]> {
    let named = classes
        .iter()
        .map(|(_, count)| *count)
        .fold(0, u64::saturating_add);
    (!classes.is_empty() && named >= failures).then_some(classes)
}

/// The stored form of a summary. Its own encoding depends on the feature level of the cluster.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Summary")]
struct StoredSummary {
    successes: u64,
    failures: u64,
    leading_failures: u64,
    longest_failures: u64,
    trailing_failures: u64,
    leading_successes: u64,
    ignored: u64,
    rejected: u64,
    slow: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Sample")]
struct StoredSample {
    calls: u64,
    failures: u64,
    slow: u64,
}
