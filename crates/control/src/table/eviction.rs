//! Keeps a table within its part of the memory.
//!
//! A fleet can have more clients than a table has rows. If the oldest report lost its row, clients
//! that report in turn would all lose theirs, and none would ever be steady. So half of the rows
//! are a fixed sample of the fleet, and clients with failures come first for the other half.

use std::cmp::Reverse;

use brama_core::ClusterTime;
use brama_core::controller::decision::MAX_CLIENTS;

use super::Table;
use super::client::Client;
use crate::Tuning;

/// How long a client keeps its claim to a row after a report, in milliseconds. An overloaded node
/// asks for a report every 80 s.
const CLAIM_MS: u64 = 90_000;
/// The bytes of the first node of a table's map, and of the controller's entries for the table.
const TABLE_OVERHEAD_BYTES: usize = 448;
/// The bits of a [`ProvenClients`] for each row of its table: 2 million for a full table.
const BITS_PER_ROW: usize = 512;
/// A filter with fewer bits for each of its clients is full.
const BITS_PER_CLIENT: usize = 20;
/// A table keeps at least one row for this many clients.
const CLIENTS_PER_ROW: usize = 16;
/// The share of reports without a row that new processes explain.
const FEW_MISSED: f64 = 0.1;
/// The number of bits that stand for one client in a Bloom filter.
const HASHES: usize = 8;

/// The proven clients that have lost their rows, in two turns of Bloom filters. Without it,
/// most failures of a large fleet would seem to come from new processes. With 100,000 clients, it
/// takes one in 10,000 unproven ones for proven. That must be rare, because the failures of one
/// such process let a broken release open the circuit.
#[derive(Debug, Default)]
pub(super) struct ProvenClients {
    current: Vec<Filter>,
    previous: Vec<Filter>,
}

#[derive(Debug)]
struct Filter {
    words: Vec<u64>,
    clients: usize,
}

impl ProvenClients {
    /// The words and the masks of a client in a filter with this many words.
    fn bits(id: u128, words: usize) -> [(usize, u64); HASHES] {
        // Fibonacci hashing, because not every client has a random session.
        let mut hash = id as u64 ^ (id >> 64) as u64;
        std::array::from_fn(|_| {
            hash = (hash ^ hash >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            let bit = hash >> 32;
            ((bit / 64) as usize % words, 1 << (bit % 64))
        })
    }

    /// A full filter is followed by a larger one, up to the size for a full table.
    fn insert(&mut self, id: u128, max_rows: usize) {
        if Self::has(&self.current, id) {
            return;
        }
        let (least, most) = (max_rows * BITS_PER_ROW / 64, MAX_CLIENTS * BITS_PER_ROW / 64);
        let (words, clients) = self
            .current
            .last()
            .map_or((0, 0), |last| (last.words.len(), last.clients));
        if words < most && BITS_PER_CLIENT * clients >= 64 * words {
            let words = vec![0; (4 * words).clamp(least, most)];
            self.current.reserve_exact(1);
            self.current.push(Filter { words, clients: 0 });
        }
        if let Some(filter) = self.current.last_mut() {
            filter.clients += 1;
            for (word, mask) in Self::bits(id, filter.words.len()) {
                filter.words[word] |= mask;
            }
        }
    }

    fn has(filters: &[Filter], id: u128) -> bool {
        filters.iter().any(|Filter { words, .. }| {
            (Self::bits(id, words.len()).iter()).all(|(word, mask)| words[*word] & mask != 0)
        })
    }

    pub(super) fn contains(&self, id: u128) -> bool {
        Self::has(&self.current, id) || Self::has(&self.previous, id)
    }

    fn clients(&self) -> usize {
        let sum = |filters: &[Filter]| filters.iter().map(|filter| filter.clients).sum::<usize>();
        sum(&self.current).max(sum(&self.previous))
    }

    /// Forgets the clients that were inserted before the last call.
    pub(super) fn age(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    fn bytes(&self) -> usize {
        let filters = self.current.iter().chain(&self.previous);
        filters
            .map(|filter| size_of::<Filter>() + 8 * filter.words.len())
            .sum()
    }
}

impl Table {
    /// An estimate of its memory. O(1).
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + TABLE_OVERHEAD_BYTES + self.row_bytes + self.proven.bytes()
    }

    /// Whether clients with successes have lost their rows.
    pub(crate) fn is_partial(&self) -> bool {
        self.proven.bytes() > 0
    }

    /// Whether this client has had a success. The Bloom filter remembers a proven client after its
    /// row is removed.
    pub(crate) fn has_succeeded(&self, id: u128, client: &Client) -> bool {
        client.successes > 0 || self.proven.contains(id)
    }

    /// Follows a report, before its client gets a row.
    pub(super) fn count_miss(&mut self, id: u128) {
        if let Some(share) = &mut self.missed_share {
            // The average covers about two reports of each client of the fleet.
            let memory = 2.0 * self.clients.len().max(1) as f64 / (1.0 - *share);
            *share += (f64::from(!self.clients.contains_key(&id)) - *share) / memory;
        }
    }

    /// For how many clients of the fleet each [followed](Client::is_followed) row stands. It is 1
    /// if nearly all have rows, or if most processes end after one report. O(n).
    pub(crate) fn clients_per_row(&self) -> f64 {
        let followed = || {
            self.clients
                .values()
                .filter(|client| client.is_followed())
                .count()
        };
        let missed = self
            .missed_share
            .filter(|share| *share > FEW_MISSED && 3 * followed() >= self.clients.len());
        missed.map_or(1.0, |share| 1.0 / (1.0 - share))
    }

    /// The rows that the table may have, if any table may have `max_rows`. A large fleet keeps
    /// more, so that many small circuits do not take its sample.
    fn room(&self, max_rows: usize) -> usize {
        max_rows
            .max(self.proven.clients() / CLIENTS_PER_ROW)
            .min(MAX_CLIENTS)
    }

    /// The rate to assume for a client that has lost its row: the median of the known rates, which
    /// a few busy clients do not change. It is 0 if the table is no sample. O(n).
    pub(crate) fn assumed_rate(&self) -> f64 {
        if !self.is_partial() {
            return 0.0;
        }
        let rates = self.clients.values().map(|client| client.rate());
        let mut known: Vec<_> = rates.filter(|rate| *rate > 0.0).collect();
        if known.is_empty() {
            return 0.0;
        }
        let middle = known.len() / 2;
        *known.select_nth_unstable_by(middle, f64::total_cmp).1
    }

    pub(super) fn count_row_bytes(&mut self) {
        self.row_bytes = self.clients.values().map(|client| client.bytes()).sum();
    }

    /// Keeps at most `max_rows` rows.
    pub(crate) fn trim(&mut self, max_rows: usize, tuning: &Tuning, now: ClusterTime) {
        let max_rows = self.room(max_rows);
        if self.clients.len() <= max_rows {
            return;
        }
        self.missed_share.get_or_insert(0.0);
        let has_claim = |client: &Client| {
            now < client
                .reported_at
                .plus_ms(client.overdue_ms(tuning).max(CLAIM_MS))
        };
        let mut rows: Vec<_> = std::mem::take(&mut self.clients).into_iter().collect();
        // The sample has the clients with the earliest successes, so a newcomer displaces none.
        rows.sort_by_cached_key(|(_, client)| {
            let first_success = client
                .succeeded
                .filter(|_| has_claim(client))
                .map(|(first, _)| first);
            (first_success.is_none(), first_success)
        });
        let sample = rows.iter().take(max_rows / 2);
        let sample = sample
            .filter(|(_, client)| client.successes > 0 && has_claim(client))
            .count();
        rows[sample..].sort_by_cached_key(|(_, client)| {
            Reverse((
                has_claim(client).then(|| client.retention_rank()),
                client.reported_at,
            ))
        });
        // With some room, so that not every new client causes this.
        for (id, client) in rows.drain(max_rows - max_rows / 8..) {
            if client.is_proven {
                self.proven.insert(id, max_rows);
            }
        }
        self.clients = rows.into_iter().collect();
        self.count_row_bytes();
    }

    /// Of two tables, the controller keeps the one with the higher value: that of a circuit in
    /// trouble, or else the one with more reports. O(n).
    pub(crate) fn retention_rank(&self) -> (bool, u64) {
        let has_trouble =
            self.outage_since.is_some() || self.clients.values().any(|client| client.failures() > 0);
        (has_trouble, self.reports)
    }
}

#[cfg(test)]
mod tests {
    use brama_core::controller::decision::MAX_CLIENTS;

    use super::ProvenClients;

    #[test]
    fn a_large_fleet_proves_hardly_any_new_client() {
        let mut proven = ProvenClients::default();
        (1..=100_000).for_each(|id| proven.insert(id, MAX_CLIENTS));
        assert!((1..=100_000).all(|id| proven.contains(id)));
        let wrong = (100_001..=200_000).filter(|id| proven.contains(*id)).count();
        assert!(wrong <= 25, "{wrong}");
    }
}
