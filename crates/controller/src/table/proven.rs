//! Remembers which clients have succeeded since the circuit last closed, even after their rows were
//! evicted from the table.

use brama_core::controller::decision::MAX_CLIENTS;

/// The bits of a [`ProvenClients`] for each row of its table: 2 million for a full table.
const BITS_PER_ROW: usize = 512;
/// A filter with fewer bits for each of its clients is full.
const BITS_PER_CLIENT: usize = 20;
/// The number of bits that stand for one client in a Bloom filter.
const HASHES: usize = 8;
/// The factor by which a new filter is larger than the full one before it. So a table has few
/// filters, and a small fleet takes little memory.
const FILTER_GROWTH: usize = 4;
const WORD_BITS: usize = u64::BITS as usize;

/// The proven clients that have lost their rows, in two generations of Bloom filters. Without them,
/// most failures of a large fleet would seem to come from new processes. With 100,000 clients, they
/// take one in 10,000 unproven ones for proven. That must be rare, because the failures of one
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
            (
                (bit / WORD_BITS as u64) as usize % words,
                1 << (bit % WORD_BITS as u64),
            )
        })
    }

    /// A full filter is followed by a larger one, up to the size for a full table.
    pub(super) fn insert(&mut self, id: u128, max_rows: usize) {
        if Self::has(&self.current, id) {
            return;
        }
        let (least, most) = (
            max_rows * BITS_PER_ROW / WORD_BITS,
            MAX_CLIENTS * BITS_PER_ROW / WORD_BITS,
        );
        let (words, clients) = self
            .current
            .last()
            .map_or((0, 0), |last| (last.words.len(), last.clients));
        if words < most && BITS_PER_CLIENT * clients >= WORD_BITS * words {
            let words = vec![0; (FILTER_GROWTH * words).clamp(least, most)];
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

    pub(super) fn clients(&self) -> usize {
        let sum = |filters: &[Filter]| filters.iter().map(|filter| filter.clients).sum::<usize>();
        sum(&self.current).max(sum(&self.previous))
    }

    /// Forgets the clients that were inserted before the last call.
    pub(super) fn age(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    pub(super) fn bytes(&self) -> usize {
        let filters = self.current.iter().chain(&self.previous);
        filters
            .map(|filter| size_of::<Filter>() + size_of::<u64>() * filter.words.len())
            .sum()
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
