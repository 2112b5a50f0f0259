//! Which minutes of a day are stored, and the checksum file that says it.
//!
//! A closed day has the file `day.json` beside its database. A database whose minutes differ from
//! it has lost some without an error.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::records::MinuteHeader;
use crate::store::{StoreError, ignore_missing};
use crate::time::{HOURS, hour_of};

const FILE: &str = "day.json";
const NEW_FILE: &str = "day.json.new";
/// The version of the file and of the database.
pub(crate) const FORMAT: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DayIndex {
    /// For each hour, a bit for each minute that is stored. A minute without events never is.
    pub(crate) minutes: [u64; HOURS as usize],
    /// In their order. A complete day has one.
    pub(crate) spans: Vec<Span>,
    /// The sum of the hashes of all minutes.
    pub(crate) hash: u64,
}

/// Minutes between which no event is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) first_minute: u32,
    pub(crate) last_minute: u32,
    /// The last revision before the first minute.
    pub(crate) after: u64,
    /// The last revision of the last minute.
    pub(crate) last: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Checksum {
    format: u8,
    #[serde(flatten)]
    index: DayIndex,
}

impl DayIndex {
    /// The headers must be in the order of their minutes.
    pub(crate) fn of<'a>(headers: impl IntoIterator<Item = &'a MinuteHeader>) -> Self {
        let mut index = Self::default();
        for header in headers {
            index.minutes[usize::from(hour_of(header.minute))] |= 1 << (header.minute % 60);
            index.hash = index.hash.wrapping_add(header.hash);
            add_to_spans(&mut index.spans, Span::from(header));
        }
        index
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Reads the file of a closed day. `None`: there is none, or it cannot be read.
    pub(crate) fn read(folder: &Path) -> Option<Self> {
        let text = fs::read(folder.join(FILE)).ok()?;
        let checksum: Checksum = serde_json::from_slice(&text).ok()?;
        (checksum.format == FORMAT).then_some(checksum.index)
    }

    /// Writes the file of a closed day durably.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), StoreError> {
        let checksum = Checksum {
            format: FORMAT,
            index: self.clone(),
        };
        let text =
            serde_json::to_vec_pretty(&checksum).map_err(|error| StoreError::Database(error.into()))?;
        let (path, new) = (folder.join(FILE), folder.join(NEW_FILE));
        let write = || {
            let mut file = File::create(&new)?;
            file.write_all(&text)?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            File::open(folder)?.sync_all()
        };
        write().map_err(StoreError::io("write", &path))
    }

    /// Removes the file, because the day changes.
    pub(crate) fn remove(folder: &Path) -> Result<(), StoreError> {
        let path = folder.join(FILE);
        let removed = fs::remove_file(&path).or_else(ignore_missing);
        removed.map_err(StoreError::io("remove", path))
    }
}

impl From<&MinuteHeader> for Span {
    fn from(header: &MinuteHeader) -> Self {
        Self {
            first_minute: header.minute,
            last_minute: header.minute,
            after: header.after,
            last: header.last,
        }
    }
}

/// Adds the next span. It continues the last one if no event is missing between them.
pub(crate) fn add_to_spans(spans: &mut Vec<Span>, next: Span) {
    match spans.last_mut() {
        Some(last) if last.last == next.after => {
            last.last_minute = next.last_minute;
            last.last = next.last;
        }
        _ => spans.push(next),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(minute: u32, after: u64, last: u64) -> MinuteHeader {
        MinuteHeader {
            minute,
            after,
            last,
            hash: last,
        }
    }

    #[test]
    fn a_missing_revision_begins_another_span() {
        // Nothing happened in minute 3, and revisions 21 to 30 are missing.
        let headers = [
            header(1, 0, 9),
            header(2, 9, 12),
            header(4, 12, 20),
            header(61, 30, 40),
        ];
        let index = DayIndex::of(&headers);
        assert_eq!((index.minutes[0], index.minutes[1]), (0b10110, 0b10));
        let spans: Vec<_> = index
            .spans
            .iter()
            .map(|span| (span.first_minute, span.last_minute, span.after, span.last))
            .collect();
        assert_eq!(spans, [(1, 4, 0, 20), (61, 61, 30, 40)]);

        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(DayIndex::read(folder.path()), None);
        index.write(folder.path()).expect("written");
        assert_eq!(DayIndex::read(folder.path()), Some(index));
        DayIndex::remove(folder.path()).expect("removed");
        assert_eq!(DayIndex::read(folder.path()), None);
    }
}
