//! Exports a history for a backup, and imports it into that of another cluster.

use prost::Message as _;
use serde::{Deserialize, Serialize};

use brama_proto::v1;

use super::{Copying, History};
use crate::minute::encoded;
use crate::records::{CircuitRecords, MinuteHeader};
use crate::store::StoreError;
use crate::time::{Day, HOURS};

/// Audited events in one part.
const AUDIT_EVENTS: usize = 200;

/// A part of an exported history, of at most a few megabytes. Its encoding is a released format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Part {
    /// The complete minutes of an hour. Their records follow.
    Minutes(Vec<MinuteHeader>),
    /// Records of the last minutes.
    Records(CircuitRecords),
    /// The number of a day, and audited events of it. Each is a `brama.v1.Event`.
    Audit(u32, Vec<Vec<u8>>),
}

impl Part {
    /// The bytes in a backup.
    pub fn encode(&self) -> Vec<u8> {
        encoded(self)
    }

    /// `None`: the bytes are no part.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl History {
    /// Calls `visit` with all complete minutes and audited events up to a revision, and with the
    /// share of the hours that is done. Ends early when `visit` returns false.
    ///
    /// # Errors
    /// If a file cannot be read now. Damaged minutes are left out.
    pub fn export(&self, revision: u64, visit: &mut dyn FnMut(Part, f64) -> bool) -> Result<(), StoreError> {
        let mut goes_on = true;
        let mut send = |part, done| {
            goes_on = goes_on && visit(part, done);
            goes_on
        };
        for day in self.audit_files.days()? {
            let mut events = Vec::new();
            self.audit_files.read(day, &mut |event| {
                events.extend((event.revision <= revision).then(|| event.encode_to_vec()));
                if events.len() == AUDIT_EVENTS {
                    send(Part::Audit(day.number(), std::mem::take(&mut events)), 0.0);
                }
            })?;
            if !send(Part::Audit(day.number(), events), 0.0) {
                return Ok(());
            }
        }
        let hours = self.minutes().into_iter().flat_map(|(day, minutes)| {
            (0..HOURS)
                .filter(move |hour| minutes[usize::from(*hour)] != 0)
                .map(move |hour| (day, hour))
        });
        let hours: Vec<_> = hours.collect();
        for (position, (day, hour)) in hours.iter().enumerate() {
            let done = position as f64 / hours.len() as f64;
            let mut headers = self.headers(*day, *hour)?;
            headers.retain(|header| header.last <= revision);
            if !send(Part::Minutes(headers), done) {
                break;
            }
            self.read_hour(*day, *hour, &mut |records| {
                records.into_parts().all(|part| send(Part::Records(part), done));
            })?;
        }
        Ok(())
    }

    /// Begins to add exported parts. Open the history again before it records.
    pub fn import(self) -> Import {
        Import {
            history: self,
            copying: None,
        }
    }
}

/// A history that gets the parts of another one, in their order.
pub struct Import {
    history: History,
    copying: Option<Copying>,
}

impl Import {
    /// Adds the next part.
    pub fn add(&mut self, part: Part) -> Result<(), StoreError> {
        match part {
            Part::Minutes(headers) => {
                let Some(day) = headers.first().map(|first| Day::of(first.minute)) else {
                    return self.end_hour(None);
                };
                self.end_hour(Some(day))?;
                self.copying = Some(self.history.copy(day, headers)?);
                Ok(())
            }
            Part::Records(records) => self
                .copying
                .as_mut()
                .map_or(Ok(()), |copying| copying.add(records)),
            Part::Audit(day, events) => {
                let events = events.iter().flat_map(|event| v1::Event::decode(&event[..]));
                events
                    .clone()
                    .try_for_each(|event| self.history.lost.note(&event))?;
                self.history
                    .audit_files
                    .append_stored(Day::from_number(day), events)
                    .map(drop)
            }
        }
    }

    /// Completes the last hour and closes the files. Returns the number of minutes.
    pub fn finish(mut self) -> Result<u64, StoreError> {
        self.end_hour(None)?;
        self.history.close();
        Ok(self.history.counters.copied.into_inner())
    }

    /// Closes the day if the next hour has another one. So few databases are open.
    fn end_hour(&mut self, next: Option<Day>) -> Result<(), StoreError> {
        let Some(copying) = self.copying.take() else {
            return Ok(());
        };
        let day = copying.day;
        self.history.finish_copy(copying)?;
        if next.is_some_and(|next| next != day) {
            self.history.end_day(day);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_parts_never_change() {
        let header = MinuteHeader {
            minute: 1,
            after: 2,
            last: 3,
            hash: 300,
        };
        let records = CircuitRecords {
            key: "k".into(),
            cells: vec![(1, vec![7])],
            events: vec![(1, 3, vec![8, 9])],
        };
        for (part, bytes) in [
            (Part::Minutes(vec![header]), &[0, 1, 1, 2, 3, 172, 2][..]),
            (
                Part::Records(records),
                &[1, 1, b'k', 1, 1, 1, 7, 1, 1, 3, 2, 8, 9],
            ),
            (Part::Audit(5, vec![vec![6]]), &[2, 5, 1, 1, 6]),
        ] {
            assert_eq!(part.encode(), bytes);
            assert_eq!(Part::decode(bytes), Some(part));
        }
    }
}
