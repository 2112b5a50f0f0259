//! Determines which unsynced data survives a power cut.
//!
//! - [`Mode::Clear`]: no unsynced page survives. Sizes and names are the synced ones.
//! - [`Mode::Torn`]: some pages survive, in any order: the first ones, the last ones, all but one,
//!   or random ones. Some of them survive only with a few sectors. A size is the synced one, the
//!   newest, or one between them. Of each folder the first changes of names survive, in order.
//!
//! Journaling file systems can leave similar states, but not all of these. ext4 in its default mode
//! keeps the order of name changes over all folders, here only within each folder. It also never
//! makes a size durable before the data, here a file can end in zeros instead.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::file::{PAGE, SECTOR};

/// How a power cut treats unsynced data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// All of it is lost.
    Clear,
    /// Some of it survives, as determined by the seed.
    Torn(u64),
}

/// The effects of a power cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Unsynced pages that were lost.
    pub pages: u64,
    /// Unsynced pages that survived.
    pub kept: u64,
    /// Pages with both new and old sectors.
    pub torn: u64,
    /// Unsynced changes of names (created, renamed and removed files) that were lost.
    pub names: u64,
    /// Files whose content or length changed for programs.
    pub files: u64,
}

/// What remains of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    Nothing,
    All,
    /// These sectors, one bit each.
    Sectors(u8),
}

/// Decides what survives.
#[derive(Debug)]
pub(super) struct Loss(Option<StdRng>);

impl Lost {
    /// Whether any data was lost.
    pub fn anything(&self) -> bool {
        self.pages + self.torn + self.names + self.files > 0
    }

    /// Adds the effects of another power cut.
    pub fn add(&mut self, other: Self) {
        self.pages += other.pages;
        self.kept += other.kept;
        self.torn += other.torn;
        self.names += other.names;
        self.files += other.files;
    }
}

impl Loss {
    pub(super) fn new(mode: Mode) -> Self {
        match mode {
            Mode::Clear => Self::clear(),
            Mode::Torn(seed) => Self::torn(seed),
        }
    }

    pub(super) fn clear() -> Self {
        Self(None)
    }

    pub(super) fn torn(seed: u64) -> Self {
        Self(Some(StdRng::seed_from_u64(seed)))
    }

    /// What remains of each unsynced page of a file, in order.
    pub(super) fn pages(&mut self, number: usize) -> Vec<Kept> {
        let Some(rng) = &mut self.0 else {
            return vec![Kept::Nothing; number];
        };
        let edge = rng.random_range(0..=number);
        let style = rng.random_range(0..4);
        let share = rng.random_range(0.1..0.9);
        (0..number)
            .map(|page| {
                let is_kept = match style {
                    // Only the first pages survive.
                    0 => page < edge,
                    // Only the last pages survive.
                    1 => page >= edge,
                    2 => rng.random_bool(share),
                    // All pages but one survive.
                    _ => page != edge.min(number - 1),
                };
                if rng.random_bool(0.2) {
                    Kept::Sectors(rng.random_range(1..u8::MAX))
                } else if is_kept {
                    Kept::All
                } else {
                    Kept::Nothing
                }
            })
            .collect()
    }

    /// The size of a file after the cut, given its sizes on the disk and in the cache.
    pub(super) fn size(&mut self, durable: u64, now: u64) -> u64 {
        let Some(rng) = self.0.as_mut().filter(|_| durable != now) else {
            return durable;
        };
        match rng.random_range(0..3) {
            0 => durable,
            1 => now,
            _ => rng.random_range(durable.min(now)..=durable.max(now)),
        }
    }

    /// How many changes of a folder's names survive.
    pub(super) fn names(&mut self, number: usize) -> usize {
        self.0.as_mut().map_or(0, |rng| rng.random_range(0..=number))
    }
}

// `Kept::Sectors` has one bit for each sector of a page.
const _: () = assert!(PAGE / SECTOR == 8);
