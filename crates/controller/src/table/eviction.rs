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
/// A table keeps at least one row for this many clients, so that the sample of a large fleet
/// survives beside many small circuits.
const MAX_CLIENTS_PER_ROW: usize = 16;
/// The share of reports without a row that new processes explain.
const EXPLAINED_MISSED_SHARE: f64 = 0.1;
/// The share of reports without a row is an average over this many reports of each client.
const AVERAGED_REPORTS_PER_CLIENT: f64 = 2.0;
/// The rows stand for a larger fleet only if at least one in this many has had a second report.
/// Otherwise most processes end after one report.
const MAX_ROWS_PER_FOLLOWED: usize = 3;
/// An eviction leaves one row in this many free, so that not every new client causes one.
const ROWS_PER_FREE_ROW: usize = 8;
/// One row in this many belongs to the fixed sample of the fleet.
const ROWS_PER_SAMPLE_ROW: usize = 2;

impl Table {
    /// An estimate of the table's memory, in bytes. O(1).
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
            let memory = AVERAGED_REPORTS_PER_CLIENT * self.clients.len().max(1) as f64 / (1.0 - *share);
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
        let missed = self.missed_share.filter(|share| {
            *share > EXPLAINED_MISSED_SHARE && MAX_ROWS_PER_FOLLOWED * followed() >= self.clients.len()
        });
        missed.map_or(1.0, |share| 1.0 / (1.0 - share))
    }

    /// The rows that the table may have, if any table may have `max_rows`. A large fleet keeps
    /// more, so that many small circuits do not take its sample.
    fn allowed_rows(&self, max_rows: usize) -> usize {
        max_rows
            .max(self.proven.clients() / MAX_CLIENTS_PER_ROW)
            .min(MAX_CLIENTS)
    }

    /// The rate to assume for a client that has lost its row: the median of the known rates, which
    /// a few busy clients do not change. It is 0 unless the table [is partial](Table::is_partial).
    /// O(n).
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
        let max_rows = self.allowed_rows(max_rows);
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
                .map(|span| span.first);
            (first_success.is_none(), first_success)
        });
        let sample = rows.iter().take(max_rows / ROWS_PER_SAMPLE_ROW);
        let sample = sample
            .filter(|(_, client)| client.successes > 0 && has_claim(client))
            .count();
        rows[sample..].sort_by_cached_key(|(_, client)| {
            Reverse((
                has_claim(client).then(|| client.retention_rank()),
                client.reported_at,
            ))
        });
        for (id, client) in rows.drain(max_rows - max_rows / ROWS_PER_FREE_ROW..) {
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
