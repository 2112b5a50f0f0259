//! Where in an audit file which events are. So a page reads only a part of the file.
//!
//! This is only in memory: the first reader reads the whole file, and later ones what was added.
//! It does not rely on the order of the lines, because a write that is repeated goes back.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;

use crate::audit::{AuditQuery, has_ended_incident};
use crate::time::time_of;

/// A block ends with the line that reaches this size.
const BLOCK_BYTES: usize = 16 * 1024;

/// The blocks of one file.
#[derive(Default)]
pub(super) struct Blocks {
    all: Vec<Block>,
    /// The hashes of the names whose incidents end, and the numbers of these blocks.
    incident_ends: BTreeSet<(u64, usize)>,
    /// Of the bytes of the last block. If they change, somebody has cut or replaced the file.
    last_hash: u64,
}

/// Whole lines, and what their intact events have.
#[derive(Clone)]
pub(super) struct Block {
    bytes: Range<u64>,
    /// The lowest and the highest one.
    pub(super) revisions: (u64, u64),
    times: (ClusterTime, ClusterTime),
    has_cluster_events: bool,
    has_incident_ends: bool,
}

impl Blocks {
    /// Follows the file. `decode` returns the event of an intact line.
    pub(super) fn update(
        &mut self,
        file: &File,
        decode: impl Fn(&[u8]) -> Option<v1::Event>,
    ) -> io::Result<()> {
        if let Some(last) = self.all.last() {
            if xxh3_64(&last.read(file)?) != self.last_hash {
                *self = Self::default();
            } else if last.bytes.end == file.metadata()?.len() {
                return Ok(());
            }
        }
        // The last line can have been incomplete, so the last block is read again.
        let (mut number, mut start) = match self.all.last() {
            Some(last) => (self.all.len() - 1, last.bytes.start),
            None => (0, 0),
        };
        let mut reader = BufReader::new(file);
        reader.seek(SeekFrom::Start(start))?;
        loop {
            let mut bytes = Vec::new();
            while bytes.len() < BLOCK_BYTES && reader.read_until(b'\n', &mut bytes)? > 0 {}
            if bytes.is_empty() {
                return Ok(());
            }
            let end = start + bytes.len() as u64;
            self.all.truncate(number);
            self.push(start..end, lines(&bytes).filter_map(&decode));
            self.last_hash = xxh3_64(&bytes);
            // What a writer adds from now on can continue the last line.
            if !bytes.ends_with(b"\n") {
                return Ok(());
            }
            (number, start) = (number + 1, end);
        }
    }

    fn push(&mut self, bytes: Range<u64>, events: impl Iterator<Item = v1::Event>) {
        let mut block = Block {
            bytes,
            revisions: (u64::MAX, 0),
            times: (ClusterTime::from_micros(u64::MAX), ClusterTime::ZERO),
            has_cluster_events: false,
            has_incident_ends: false,
        };
        for event in events {
            widen(&mut block.revisions, event.revision);
            widen(&mut block.times, time_of(&event));
            block.has_cluster_events |= event.name.is_none();
            if let Some(name) = event.name.as_ref().filter(|_| has_ended_incident(&event)) {
                block.has_incident_ends = true;
                let hash = name_hash(name.scope.as_deref(), &name.identifier);
                self.incident_ends.insert((hash, self.all.len()));
            }
        }
        self.all.push(block);
    }

    /// The blocks that can have events for this query, in the order of the file.
    pub(super) fn selected(&self, query: &AuditQuery) -> Vec<Block> {
        let is_selected = |block: &&Block| {
            block.revisions.0 < query.before_revision
                && block.times.0 <= query.to
                && block.times.1 >= query.from
                && (block.has_cluster_events || !query.cluster_only)
                && (block.has_incident_ends || query.incidents.is_none())
        };
        let Some(CircuitName { scope, identifier }) = query.only_name() else {
            return self.all.iter().filter(is_selected).cloned().collect();
        };
        let hash = name_hash(scope.as_deref(), &identifier);
        let numbers = self.incident_ends.range((hash, 0)..=(hash, usize::MAX));
        let blocks = numbers.filter_map(|(_, number)| self.all.get(*number));
        blocks.filter(is_selected).cloned().collect()
    }
}

impl Block {
    /// Its bytes, as far as the file still has them.
    pub(super) fn read(&self, mut file: &File) -> io::Result<Vec<u8>> {
        let length = self.bytes.end - self.bytes.start;
        let mut bytes = Vec::with_capacity(length as usize);
        file.seek(SeekFrom::Start(self.bytes.start))?;
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

pub(super) fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.split(|byte| *byte == b'\n')
}

fn widen<T: Copy + Ord>(bounds: &mut (T, T), value: T) {
    *bounds = (bounds.0.min(value), bounds.1.max(value));
}

fn name_hash(scope: Option<&str>, identifier: &str) -> u64 {
    xxh3_64(scope.unwrap_or_default().as_bytes()).rotate_left(1) ^ xxh3_64(identifier.as_bytes())
}
