//! Caches the results of reads from days that no longer change, so that the next query about the
//! same circuit need not open two weeks of databases again.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::records::CircuitRecords;
use crate::time::Day;

/// Two weeks of a busy circuit take 2 MB.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// What a record takes beside its bytes.
const OVERHEAD: usize = 64;

/// The records of a circuit, and those of the whole cluster, of one day.
pub(super) type Answer = [Option<CircuitRecords>; 2];

/// What was asked: the day, the hash of its minutes, and the circuit.
pub(super) type Question = (Day, u64, String);

/// The last answers, the newest at the end.
#[derive(Debug, Default)]
pub(super) struct Answers {
    recent: VecDeque<(Question, Arc<Answer>)>,
    bytes: usize,
}

impl Answers {
    pub(super) fn get(&mut self, question: &Question) -> Option<Arc<Answer>> {
        let position = self.recent.iter().position(|(known, _)| known == question)?;
        let entry = self.recent.remove(position)?;
        let answer = entry.1.clone();
        self.recent.push_back(entry);
        Some(answer)
    }

    pub(super) fn add(&mut self, question: Question, answer: Arc<Answer>) {
        // Two readers can ask at the same time.
        if self.get(&question).is_some() {
            return;
        }
        self.bytes += size(&answer);
        self.recent.push_back((question, answer));
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.recent.pop_front()
        {
            self.bytes -= size(&oldest);
        }
    }
}

fn size(answer: &Answer) -> usize {
    let of_records = |records: &CircuitRecords| {
        let cells = records.cells.iter().map(|(_, cell)| cell.len() + OVERHEAD);
        let events = records.events.iter().map(|(.., event)| event.len() + OVERHEAD);
        cells.sum::<usize>() + events.sum::<usize>()
    };
    answer.iter().flatten().map(of_records).sum::<usize>() + OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(circuit: &str) -> Question {
        (Day::from_number(1), 0, circuit.to_owned())
    }

    fn answer(bytes: usize) -> Arc<Answer> {
        let records = CircuitRecords {
            cells: vec![(0, vec![0; bytes])],
            ..CircuitRecords::default()
        };
        Arc::new([Some(records), None])
    }

    #[test]
    fn the_oldest_answers_are_removed_beyond_the_limit() {
        let mut answers = Answers::default();
        for circuit in ["a", "b", "c"] {
            answers.add(question(circuit), answer(MAX_BYTES / 4));
        }
        assert!(answers.get(&question("a")).is_some());
        answers.add(question("d"), answer(MAX_BYTES / 4));
        let known = ["a", "b", "c", "d"].map(|circuit| answers.get(&question(circuit)).is_some());
        assert_eq!(known, [true, false, true, true]);

        answers.add(question("huge"), answer(2 * MAX_BYTES));
        assert!(answers.recent.is_empty() && answers.bytes == 0);
    }
}
