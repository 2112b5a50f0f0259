//! Checks that writes continue, also during faults, as long as a majority of the nodes is running
//! and connected (G12).

use std::collections::BTreeMap;

use serde::Serialize;

use crate::check::Evidence;
use crate::findings::Findings;
use crate::history::{Op, OpResult};
use crate::nemesis::{Availability, Fault, FaultRecord, Span};
use crate::speed::{SLACK, Speed as _};
use crate::time::{Micros, percentile, show_ms};

/// `raft.election_timeout_max` of the runs.
const LONGEST_ELECTION: Micros = 1_000_000;
/// The longest time in which writes must resume after the leader is lost.
const WORST: Micros = 4 * LONGEST_ELECTION;
/// The limit for the median of these times.
const MEDIAN: Micros = 2 * LONGEST_ELECTION;
/// The least number of times for a meaningful median.
const ENOUGH: usize = 5;

/// The operations in one second of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Second {
    /// The start of this second, counted from the beginning of the run.
    pub second: u64,
    /// Answered operations.
    pub ok: u32,
    /// Answered operations that are writes.
    pub writes: u32,
    /// Refused operations.
    pub refused: u32,
    /// Operations with an unknown result.
    pub unknown: u32,
}

/// The results of all operations, for every second of the run.
pub fn timeline(ops: &[Op]) -> Vec<Second> {
    let mut seconds: BTreeMap<u64, Second> = BTreeMap::new();
    for op in ops {
        let second = seconds.entry(op.ended / 1_000_000).or_default();
        match op.outcome {
            OpResult::Ok(_) => second.ok += 1,
            OpResult::Refused(_) => second.refused += 1,
            OpResult::Unknown(_) => second.unknown += 1,
        }
        second.writes += u32::from(op.is_acknowledged_write());
    }
    let last = seconds.keys().next_back().copied().unwrap_or(0);
    let at = |second| Second {
        second,
        ..seconds.get(&second).copied().unwrap_or_default()
    };
    (0..=last).map(at).collect()
}

/// Checks the gaps between acknowledged writes.
pub(super) fn judge(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let writes = Writes::of(&evidence.ops);
    let (mut judged, mut longest) = (0, 0);
    let mut lasting = 0;
    for span in &evidence.spans {
        if span.availability != Availability::Majority {
            continue;
        }
        let (gap, at) = writes.longest_gap(span.from, span.until);
        longest = longest.max(gap);
        judged += 1;
        if span.faults > 0 && span.until - span.from > WORST {
            lasting += span.until - span.from;
        }
        let require = if gap > WORST + SLACK {
            Findings::require
        } else {
            Findings::require_speed
        };
        require(&mut findings, gap <= WORST, "G12", || {
            format!(
                "no write was acknowledged for {}, beginning at {}, although a majority was running and connected ({})",
                show_ms(gap),
                show_ms(at),
                names(&evidence.faults, at)
            )
        });
    }
    let (overall, _) = writes.longest_gap(writes.first(), writes.last());
    let hampered = evidence
        .spans
        .iter()
        .filter(|span| span.availability == Availability::Hampered);
    let hampered = hampered
        .map(|span| writes.longest_gap(span.from, span.until).0)
        .max()
        .unwrap_or(0);
    findings.figure(
        "longest gap between writes",
        format!(
            "{} with a connected majority, {} with a majority over bad links, {} in total",
            show_ms(longest),
            show_ms(hampered),
            show_ms(overall)
        ),
    );
    findings.figure("writes possible", shares(&evidence.spans));
    judge_resumption(evidence, &writes, &mut findings);
    findings.checked(
        "G12",
        format!(
            "in {judged} periods with a connected majority writes continued after at most {}; {} of these periods were during long faults",
            show_ms(longest),
            show_ms(lasting)
        ),
    );
    findings
}

/// Checks how soon writes resume after faults that only remove the leader.
fn judge_resumption(evidence: &Evidence, writes: &Writes, findings: &mut Findings) {
    let lost_leader = |fault: &&FaultRecord| {
        matches!(
            fault.fault,
            Fault::KillLeader
                | Fault::PauseLeader
                | Fault::IsolateLeader
                | Fault::SplitOffLeader
                | Fault::LeaderUnheard
        )
    };
    let mut took: Vec<Micros> = evidence
        .faults
        .iter()
        .filter(lost_leader)
        .filter_map(|fault| {
            let resumed = writes.first_begun_after(fault.held_from)?;
            let mut meanwhile = evidence
                .spans
                .iter()
                .filter(|span| span.from < resumed && fault.from < span.until);
            meanwhile
                .all(|span| span.availability == Availability::Majority)
                .then_some(resumed - fault.from)
        })
        .collect();
    took.sort_unstable();
    let median = percentile(&took, 50);
    findings.figure(
        "writes resumed after losing the leader",
        format!(
            "p50 {}, max {} ({} times)",
            show_ms(median),
            show_ms(percentile(&took, 100)),
            took.len()
        ),
    );
    findings.require_speed(took.len() < ENOUGH || median <= MEDIAN, "G12", || {
        format!(
            "writes resumed {} after the leader was lost (median of {})",
            show_ms(median),
            took.len()
        )
    });
}

fn shares(spans: &[Span]) -> String {
    let sum = |availability| -> Micros {
        let of = spans.iter().filter(|span| span.availability == availability);
        of.map(|span| span.until - span.from).sum()
    };
    format!(
        "{} with a connected majority, {} over bad links, {} without a majority",
        show_ms(sum(Availability::Majority)),
        show_ms(sum(Availability::Hampered)),
        show_ms(sum(Availability::None))
    )
}

/// The active faults at a moment.
fn names(faults: &[FaultRecord], at: Micros) -> String {
    let there = faults
        .iter()
        .filter(|fault| fault.from <= at && at <= fault.until);
    let names: Vec<_> = there.map(|fault| format!("{:?}", fault.fault)).collect();
    if names.is_empty() {
        "no fault".into()
    } else {
        names.join(", ")
    }
}

/// Acknowledged writes, sorted by their end: end and start.
struct Writes(Vec<(Micros, Micros)>);

impl Writes {
    fn of(ops: &[Op]) -> Self {
        let writes = ops.iter().filter(|op| op.is_acknowledged_write());
        let mut ends: Vec<_> = writes.map(|op| (op.ended, op.started)).collect();
        ends.sort_unstable();
        Self(ends)
    }

    fn first(&self) -> Micros {
        self.0.first().map_or(0, |(ended, _)| *ended)
    }

    fn last(&self) -> Micros {
        self.0.last().map_or(0, |(ended, _)| *ended)
    }

    /// The longest time without an acknowledged write within these limits, and where it begins.
    fn longest_gap(&self, from: Micros, until: Micros) -> (Micros, Micros) {
        let first = self.0.partition_point(|(ended, _)| *ended < from);
        let within = self.0[first..].iter().map(|(ended, _)| *ended);
        let mut before = from;
        let mut longest = (0, from);
        for ended in within.take_while(|ended| *ended < until).chain([until]) {
            longest = longest.max((ended.saturating_sub(before), before));
            before = ended;
        }
        longest
    }

    fn first_begun_after(&self, moment: Micros) -> Option<Micros> {
        let first = self.0.partition_point(|(ended, _)| *ended < moment);
        let begun = self.0[first..].iter().find(|(_, started)| *started >= moment);
        begun.map(|(ended, _)| *ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::Sample;
    use crate::findings::Verdict;

    const S: Micros = 1_000_000;

    fn span(from: Micros, until: Micros, availability: Availability) -> Span {
        Span {
            from,
            until,
            availability,
            faults: 1,
        }
    }

    /// Evidence with writes that are acknowledged at these seconds.
    fn story(acknowledged: &[Micros], spans: Vec<Span>) -> Evidence {
        let mut story = Sample::new(1);
        for at in acknowledged {
            story.report("S", Some(1));
            story.last_op().started = at * S;
            story.last_op().ended = at * S;
        }
        Evidence {
            spans,
            ..story.evidence()
        }
    }

    #[test]
    fn a_gap_is_found_only_with_a_majority() {
        let silent = |availability| story(&[1, 2, 9, 10], vec![span(0, 11 * S, availability)]);
        assert_eq!(judge(&silent(Availability::Majority)).count("G12"), 1);
        assert_eq!(judge(&silent(Availability::None)).verdict(), Verdict::Holds);
        let steady = story(&[1, 4, 7, 10], vec![span(0, 11 * S, Availability::Majority)]);
        assert_eq!(judge(&steady).verdict(), Verdict::Holds);
    }

    #[test]
    fn gaps_are_also_found_during_faults() {
        let spans = vec![
            span(0, 2 * S, Availability::Majority),
            span(2 * S, 9 * S, Availability::Majority),
            span(9 * S, 12 * S, Availability::Majority),
        ];
        assert_eq!(
            judge(&story(&[1, 2, 10, 11], spans.clone())).count("G12"),
            1,
            "writes resume too late"
        );
        assert_eq!(judge(&story(&[1, 5, 8, 11], spans)).count("G12"), 0);
    }

    #[test]
    fn a_time_line_has_every_second() {
        let line = timeline(&story(&[1, 1, 3], Vec::new()).ops);
        let ok: Vec<_> = line.iter().map(|second| (second.second, second.ok)).collect();
        assert_eq!(ok, [(0, 0), (1, 2), (2, 0), (3, 1)]);
    }
}
