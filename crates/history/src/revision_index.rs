//! The audited events and the ends of incidents of a day, in the order of their revisions.
//!
//! The database orders events by circuit, so a page of the audit would read all circuits. The index
//! has these events again, with the keys of their circuits, and packed: a page reads few values.
//!
//! A value has events of one minute and of one block of revisions. Copies arrive circuit by
//! circuit, so the values of a block can overlap, and an event can be there twice.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use rustc_hash::{FxHashMap, FxHashSet};
use xxhash_rust::xxh3::xxh3_64;

use crate::audit::List;
use crate::day_store::{damaged, decode, parts};
use crate::minute::{CircuitHash, encoded};
use crate::records::CircuitRecords;
use crate::store::{Database, StoreError, Write};

/// The revisions of a block. A page reads at most two blocks more than it needs.
const BLOCK: u64 = 1024;
/// Events wait for others of their block until they have this size together.
const MAX_WAITING_BYTES: usize = 8 * 1024 * 1024;
/// What an event takes in a value, beside its key and its content.
const OVERHEAD: usize = 16;

/// An event: its revision, the key of its circuit, and its content.
pub(crate) type Entry<'a> = (u64, &'a str, &'a [u8]);
type OwnedEntry = (u64, String, Vec<u8>);

/// Events that are not in the index yet.
#[derive(Default)]
pub(crate) struct Additions {
    /// By list, minute and block.
    blocks: BTreeMap<(List, u32, u64), Vec<OwnedEntry>>,
    bytes: usize,
}

impl Additions {
    /// Adds an event to the lists that have it.
    pub(crate) fn add(&mut self, minute: u32, (revision, key, event): Entry<'_>) {
        for list in lists_of(key, event) {
            let block = self.blocks.entry((list, minute, revision / BLOCK)).or_default();
            block.push((revision, key.to_owned(), event.to_vec()));
            self.bytes += key.len() + event.len() + OVERHEAD;
        }
    }

    /// As [`Additions::take`], but nothing while more events can wait.
    pub(crate) fn take_if_full(&mut self) -> Vec<Write> {
        match self.bytes >= MAX_WAITING_BYTES {
            true => self.take(),
            false => Vec::new(),
        }
    }

    /// The writes that put the events into the index.
    pub(crate) fn take(&mut self) -> Vec<Write> {
        let mut writes = Vec::new();
        for ((list, minute, _), mut entries) in std::mem::take(self).blocks {
            entries.sort_unstable_by_key(|(revision, ..)| *revision);
            for part in parts(&entries, |(_, key, event)| key.len() + event.len() + OVERHEAD) {
                let value = encoded(&(minute, part));
                // So a copy that is never completed replaces no value of a complete one.
                let hash = xxh3_64(&value).to_be_bytes();
                writes.push((index_key(list, part[0].0, &hash), Some(value)));
            }
        }
        writes
    }
}

/// Calls `visit` with the minute and the events of each value that can have these revisions, the
/// newest block first. It returns the lowest revision that it still wants.
pub(crate) fn newest_first(
    database: &dyn Database,
    list: List,
    revisions: Range<u64>,
    visit: &mut dyn FnMut(u32, &[Entry<'_>]) -> u64,
) -> Result<(), StoreError> {
    if revisions.is_empty() {
        return Ok(());
    }
    let from = index_key(list, revisions.end - 1, &[]);
    let to = index_key(list, revisions.start - revisions.start % BLOCK, &[u8::MAX; 9]);
    let mut is_damaged = false;
    database.range_while(&from, &to, &mut |_, value| {
        let Some((minute, entries)) = decode::<(u32, Vec<Entry<'_>>)>(value) else {
            is_damaged = true;
            return ControlFlow::Break(());
        };
        let block = entries.first().map_or(0, |(revision, ..)| revision / BLOCK);
        match visit(minute, &entries) / BLOCK > block {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })?;
    match is_damaged {
        true => Err(damaged("the index of its changes cannot be read")),
        false => Ok(()),
    }
}

/// For each minute, the sum of the hashes of its events in the index.
pub(crate) fn hashes(database: &dyn Database) -> Result<FxHashMap<u32, u64>, StoreError> {
    let mut hashes = FxHashMap::default();
    for list in List::ALL {
        let mut seen = FxHashSet::default();
        newest_first(database, list, 0..u64::MAX, &mut |minute, entries| {
            for entry in entries.iter().filter(|(revision, ..)| seen.insert(*revision)) {
                add_hash(&mut hashes, minute, *entry);
            }
            0
        })?;
    }
    Ok(hashes)
}

/// Adds what these records must contribute to [`hashes`].
pub(crate) fn add_expected_hashes(records: &CircuitRecords, hashes: &mut FxHashMap<u32, u64>) {
    for (minute, revision, event) in &records.events {
        for _ in lists_of(&records.key, event) {
            add_hash(hashes, *minute, (*revision, &records.key, event));
        }
    }
}

fn add_hash(hashes: &mut FxHashMap<u32, u64>, minute: u32, (revision, key, event): Entry<'_>) {
    let sum = hashes.entry(minute).or_default();
    *sum = sum.wrapping_add(CircuitHash::of(key).event(revision, event));
}

/// The events of the whole cluster are in no list: they have one key, so they are in order already.
fn lists_of(key: &str, event: &[u8]) -> impl Iterator<Item = List> {
    List::ALL
        .into_iter()
        .filter(move |list| !key.is_empty() && list.has(event))
}

/// Later revisions have lower keys.
fn index_key(list: List, first_revision: u64, hash: &[u8]) -> Vec<u8> {
    [&[b'i', list as u8][..], &(!first_revision).to_be_bytes(), hash].concat()
}
