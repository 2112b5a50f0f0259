//! What happened in a minute, as it is stored and exchanged between nodes.

use serde::{Deserialize, Serialize, Serializer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use brama_core::CircuitName;

use crate::outcomes::Outcomes;
use crate::records::MinuteHeader;
use crate::slices::Slices;

/// Separates scope and identifier in a key. Names have no control characters.
const SEPARATOR: char = '\0';
/// The largest encoding of a minute of one circuit, without its slices. sled stores large values
/// as files.
const MAX_CELL_BYTES: usize = 6 * 1024;
/// Most minutes of a circuit fit into this, with their slices.
const USUAL_CELL_BYTES: usize = 128;

/// What happened to one circuit in a minute, apart from its events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CircuitMinute {
    /// In their order.
    pub outcomes: Vec<Outcomes>,
    /// The number of events that are not stored, because there were too many.
    pub events_left_out: u64,
}

/// A complete minute, in its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinuteRecord {
    /// Which minute and revisions it contains.
    pub header: MinuteHeader,
    /// Everything to which something happened.
    pub circuits: Vec<CircuitRecord>,
}

/// A minute of one circuit, in its encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CircuitRecord {
    /// See [`circuit_key`].
    pub key: String,
    /// A [`CircuitMinute`]. Empty if there is nothing but events.
    #[serde(serialize_with = "at_once")]
    pub cell: Vec<u8>,
    /// The events by revision, each a `brama.v1.Event` without its name.
    pub events: Vec<(u64, Vec<u8>)>,
}

/// As postcard encodes a list of bytes, but faster.
fn at_once<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The key of a circuit. The empty key stands for events of the whole cluster.
pub fn circuit_key(name: Option<&CircuitName>) -> String {
    name.map_or_else(String::new, |name| match &name.scope {
        None => name.identifier.to_string(),
        Some(scope) => format!("{scope}{SEPARATOR}{}", name.identifier),
    })
}

/// The circuit of a key. `None`: the key stands for the whole cluster.
pub fn circuit_name(key: &str) -> Option<CircuitName> {
    if key.is_empty() {
        return None;
    }
    let (scope, identifier) = match key.split_once(SEPARATOR) {
        Some((scope, identifier)) => (Some(scope.into()), identifier),
        None => (None, key),
    };
    Some(CircuitName {
        scope,
        identifier: identifier.into(),
    })
}

impl CircuitMinute {
    /// Empty if there is nothing to store.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if *self == Self::default() {
            return Vec::new();
        }
        let mut bytes = Vec::with_capacity(USUAL_CELL_BYTES);
        append_encoded(self, &mut bytes);
        if bytes.len() <= MAX_CELL_BYTES {
            return self.with_slices(bytes);
        }
        // Many transitions, each with many classes.
        let merged = self.outcomes.iter().cloned().reduce(|mut merged, next| {
            merged.add_inexactly(&next);
            merged
        });
        let merged = Self {
            outcomes: merged.into_iter().collect(),
            events_left_out: self.events_left_out,
        };
        merged.with_slices(encoded(&merged))
    }

    /// The slices come last, because the minutes in data of format 6 have none.
    fn with_slices(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        for outcomes in &self.outcomes {
            // As postcard encodes a list of bytes, but at once.
            let slices = outcomes.slices.as_bytes();
            append_encoded(&slices.len(), &mut bytes);
            bytes.extend_from_slice(slices);
        }
        bytes
    }

    /// No further report belongs to the minute.
    pub(crate) fn end(&mut self) {
        if let Some(last) = self.outcomes.last_mut() {
            last.slices.end_tenth(last.first_ms);
        }
    }

    /// `None`: the bytes are damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let (mut minute, mut rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        if !rest.is_empty() {
            for outcomes in &mut minute.outcomes {
                let slices;
                (slices, rest) = postcard::take_from_bytes(rest).ok()?;
                outcomes.slices = Slices::from_bytes(slices);
            }
        }
        Some(minute)
    }
}

/// The postcard encoding of a stored type.
pub(crate) fn encoded<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // This fails only for types that postcard does not support.
    postcard::to_vec(value).expect("stored types have an encoding")
}

/// Appends that encoding to `bytes`.
fn append_encoded<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    postcard::to_extend(value, bytes).expect("stored types have an encoding");
}

/// The part of a minute's hash that a circuit contributes. The parts are added, so the hash does
/// not depend on their order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CircuitHash(u64);

impl CircuitHash {
    pub(crate) fn of(key: &str) -> Self {
        Self(xxh3_64(key.as_bytes()))
    }

    pub(crate) fn cell(self, bytes: &[u8]) -> u64 {
        match bytes {
            [] => 0,
            bytes => xxh3_64_with_seed(bytes, self.0),
        }
    }

    pub(crate) fn event(self, revision: u64, bytes: &[u8]) -> u64 {
        xxh3_64_with_seed(bytes, self.0 ^ revision.rotate_left(32))
    }
}

impl CircuitRecord {
    pub(crate) fn empty(key: String) -> Self {
        let (cell, events) = Default::default();
        Self { key, cell, events }
    }

    pub(crate) fn hash(&self) -> u64 {
        let hash = CircuitHash::of(&self.key);
        let events = self.events.iter();
        let events = events.map(|(revision, bytes)| hash.event(*revision, bytes));
        events.fold(hash.cell(&self.cell), u64::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_stored_as_a_list_of_bytes() {
        let (key, cell, events) = ("a".to_owned(), vec![200_u8; 300], vec![(7, vec![1])]);
        let expected = encoded(&(&key, &cell, &events));
        assert_eq!(encoded(&CircuitRecord { key, cell, events }), expected);
    }

    #[test]
    fn names_have_different_keys() {
        let name = |scope: Option<&str>, identifier: &str| CircuitName {
            scope: scope.map(Into::into),
            identifier: identifier.into(),
        };
        let names = [
            None,
            Some(name(None, "a")),
            Some(name(Some("a"), "b:c")),
            Some(name(Some("a:b"), "c")),
        ];
        for (i, name) in names.iter().enumerate() {
            let key = circuit_key(name.as_ref());
            assert_eq!(circuit_name(&key), *name);
            assert_eq!(
                names.iter().position(|other| circuit_key(other.as_ref()) == key),
                Some(i)
            );
        }
    }
}
