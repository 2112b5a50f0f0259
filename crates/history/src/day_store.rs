//! The records of a day in its database.
//!
//! | key | value |
//! | --- | --- |
//! | `a` | format, and the cluster to which the day belongs |
//! | `n` circuit | its number in this database |
//! | `c` hour | the headers of its minutes |
//! | `h` number, hour, part | a circuit's minutes of an hour that has ended |
//! | `m` group, hour, minute, part | a minute of 256 circuits, until its hour has ended |
//! | `t` number, minute, revision | an event |
//! | `i` list, revision, hash | events again, in the [index](crate::revision_index) |
//! | `j` hour | the minutes that the index has. Versions before 0.14 ignore both, and add neither |
//! | `p` part | the minute that has not ended, so that a restart does not lose it |
//!
//! All numbers in keys are big-endian. sled pays by the key and hardly by the byte, and stores
//! large values as files. So values are packed, up to [`MAX_VALUE_BYTES`].
//!
//! A minute exists if it has a header, which is written last. Records of other minutes are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use brama_core::command::ClusterId;

use crate::audit::List;
use crate::day_index::{DayIndex, FORMAT};
use crate::minute::{CircuitHash, CircuitRecord, MinuteRecord, encoded};
use crate::records::{CircuitRecords, MinuteHeader};
use crate::revision_index::{self, Additions, Entry};
use crate::store::{Database, StoreError, Write};
use crate::time::{Day, HOURS, hour_of};

/// sled stores values of 16 KB as files.
const MAX_VALUE_BYTES: usize = 7500;
/// Circuits whose current minutes are stored together.
const GROUP: u32 = 256;
/// Records in one write, so that none takes long.
const MAX_WRITES: usize = 2000;

/// The minutes of one hour of a circuit, by minute.
type Cells = BTreeMap<u32, Vec<u8>>;

/// An open day.
pub(crate) struct DayStore {
    day: Day,
    database: Arc<dyn Database>,
    headers: RwLock<BTreeMap<u32, MinuteHeader>>,
    /// The minutes whose events are in the index.
    indexed: RwLock<BTreeSet<u32>>,
    /// Locked during each write.
    writer: Mutex<Writer>,
}

#[derive(Default)]
struct Writer {
    /// The numbers of all circuits. Loaded before the first write.
    numbers: Option<FxHashMap<String, u32>>,
    /// The parts of the stored checkpoint.
    checkpoint_parts: u16,
}

impl DayStore {
    /// Reads which minutes the database has.
    ///
    /// # Errors
    /// Also if it belongs to another cluster.
    pub(crate) fn new(day: Day, database: Arc<dyn Database>, cluster: ClusterId) -> Result<Self, StoreError> {
        let owner = encoded(&(FORMAT, cluster.0));
        let mut found = None;
        database.range(b"a", b"b", &mut |_, value| found = Some(value.to_vec()))?;
        match found {
            None => database.append(vec![(b"a".to_vec(), Some(owner))])?,
            Some(found) if found != owner => {
                return Err(damaged("it belongs to another cluster, or has another format"));
            }
            Some(_) => {}
        }
        let (mut headers, mut indexed) = (BTreeMap::new(), BTreeSet::new());
        let problem = "a list of minutes cannot be read";
        database.range_checked((b"c", b"d"), problem, &mut |_, value| {
            let hour: Vec<MinuteHeader> = decode(value)?;
            headers.extend(hour.into_iter().map(|header| (header.minute, header)));
            Some(())
        })?;
        database.range_checked((b"j", b"k"), problem, &mut |_, value| {
            decode::<Vec<u32>>(value).map(|minutes| indexed.extend(minutes))
        })?;
        Ok(Self {
            day,
            database,
            headers: RwLock::new(headers),
            indexed: RwLock::new(indexed),
            writer: Mutex::default(),
        })
    }

    pub(crate) fn index(&self) -> DayIndex {
        DayIndex::of(self.headers.read().values())
    }

    pub(crate) fn last(&self) -> Option<MinuteHeader> {
        self.headers.read().values().next_back().copied()
    }

    pub(crate) fn headers(&self, hour: u8) -> Vec<MinuteHeader> {
        let first = self.day.hour(hour);
        let headers = self.headers.read();
        headers
            .range(first..first + 60)
            .map(|(_, header)| *header)
            .collect()
    }

    /// Adds a minute, unless it is there already.
    pub(crate) fn write_minute(&self, record: &MinuteRecord) -> Result<(), StoreError> {
        let minute = record.header.minute;
        if self.headers.read().contains_key(&minute) {
            return Ok(());
        }
        let mut writer = self.writer.lock();
        let mut writes = Vec::new();
        let mut groups: BTreeMap<u32, Vec<(u32, &[u8])>> = BTreeMap::new();
        let mut additions = Additions::default();
        for circuit in &record.circuits {
            let number = writer.number(&*self.database, &circuit.key, &mut writes)?;
            if !circuit.cell.is_empty() {
                groups
                    .entry(number / GROUP)
                    .or_default()
                    .push((number, &circuit.cell));
            }
            for (revision, event) in &circuit.events {
                writes.push((event_key(number, minute, *revision), Some(event.clone())));
                additions.add(minute, (*revision, &circuit.key, event));
            }
        }
        for (group, cells) in groups {
            let parts = parts(&cells, |(_, cell)| cell.len() + 8);
            writes.extend(parts.into_iter().enumerate().map(|(part, cells)| {
                let key = running_key(group, hour_of(minute), (minute % 60) as u8, part as u8);
                (key, Some(encoded(cells)))
            }));
        }
        writes.extend(additions.take());
        self.append(writes)?;
        let checkpoint =
            (0..std::mem::take(&mut writer.checkpoint_parts)).map(|part| (checkpoint_key(part), None));
        self.add_headers([record.header], checkpoint)
    }

    /// Writes headers, after everything that belongs to their minutes, also in the index.
    fn add_headers(
        &self,
        added: impl IntoIterator<Item = MinuteHeader>,
        with: impl IntoIterator<Item = Write>,
    ) -> Result<(), StoreError> {
        let added: Vec<_> = added.into_iter().collect();
        let hours: BTreeSet<u8> = added.iter().map(|header| hour_of(header.minute)).collect();
        let mut writes: Vec<Write> = with.into_iter().collect();
        for hour in hours {
            let headers = self.headers(hour).into_iter();
            let added = added.iter().filter(|header| hour_of(header.minute) == hour);
            let minutes = self.day.hour(hour)..self.day.hour(hour) + 60;
            let mut indexed: Vec<u32> = self.indexed.read().range(minutes).copied().collect();
            indexed.extend(added.clone().map(|header| header.minute));
            let all: BTreeMap<u32, MinuteHeader> = headers
                .chain(added.copied())
                .map(|header| (header.minute, header))
                .collect();
            let all: Vec<_> = all.into_values().collect();
            writes.push((vec![b'j', hour], Some(encoded(&indexed))));
            writes.push((vec![b'c', hour], Some(encoded(&all))));
        }
        self.database.append(writes)?;
        self.database.flush()?;
        self.indexed
            .write()
            .extend(added.iter().map(|header| header.minute));
        let added = added.into_iter().map(|header| (header.minute, header));
        self.headers.write().extend(added);
        Ok(())
    }

    /// Packs the minutes of all hours before this one. 24: the day has ended.
    pub(crate) fn pack_before(&self, hour: u8) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        let groups = writer.load(&*self.database)?.len().div_ceil(GROUP as usize);
        let mut has_changed = false;
        for group in 0..groups as u32 {
            let mut keys = Vec::new();
            let mut hours: BTreeMap<u8, BTreeMap<u32, Cells>> = BTreeMap::new();
            let (from, to) = (running_key(group, 0, 0, 0), running_key(group, hour, 0, 0));
            self.running_cells((&from, &to), |key, minute, number, bytes| {
                if keys.last().map(Vec::as_slice) != Some(key) {
                    keys.push(key.to_vec());
                }
                let circuits = hours.entry(hour_of(minute)).or_default();
                circuits.entry(number).or_default().insert(minute, bytes.to_vec());
            })?;
            if keys.is_empty() {
                continue;
            }
            // In one write: a cell is always in one of the two places.
            let mut writes: Vec<Write> = keys.into_iter().map(|key| (key, None)).collect();
            for (hour, circuits) in hours {
                for (number, cells) in circuits {
                    self.add_packed(number, hour, cells, &mut writes)?;
                }
            }
            self.database.append(writes)?;
            has_changed = true;
        }
        if has_changed {
            self.database.flush()
        } else {
            Ok(())
        }
    }

    /// Adds cells to those of an hour that are packed already.
    fn add_packed(
        &self,
        number: u32,
        hour: u8,
        added: Cells,
        writes: &mut Vec<Write>,
    ) -> Result<(), StoreError> {
        let (mut cells, old_parts) = self.packed(number, hour, hour)?;
        cells.extend(added);
        let cells: Vec<(u32, &[u8])> = cells
            .iter()
            .map(|(minute, cell)| (minute % 60, cell.as_slice()))
            .collect();
        let parts = parts(&cells, |(_, cell)| cell.len() + 4);
        let count = parts.len();
        for (part, cells) in parts.into_iter().enumerate() {
            writes.push((packed_key(number, hour, part as u8), Some(encoded(cells))));
        }
        writes.extend((count..old_parts).map(|part| (packed_key(number, hour, part as u8), None)));
        Ok(())
    }

    /// The packed cells of a circuit from the first to the last hour, and the number of their
    /// parts.
    fn packed(&self, number: u32, first: u8, last: u8) -> Result<(Cells, usize), StoreError> {
        let (mut cells, mut parts) = (Cells::new(), 0);
        let (from, to) = (packed_key(number, first, 0), packed_key(number, last + 1, 0));
        let problem = "an hour of a circuit cannot be read";
        self.database
            .range_checked((&from, &to), problem, &mut |key, value| {
                parts += 1;
                let hour = key.get(5).copied().unwrap_or_default();
                for (minute, cell) in decode::<Vec<(u32, &[u8])>>(value)? {
                    cells.insert(self.day.hour(hour) + minute, cell.to_vec());
                }
                Some(())
            })?;
        Ok((cells, parts))
    }

    /// Calls `visit` with each cell that is not packed yet: the key of its value, its minute, the
    /// number of its circuit, and its bytes.
    fn running_cells(
        &self,
        keys: (&[u8], &[u8]),
        mut visit: impl FnMut(&[u8], u32, u32, &[u8]),
    ) -> Result<(), StoreError> {
        let problem = "a minute cannot be read";
        self.database.range_checked(keys, problem, &mut |key, value| {
            let &[_, _, _, hour, minute, _] = key else {
                return None;
            };
            let minute = self.day.hour(hour) + u32::from(minute);
            for (number, bytes) in decode::<Vec<(u32, &[u8])>>(value)? {
                visit(key, minute, number, bytes);
            }
            Some(())
        })
    }

    /// The number of a circuit. `None`: it has nothing on this day.
    pub(crate) fn number(&self, key: &str) -> Result<Option<u32>, StoreError> {
        let (from, to) = (name_key(key), [name_key(key), vec![0]].concat());
        let mut number = None;
        self.database
            .range(&from, &to, &mut |_, value| number = decode::<u32>(value))?;
        Ok(number)
    }

    /// What is stored of a circuit from the first to the last minute. `None`: nothing on this day.
    pub(crate) fn read(
        &self,
        key: &str,
        first: u32,
        last: u32,
    ) -> Result<Option<CircuitRecords>, StoreError> {
        let Some(number) = self.number(key)? else {
            return Ok(None);
        };
        let (first, last) = (first.max(self.day.first_minute()), last.min(self.day.end() - 1));
        let (first_hour, last_hour) = (hour_of(first), hour_of(last));
        let mut cells = Cells::new();
        let group = number / GROUP;
        let [from, to] = [first_hour, last_hour + 1].map(|hour| running_key(group, hour, 0, 0));
        // In this order, because packing moves cells from here to there.
        self.running_cells((&from, &to), |_, minute, circuit, bytes| {
            if circuit == number {
                cells.insert(minute, bytes.to_vec());
            }
        })?;
        cells.extend(self.packed(number, first_hour, last_hour)?.0);
        let mut records = self.with_events(key, number, cells, first, last)?;
        records
            .cells
            .retain(|(minute, _)| (first..=last).contains(minute));
        Ok(Some(records))
    }

    /// Adds the events, and leaves out what belongs to no complete minute.
    fn with_events(
        &self,
        key: &str,
        number: u32,
        cells: Cells,
        first: u32,
        last: u32,
    ) -> Result<CircuitRecords, StoreError> {
        let mut events = Vec::new();
        self.events(number, first, last, &mut |minute, revision, event| {
            events.push((minute, revision, event.to_vec()))
        })?;
        let headers = self.headers.read();
        events.retain(|(minute, ..)| headers.contains_key(minute));
        Ok(CircuitRecords {
            key: key.to_owned(),
            cells: cells
                .into_iter()
                .filter(|(minute, _)| headers.contains_key(minute))
                .collect(),
            events,
        })
    }

    /// Calls `visit` with minute, revision and content of a circuit's events in these minutes.
    pub(crate) fn events(
        &self,
        number: u32,
        first: u32,
        last: u32,
        visit: &mut dyn FnMut(u32, u64, &[u8]),
    ) -> Result<(), StoreError> {
        let (first, last) = (first.max(self.day.first_minute()), last.min(self.day.end() - 1));
        let (from, to) = (event_key(number, first, 0), event_key(number, last, u64::MAX));
        self.database.range(&from, &to, &mut |key, value| {
            if let Some((minute, revision)) = read_event_key(key) {
                visit(self.day.first_minute() + minute, revision, value);
            }
        })
    }

    /// Calls `visit` with the events of a list in these minutes and before a revision, and with
    /// some others. It returns the lowest revision that it still wants. Most events come newest
    /// first.
    pub(crate) fn search(
        &self,
        list: List,
        minutes: RangeInclusive<u32>,
        before: u64,
        visit: &mut dyn FnMut(Entry<'_>) -> u64,
    ) -> Result<(), StoreError> {
        let revisions = {
            let headers = self.headers.read();
            let earlier = headers.range(..*minutes.start()).next_back();
            let later = headers.range(minutes.end().saturating_add(1)..).next();
            let end = later.map_or(before, |(_, header)| before.min(header.after + 1));
            earlier.map_or(0, |(_, header)| header.last + 1)..end
        };
        revision_index::newest_first(&*self.database, list, revisions, &mut |_, entries| {
            entries.iter().rev().fold(0, |_, entry| visit(*entry))
        })?;
        let unindexed = self.unindexed(minutes);
        self.each_event(&unindexed, &mut |_, entry| {
            visit(entry);
            Ok(())
        })
    }

    /// Adds the minutes to the index that an earlier version has written.
    pub(crate) fn complete_index(&self) -> Result<(), StoreError> {
        let unindexed = self.unindexed(0..=u32::MAX);
        if unindexed.is_empty() {
            return Ok(());
        }
        let mut additions = Additions::default();
        self.each_event(&unindexed, &mut |minute, entry| {
            additions.add(minute, entry);
            self.append(additions.take_if_full())
        })?;
        self.append(additions.take())?;
        let _writer = self.writer.lock();
        self.add_headers(unindexed.into_values(), [])
    }

    /// Those of these minutes that are complete, and not in the index.
    fn unindexed(&self, minutes: RangeInclusive<u32>) -> BTreeMap<u32, MinuteHeader> {
        let mut headers = self.headers.read().clone();
        let indexed = self.indexed.read();
        headers.retain(|minute, _| minutes.contains(minute) && !indexed.contains(minute));
        headers
    }

    /// Calls `visit` with each event of these minutes, and its minute. Reads all circuits.
    fn each_event(
        &self,
        minutes: &BTreeMap<u32, MinuteHeader>,
        visit: &mut dyn FnMut(u32, Entry<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some((first, last)) = minutes.keys().next().zip(minutes.keys().next_back()) else {
            return Ok(());
        };
        for (number, key) in circuits(&*self.database)? {
            let records = self.with_events(&key, number, Cells::new(), *first, *last)?;
            for (minute, revision, event) in records.events {
                if minutes.contains_key(&minute) {
                    visit(minute, (revision, &key, &event))?;
                }
            }
        }
        Ok(())
    }

    /// Calls `visit` with what is stored of each circuit in an hour.
    pub(crate) fn read_hour(
        &self,
        hour: u8,
        visit: &mut dyn FnMut(CircuitRecords),
    ) -> Result<(), StoreError> {
        let mut groups: BTreeMap<u32, Vec<(u32, String)>> = BTreeMap::new();
        for (number, key) in circuits(&*self.database)? {
            groups.entry(number / GROUP).or_default().push((number, key));
        }
        let (first, last) = (self.day.hour(hour), self.day.hour(hour) + 59);
        for (group, circuits) in groups {
            let mut running: FxHashMap<u32, Cells> = FxHashMap::default();
            let (from, to) = (running_key(group, hour, 0, 0), running_key(group, hour + 1, 0, 0));
            self.running_cells((&from, &to), |_, minute, number, bytes| {
                running.entry(number).or_default().insert(minute, bytes.to_vec());
            })?;
            for (number, key) in circuits {
                let (mut cells, _) = self.packed(number, hour, hour)?;
                cells.extend(running.remove(&number).unwrap_or_default());
                let records = self.with_events(&key, number, cells, first, last)?;
                if !records.cells.is_empty() || !records.events.is_empty() {
                    visit(records);
                }
            }
        }
        Ok(())
    }

    /// The minutes whose records, or whose events in the index, are not what was written.
    pub(crate) fn damaged_minutes(&self) -> Result<Vec<u32>, StoreError> {
        // In this order, because minutes are added meanwhile.
        let indexed = self.indexed.read().clone();
        let in_index = revision_index::hashes(&*self.database)?;
        let mut found = Vec::new();
        for hour in 0..HOURS {
            let headers = self.headers(hour);
            if headers.is_empty() {
                continue;
            }
            let mut hashes: FxHashMap<u32, u64> = FxHashMap::default();
            let mut expected = FxHashMap::default();
            self.read_hour(hour, &mut |records| {
                add_hashes(&records, &mut hashes);
                revision_index::add_expected_hashes(&records, &mut expected);
            })?;
            let is_damaged = |header: &&MinuteHeader| {
                let minute = &header.minute;
                hashes.get(minute).copied().unwrap_or_default() != header.hash
                    || (indexed.contains(minute) && in_index.get(minute) != expected.get(minute))
            };
            found.extend(headers.iter().filter(is_damaged).map(|header| header.minute));
        }
        Ok(found)
    }

    /// Begins to copy minutes from another node. Those that are there already are left out.
    pub(crate) fn copy(self: &Arc<Self>, headers: Vec<MinuteHeader>) -> MinuteCopy {
        let known = self.headers.read();
        let missing = headers
            .into_iter()
            .filter(|header| Day::of(header.minute) == self.day && !known.contains_key(&header.minute));
        MinuteCopy {
            store: self.clone(),
            headers: missing.map(|header| (header.minute, header)).collect(),
            hashes: FxHashMap::default(),
            additions: Additions::default(),
        }
    }

    /// Stores the minute that has not ended.
    pub(crate) fn write_checkpoint(&self, record: &MinuteRecord) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        let bytes = encoded(&(record.header, &record.circuits));
        let head = encoded(&(bytes.len() as u64, xxh3_64(&bytes)));
        let pieces = [head.as_slice()].into_iter().chain(bytes.chunks(MAX_VALUE_BYTES));
        let mut parts: u16 = 0;
        let mut writes = Vec::new();
        for piece in pieces {
            writes.push((checkpoint_key(parts), Some(piece.to_vec())));
            // With more parts, the checkpoint is incomplete, and is ignored.
            parts = parts.saturating_add(1);
        }
        writes.extend((parts..writer.checkpoint_parts).map(|part| (checkpoint_key(part), None)));
        self.database.append(writes)?;
        writer.checkpoint_parts = parts;
        self.database.flush()
    }

    /// Reads the minute that had not ended. `None`: there is none, or it is damaged.
    pub(crate) fn read_checkpoint(&self) -> Result<Option<MinuteRecord>, StoreError> {
        let mut pieces: Vec<Vec<u8>> = Vec::new();
        self.database
            .range(b"p", b"q", &mut |_, value| pieces.push(value.to_vec()))?;
        let mut writer = self.writer.lock();
        writer.checkpoint_parts = u16::try_from(pieces.len()).unwrap_or(u16::MAX);
        let Some((head, pieces)) = pieces.split_first() else {
            return Ok(None);
        };
        let bytes = pieces.concat();
        let is_complete = decode(head) == Some((bytes.len() as u64, xxh3_64(&bytes)));
        let record = decode::<(MinuteHeader, Vec<CircuitRecord>)>(&bytes).filter(|_| is_complete);
        Ok(record.map(|(header, circuits)| MinuteRecord { header, circuits }))
    }

    fn append(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        let mut writes = writes.into_iter().peekable();
        while writes.peek().is_some() {
            self.database.append(writes.by_ref().take(MAX_WRITES).collect())?;
        }
        Ok(())
    }
}

/// Minutes that are copied from another node, or from a damaged database.
pub(crate) struct MinuteCopy {
    store: Arc<DayStore>,
    headers: BTreeMap<u32, MinuteHeader>,
    hashes: FxHashMap<u32, u64>,
    additions: Additions,
}

impl MinuteCopy {
    pub(crate) fn add(&mut self, mut records: CircuitRecords) -> Result<(), StoreError> {
        records
            .cells
            .retain(|(minute, _)| self.headers.contains_key(minute));
        records
            .events
            .retain(|(minute, ..)| self.headers.contains_key(minute));
        if records.cells.is_empty() && records.events.is_empty() {
            return Ok(());
        }
        add_hashes(&records, &mut self.hashes);
        let store = &*self.store;
        let mut writer = store.writer.lock();
        let mut writes = Vec::new();
        let number = writer.number(&*store.database, &records.key, &mut writes)?;
        let mut hours: BTreeMap<u8, Cells> = BTreeMap::new();
        for (minute, cell) in records.cells {
            hours.entry(hour_of(minute)).or_default().insert(minute, cell);
        }
        for (hour, cells) in hours {
            store.add_packed(number, hour, cells, &mut writes)?;
        }
        for (minute, revision, event) in records.events {
            self.additions.add(minute, (revision, &records.key, &event));
            writes.push((event_key(number, minute, revision), Some(event)));
        }
        writes.extend(self.additions.take_if_full());
        store.append(writes)
    }

    /// Completes the minutes of which all records have arrived. Returns their number.
    pub(crate) fn finish(mut self) -> Result<u64, StoreError> {
        self.headers
            .retain(|minute, header| self.hashes.get(minute).copied().unwrap_or_default() == header.hash);
        let count = self.headers.len() as u64;
        if count > 0 {
            let _writer = self.store.writer.lock();
            self.store.append(self.additions.take())?;
            self.store.add_headers(self.headers.into_values(), [])?;
        }
        Ok(count)
    }
}

impl Writer {
    fn load(&mut self, database: &dyn Database) -> Result<&mut FxHashMap<String, u32>, StoreError> {
        if self.numbers.is_none() {
            let circuits = circuits(database)?.into_iter();
            self.numbers = Some(circuits.map(|(number, key)| (key, number)).collect());
        }
        Ok(self.numbers.get_or_insert_default())
    }

    /// The number of a circuit. A new one is added to `writes`.
    fn number(
        &mut self,
        database: &dyn Database,
        key: &str,
        writes: &mut Vec<Write>,
    ) -> Result<u32, StoreError> {
        let numbers = self.load(database)?;
        if let Some(number) = numbers.get(key) {
            return Ok(*number);
        }
        // Numbers are never removed.
        let number = numbers.len() as u32;
        numbers.insert(key.to_owned(), number);
        writes.push((name_key(key), Some(encoded(&number))));
        Ok(number)
    }
}

fn circuits(database: &dyn Database) -> Result<Vec<(u32, String)>, StoreError> {
    let mut circuits = Vec::new();
    database.range(b"n", b"o", &mut |key, value| {
        circuits.push(decode(value).zip(String::from_utf8(key[1..].to_vec()).ok()));
    })?;
    let circuits: Option<_> = circuits.into_iter().collect();
    circuits.ok_or_else(|| damaged("the name of a circuit cannot be read"))
}

fn add_hashes(records: &CircuitRecords, hashes: &mut FxHashMap<u32, u64>) {
    let hash = CircuitHash::of(&records.key);
    let cells = records
        .cells
        .iter()
        .map(|(minute, cell)| (*minute, hash.cell(cell)));
    let events = records.events.iter();
    let events = events.map(|(minute, revision, event)| (*minute, hash.event(*revision, event)));
    for (minute, hash) in cells.chain(events) {
        let sum = hashes.entry(minute).or_default();
        *sum = sum.wrapping_add(hash);
    }
}

/// Splits a list so that each part fits into a value.
pub(crate) fn parts<T>(all: &[T], bytes: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let (mut parts, mut start, mut size) = (Vec::new(), 0, 0);
    for (i, item) in all.iter().enumerate() {
        let added = bytes(item);
        if i > start && size + added > MAX_VALUE_BYTES {
            parts.push(&all[start..i]);
            (start, size) = (i, 0);
        }
        size += added;
    }
    if start < all.len() {
        parts.push(&all[start..]);
    }
    parts
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}

pub(crate) fn damaged(what: &str) -> StoreError {
    StoreError::Damaged(what.to_owned())
}

fn name_key(key: &str) -> Vec<u8> {
    [b"n", key.as_bytes()].concat()
}

fn packed_key(number: u32, hour: u8, part: u8) -> Vec<u8> {
    [b"h", &number.to_be_bytes()[..], &[hour, part]].concat()
}

fn running_key(group: u32, hour: u8, minute: u8, part: u8) -> Vec<u8> {
    let [_, _, high, low] = group.to_be_bytes();
    vec![b'm', high, low, hour, minute, part]
}

fn event_key(number: u32, minute: u32, revision: u64) -> Vec<u8> {
    // Less than 1440.
    let minute = (minute % 1440) as u16;
    [
        b"t",
        &number.to_be_bytes()[..],
        &minute.to_be_bytes(),
        &revision.to_be_bytes(),
    ]
    .concat()
}

/// The minute of the day and the revision.
fn read_event_key(key: &[u8]) -> Option<(u32, u64)> {
    let minute = u16::from_be_bytes(key.get(5..7)?.try_into().ok()?);
    let revision = u64::from_be_bytes(key.get(7..)?.try_into().ok()?);
    Some((minute.into(), revision))
}

fn checkpoint_key(part: u16) -> Vec<u8> {
    [b"p", &part.to_be_bytes()[..]].concat()
}
