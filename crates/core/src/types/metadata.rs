//! Metadata that users attach to circuits and reports.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::Deserializer;
use serde::ser::Serializer;
use serde::{Deserialize, Serialize};

/// A map from strings to strings, ordered by key. Its encoding is that of a map.
///
/// In memory it is a single text in which each key and value follows its length: `4:team3:pay`. For
/// the metadata of 100,000 circuits, maps would take five times as much memory. A change creates
/// the whole text again, and a lookup reads all entries before the one that it finds.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    text: Box<str>,
}

impl Metadata {
    /// Empty metadata.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether the metadata has no entries.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// The number of entries. O(n).
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// The size of all entries. O(1).
    pub(crate) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// The value of a key. O(n).
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(each, _)| *each == key).map(|(_, value)| value)
    }

    /// The keys and values, ordered by key.
    pub fn iter(&self) -> Iter<'_> {
        Iter { rest: &self.text }
    }

    /// Adds an entry, or replaces the one with this key. O(n).
    pub fn insert(&mut self, key: impl AsRef<str>, value: impl AsRef<str>) {
        *self = self.overlaid(&Self::from([(key, value)]));
    }

    /// All entries of both. For keys that both have, the values of `over`.
    #[must_use]
    pub fn overlaid(&self, over: &Self) -> Self {
        self.iter().chain(over).collect()
    }
}

/// The entries of a [`Metadata`].
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    rest: &'a str,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        Some((take(&mut self.rest)?, take(&mut self.rest)?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let mut rest = self.rest;
        let texts = std::iter::from_fn(|| take(&mut rest)).count();
        (texts / 2, Some(texts / 2))
    }
}

impl ExactSizeIterator for Iter<'_> {}

impl<'a> IntoIterator for &'a Metadata {
    type Item = (&'a str, &'a str);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// If several entries have the same key, the last one wins.
impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Metadata {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let entries: Vec<_> = entries.into_iter().collect();
        let sorted: BTreeMap<&str, &str> = entries
            .iter()
            .map(|(key, value)| (key.as_ref(), value.as_ref()))
            .collect();
        let size = |(key, value): (&&str, &&str)| stored_bytes(key) + stored_bytes(value);
        let mut text = String::with_capacity(sorted.iter().map(size).sum());
        for (key, value) in sorted {
            put(&mut text, key);
            put(&mut text, value);
        }
        Self { text: text.into() }
    }
}

impl<K: AsRef<str>, V: AsRef<str>, const N: usize> From<[(K, V); N]> for Metadata {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let entries = BTreeMap::<String, String>::deserialize(deserializer)?;
        // Most reports have no metadata.
        if entries.is_empty() {
            return Ok(Self::new());
        }
        Ok(entries.into_iter().collect())
    }
}

/// The number of bytes that [`put`] appends.
fn stored_bytes(part: &str) -> usize {
    let digits = part.len().checked_ilog10().unwrap_or(0) as usize + 1;
    digits + 1 + part.len()
}

/// Appends a key or a value.
fn put(text: &mut String, part: &str) {
    text.push_str(&part.len().to_string());
    text.push(':');
    text.push_str(part);
}

/// Removes the first key or value from the text and returns it. `None` at the end.
fn take<'a>(text: &mut &'a str) -> Option<&'a str> {
    // A length has few digits, so this loop is faster than `split_once` and `parse`.
    let mut length = 0;
    for (position, byte) in text.bytes().enumerate() {
        if byte == b':' {
            let (part, rest) = text.get(position + 1..)?.split_at_checked(length)?;
            *text = rest;
            return Some(part);
        }
        length = 10 * length + usize::from(byte - b'0');
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        // Arbitrary strings are slow to generate.
        #![proptest_config(ProptestConfig::with_cases(match std::env::var("BRAMA_SIZE").as_deref() {
            Ok("full") => 256,
            _ => 32,
        }))]

        #[test]
        fn has_the_entries_of_the_map_it_was_created_from(map: BTreeMap<String, String>) {
            let metadata: Metadata = map.iter().collect();
            prop_assert_eq!(metadata.len(), map.len());
            prop_assert_eq!(metadata.is_empty(), map.is_empty());
            let entries = map.iter().map(|(key, value)| (&**key, &**value));
            prop_assert!(metadata.iter().eq(entries));
            for (key, value) in &map {
                prop_assert_eq!(metadata.get(key), Some(&**value));
            }
        }

        #[test]
        fn has_the_encoding_of_a_map(map: BTreeMap<String, String>) {
            let metadata: Metadata = map.iter().collect();
            let bytes = postcard::to_vec(&metadata).unwrap();
            prop_assert_eq!(&bytes, &postcard::to_vec(&map).unwrap());
            prop_assert_eq!(postcard::from_bytes::<Metadata>(&bytes).unwrap(), metadata);
        }

        #[test]
        fn overlaid_entries_win(map: BTreeMap<String, String>, over: BTreeMap<String, String>) {
            let overlaid = map.iter().collect::<Metadata>().overlaid(&over.iter().collect());
            let mut expected = map;
            expected.extend(over);
            prop_assert_eq!(overlaid, expected.into_iter().collect::<Metadata>());
        }
    }

    #[test]
    fn parts_of_any_length_can_look_like_lengths() {
        for length in [0, 1, 9, 10, 99, 100, 1234] {
            let part: String = "1:".chars().cycle().take(length).collect();
            let metadata = Metadata::from([(&part, &part)]);
            assert!(metadata.iter().eq([(&*part, &*part)]), "{metadata:?}");
            assert_eq!(metadata.bytes(), 2 * stored_bytes(&part));
        }
    }

    #[test]
    fn a_missing_key_has_no_value() {
        assert_eq!(Metadata::from([("team", "pay")]).get("pay"), None);
        assert_eq!(Metadata::new().get("team"), None);
    }
}
