//! What happened to one circuit in a period, and what is not known of it.

use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;
use prost::Message as _;

use crate::audit::is_about_tokens;
use crate::history::StoredHistory;
use crate::minute::CircuitMinute;
use crate::time::{minute_of, start_of, time_of};

/// The history of a circuit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timeline {
    /// The minutes in which something was reported, in their order.
    pub minutes: Vec<(u32, CircuitMinute)>,
    /// The events of the circuit and of the whole cluster, by revision. Without those of reports,
    /// probes and tokens.
    pub events: Vec<v1::Event>,
    /// Periods of which something is missing, on every node that was asked.
    pub gaps: Vec<Gap>,
}

/// A period of which nothing is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The end of what is known before it, or the start of the timeline.
    pub from: ClusterTime,
    /// The start of what is known after it, or the end of the timeline.
    pub to: ClusterTime,
}

impl Timeline {
    /// Reads what is stored. `newest` is the newest revision that the timeline should contain.
    pub fn new(
        stored: &StoredHistory,
        name: &CircuitName,
        (from, to): (ClusterTime, ClusterTime),
        newest: u64,
    ) -> Self {
        let (first, last) = (minute_of(from), minute_of(to));
        let cells = stored.circuit.iter().flat_map(|records| &records.cells);
        let mut minutes: Vec<(u32, CircuitMinute)> = cells
            .filter(|(minute, _)| (first..=last).contains(minute))
            .filter_map(|(minute, cell)| Some((*minute, CircuitMinute::decode(cell)?)))
            .collect();
        minutes.sort_by_key(|(minute, _)| *minute);
        minutes.dedup_by_key(|(minute, _)| *minute);

        let of_circuit = stored.circuit.iter().map(|records| (records, Some(name.into())));
        let of_cluster = stored.cluster.iter().map(|records| (records, None));
        let mut events = Vec::new();
        for (records, name) in of_circuit.chain(of_cluster) {
            for (_, _, bytes) in &records.events {
                let Ok(event) = v1::Event::decode(&bytes[..]) else {
                    continue;
                };
                if (from..=to).contains(&time_of(&event)) && !is_about_tokens(&event) {
                    events.push(v1::Event {
                        name: name.clone(),
                        ..event
                    });
                }
            }
        }
        events.sort_by_key(|event| event.revision);
        events.dedup_by_key(|event| event.revision);
        Self {
            minutes,
            events,
            gaps: stored.with_lost_times(gaps(stored, (from, to), newest), (from, to)),
        }
    }

    /// Leaves what belongs to a part of the period.
    pub fn cut(&mut self, from: ClusterTime, to: ClusterTime) {
        let minutes = minute_of(from)..=minute_of(to);
        self.minutes.retain(|(minute, _)| minutes.contains(minute));
        self.events.retain(|event| (from..=to).contains(&time_of(event)));
        self.gaps.retain_mut(|gap| {
            (gap.from, gap.to) = (gap.from.max(from), gap.to.min(to));
            gap.from < gap.to
        });
    }
}

impl StoredHistory {
    /// Adds the times that restores have lost to the gaps of a period. The result is ordered, and
    /// its gaps do not overlap.
    pub fn with_lost_times(&self, mut gaps: Vec<Gap>, (from, to): (ClusterTime, ClusterTime)) -> Vec<Gap> {
        let lost = self.lost.iter().map(|gap| Gap {
            from: gap.from.max(from),
            to: gap.to.min(to),
        });
        gaps.extend(lost.filter(|gap| gap.from < gap.to));
        gaps.sort_by_key(|gap| gap.from);
        gaps.dedup_by(|next, last| {
            let overlaps = next.from < last.to;
            if overlaps {
                last.to = last.to.max(next.to);
            }
            overlaps
        });
        gaps
    }
}

/// The periods between spans.
pub(crate) fn gaps(stored: &StoredHistory, (from, to): (ClusterTime, ClusterTime), newest: u64) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let mut add = |start: ClusterTime, end: ClusterTime| {
        let (start, end) = (start.max(from), end.min(to));
        if start < end {
            gaps.push(Gap { from: start, to: end });
        }
    };
    // What is before the first event of the cluster is not missing.
    let (mut known_until, mut last) = (ClusterTime::ZERO, 0);
    for (first_minute, last_minute, after, until) in &stored.spans {
        if last != *after {
            add(known_until, start_of(*first_minute));
        }
        (known_until, last) = (start_of(last_minute + 1), *until);
    }
    if last < newest {
        if let Some((_, last_minute, ..)) = stored.spans.last().filter(|_| stored.position == last) {
            // Recording can have stopped within that minute.
            known_until = start_of(*last_minute);
        }
        // Also if the last known minute is the current one: it lacks its newest events.
        add(known_until.min(start_of(minute_of(to))), to);
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_times_are_cut_to_the_period_and_merged_with_other_gaps() {
        let gap = |from, to| Gap {
            from: start_of(from),
            to: start_of(to),
        };
        let stored = StoredHistory {
            lost: vec![gap(1, 2), gap(50, 90), gap(5, 20), gap(25, 35), gap(25, 35)],
            ..StoredHistory::default()
        };
        let gaps = stored.with_lost_times(vec![gap(30, 40)], (start_of(10), start_of(60)));
        assert_eq!(gaps, [gap(10, 20), gap(25, 40), gap(50, 60)]);
    }

    #[test]
    fn what_no_node_has_is_a_gap() {
        let minutes = |from: u32, to: u32| (start_of(from), start_of(to));
        let name = CircuitName {
            scope: None,
            identifier: "a".into(),
        };
        let gaps = |spans: &[(u32, u32, u64, u64)], newest| {
            let stored = StoredHistory {
                spans: spans.to_vec(),
                ..StoredHistory::default()
            };
            let timeline = Timeline::new(&stored, &name, minutes(100, 200), newest);
            let gaps = timeline.gaps.iter();
            gaps.map(|gap| (minute_of(gap.from), minute_of(gap.to)))
                .collect::<Vec<_>>()
        };
        assert_eq!(gaps(&[], 0), [], "a new cluster");
        assert_eq!(gaps(&[], 7), [(100, 200)]);
        assert_eq!(
            gaps(&[(150, 160, 0, 7)], 7),
            [],
            "the cluster began in minute 150"
        );
        assert_eq!(gaps(&[(150, 160, 3, 7)], 7), [(100, 150)]);
        assert_eq!(gaps(&[(50, 120, 0, 7), (130, 140, 9, 12)], 12), [(121, 130)]);
        assert_eq!(gaps(&[(50, 120, 0, 7)], 8), [(121, 200)]);
        let now = start_of(200).plus_ms(30_000);
        let stored = StoredHistory {
            spans: vec![(50, 200, 0, 7)],
            ..StoredHistory::default()
        };
        let current = Timeline::new(&stored, &name, (start_of(100), now), 8).gaps;
        assert_eq!(current.first().map(|gap| gap.from), Some(start_of(200)));
        assert_eq!(gaps(&[(50, 60, 0, 7), (80, 90, 9, 12)], 12), [], "outside");
    }
}
