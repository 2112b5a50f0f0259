//! A trial as a timeline: the calls of both guards in rows of some seconds, and what has happened.

use std::fmt;

use super::run::{Record, Step};
use super::{Property, Trial};
use crate::fleet::Note;

/// A timeline has about this many rows, or fewer.
const ROWS: f64 = 40.0;
/// The time of a row is a multiple of this.
const ROW_STEP: f64 = 5.0;
/// A row shows at most this many decisions: its first ones, and its last.
const MAX_NOTES: usize = 8;

impl fmt::Display for Trial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let (case, verdict) = (self.case, self.verdict());
        writeln!(f, "seed     {}\n{case}\n", case.seed)?;
        for property in (Property::ALL.into_iter()).filter(|property| verdict.holds(*property).is_some()) {
            let is_broken = verdict.holds(property) == Some(false);
            let result = if is_broken { "BROKEN" } else { "holds" };
            writeln!(f, "{property:9} {result:6} {}", verdict.figures(property))?;
        }
        writeln!(f, "\n{:9}{:>27}{:>27}", "", "Brama", "local breakers")?;
        let columns = format!("{:>9}{:>9}{:>9}", "good", "failed", "rejected");
        writeln!(f, "{:>9}{columns}{columns}", "seconds")?;
        let step = ROW_STEP * (case.length / ROWS / ROW_STEP).ceil();
        let marks = self.marks();
        for row in 0..(case.length / step).ceil() as u32 {
            let time = f64::from(row) * step..f64::from(row + 1) * step;
            write!(f, "{:>9}", format!("{}-{}", time.start, time.end))?;
            for records in [&self.guarded.records, &self.local.records] {
                let calls = count(records.iter().filter(|record| time.contains(&record.at)));
                calls.iter().try_for_each(|calls| write!(f, "{calls:9}"))?;
            }
            let notes = self.journal.notes.iter().filter(|note| time.contains(&note.at));
            let mut lines: Vec<_> = notes.map(|note| (note.at, self.text(note))).collect();
            if lines.len() > MAX_NOTES {
                // The reasons say more than the events and the shares that follow from them.
                let last = lines.pop();
                lines.retain(|(_, text)| text.starts_with("by "));
                lines.extend(last);
            }
            if lines.len() > MAX_NOTES {
                let hidden = MAX_NOTES - 2..lines.len() - 1;
                let line = (
                    lines[hidden.start].0,
                    format!("({} more decisions)", hidden.len()),
                );
                lines.splice(hidden, [line]);
            }
            lines.extend(marks.iter().filter(|(at, _)| time.contains(at)).cloned());
            lines.sort_by(|(a, _), (b, _)| a.total_cmp(b));
            for (index, (at, text)) in lines.iter().enumerate() {
                if index > 0 {
                    write!(f, "\n{:63}", "")?;
                }
                write!(f, "{at:9.2} {text}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Trial<'_> {
    fn text(&self, note: &Note) -> String {
        match note.process {
            Some(process) => format!(
                "{} process {process} ({})",
                note.text, self.case.processes[process]
            ),
            None => note.text.clone(),
        }
    }

    /// What a timeline always shows.
    fn marks(&self) -> Vec<(f64, String)> {
        let case = self.case;
        let bound = case.healthy_at() + case.recovery_bound();
        let mut marks = vec![(bound, "ALL CALLS MUST PASS".to_owned())];
        marks.extend(
            case.leader_dies_at
                .map(|at| (at, "THE LEADER IS KILLED".to_owned())),
        );
        if let Some(down) = &case.restart {
            marks.push((down.start, "A NODE STOPS".to_owned()));
            marks.push((down.end, "THE NODE RETURNS".to_owned()));
        }
        if let Some(stall) = &case.stall {
            let what = if stall.is_restart {
                "ALL NODES STOP"
            } else {
                "THE CLUSTER STALLS"
            };
            marks.push((stall.time.start, what.to_owned()));
            marks.push((stall.time.end, "THE CLUSTER RETURNS".to_owned()));
        }
        for fault in &case.faults {
            marks.push((fault.time.start, format!("FAULT BEGINS: {}", fault.kind)));
            marks.push((fault.time.end, format!("FAULT ENDS: {}", fault.kind)));
        }
        for incident in &self.journal.incidents {
            marks.push((incident.start, "an incident begins".to_owned()));
            marks.push((incident.end, "the incident ends".to_owned()));
        }
        marks
    }
}

/// The good, failed and rejected calls. A call counts when it begins.
fn count<'a>(records: impl Iterator<Item = &'a Record>) -> [u32; 3] {
    let mut calls = [0; 3];
    for record in records {
        match record.step {
            Step::Began(ending) => calls[usize::from(ending.is_failure())] += 1,
            Step::Rejected(rejected) => calls[2] += rejected,
            Step::Ended(_) => {}
        }
    }
    calls
}
