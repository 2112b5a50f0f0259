//! A file for each day with the changes that people and deployments made.
//!
//! Minutes have these events, too. But traffic decides which minutes exist: a burst can make one
//! incomplete, and the size limit removes whole days. These files do not depend on traffic.
//!
//! A line is the base64 of a hash and a `brama.v1.Event`. So damage costs only the lines it hits.

mod blocks;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use brama_core::command::ClusterId;
use brama_core::event::Event;
use brama_proto::v1;

use self::blocks::{Blocks, lines};
use crate::audit::{AuditPage, AuditQuery};
use crate::recorder::stored_event;
use crate::store::StoreError;
use crate::time::Day;

const MIB: u64 = 1024 * 1024;

pub(crate) struct AuditFiles {
    folder: PathBuf,
    /// Lines of another cluster have other hashes.
    seed: u64,
    /// Of the files that were searched.
    blocks: Mutex<BTreeMap<Day, Blocks>>,
}

/// The size of a day's file up to which this event is added. So services leave space for
/// operators, and bulk commands for changes of rights.
fn size_limit(event: &v1::Event) -> u64 {
    match event.name {
        Some(_) if event.by_registration => 16 * MIB,
        Some(_) => 48 * MIB,
        None => 64 * MIB,
    }
}

impl AuditFiles {
    pub(crate) fn new(history: &Path, cluster: ClusterId) -> Self {
        Self {
            folder: history.join("audit"),
            seed: cluster.0 as u64,
            blocks: Mutex::default(),
        }
    }

    fn path(&self, day: Day) -> PathBuf {
        self.folder.join(day.to_string())
    }

    /// The days that have a file, in their order.
    pub(crate) fn days(&self) -> Result<Vec<Day>, StoreError> {
        crate::store::days_in(&self.folder)
    }

    /// The newest revision in the files. 0: they have none.
    pub(crate) fn last_revision(&self) -> Result<u64, StoreError> {
        let mut last = 0;
        if let Some(day) = self.days()?.pop() {
            self.read(day, &mut |event| last = last.max(event.revision))?;
        }
        Ok(last)
    }

    /// Adds events of one day durably. Returns how many had no space.
    pub(crate) fn append(&self, day: Day, events: &[Arc<Event>]) -> Result<u64, StoreError> {
        let named = events.iter().map(|event| v1::Event {
            name: event.name.as_ref().map(Into::into),
            ..stored_event(event)
        });
        self.append_stored(day, named)
    }

    /// As [`AuditFiles::append`], for events from [`AuditFiles::read`].
    pub(crate) fn append_stored(
        &self,
        day: Day,
        events: impl Iterator<Item = v1::Event>,
    ) -> Result<u64, StoreError> {
        let path = self.path(day);
        let write = || -> io::Result<u64> {
            fs::create_dir_all(&self.folder)?;
            let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
            let size = file.metadata()?.len();
            let (mut lines, mut left_out) = (String::new(), 0);
            for event in events {
                if size + lines.len() as u64 >= size_limit(&event) {
                    left_out += 1;
                    continue;
                }
                let bytes = event.encode_to_vec();
                // First, because a crash can have cut the last line.
                lines.push('\n');
                STANDARD.encode_string([&self.hash(&bytes), &bytes[..]].concat(), &mut lines);
            }
            file.write_all(lines.as_bytes())?;
            file.sync_data()?;
            if size == 0 {
                File::open(&self.folder)?.sync_all()?;
            }
            Ok(left_out)
        };
        write().map_err(StoreError::io("write", &path))
    }

    /// Calls `visit` with the intact events of a day.
    pub(crate) fn read(&self, day: Day, visit: &mut dyn FnMut(v1::Event)) -> Result<(), StoreError> {
        self.with_file(day, |file| {
            for line in BufReader::new(file).split(b'\n') {
                if let Some(event) = self.decode(&line?) {
                    visit(event);
                }
            }
            Ok(())
        })
    }

    /// Adds the newest intact events of a day that a query selects.
    pub(crate) fn search(
        &self,
        day: Day,
        query: &AuditQuery,
        page: &mut AuditPage,
    ) -> Result<(), StoreError> {
        self.with_file(day, |file| {
            let selected = {
                let mut days = self.blocks.lock();
                let blocks = days.entry(day).or_default();
                blocks.update(file, |line| self.decode(line))?;
                blocks.selected(query)
            };
            for block in selected.iter().rev() {
                if block.revisions.1 >= page.next_before_revision() {
                    let bytes = block.read(file)?;
                    let events = lines(&bytes).rev().filter_map(|line| self.decode(line));
                    events.for_each(|event| page.add(query, event));
                }
            }
            Ok(())
        })
    }

    /// Reads the file of a day, if there is one.
    fn with_file(&self, day: Day, read: impl FnOnce(&File) -> io::Result<()>) -> Result<(), StoreError> {
        let path = self.path(day);
        match File::open(&path).and_then(|file| read(&file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(StoreError::io("read", &path)),
        }
    }

    /// Removes the files of all days before this one.
    pub(crate) fn remove_before(&self, oldest: Day) -> Result<(), StoreError> {
        self.blocks.lock().retain(|day, _| *day >= oldest);
        let mut old = self.days()?.into_iter().filter(|day| *day < oldest);
        old.try_for_each(|day| {
            fs::remove_file(self.path(day)).map_err(StoreError::io("remove", self.path(day)))
        })
    }

    fn decode(&self, line: &[u8]) -> Option<v1::Event> {
        let bytes = STANDARD.decode(line).ok()?;
        let (hash, event) = bytes.split_first_chunk()?;
        v1::Event::decode(event)
            .ok()
            .filter(|_| *hash == self.hash(event))
    }

    fn hash(&self, bytes: &[u8]) -> [u8; 8] {
        xxh3_64_with_seed(bytes, self.seed).to_le_bytes()
    }
}
