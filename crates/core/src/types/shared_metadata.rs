//! Metadata of circuits and events: most have none, and many have the same.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::metadata::Metadata;

/// Shared [`Metadata`]. Its clone is O(1). Without entries, cloning and dropping it access no other
/// memory: every report clones the metadata of a circuit and drops those of an old event.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedMetadata(Option<Arc<Shared>>);

#[derive(PartialEq, Eq)]
struct Shared {
    metadata: Metadata,
    /// See [`SharedMetadata::cost_bytes`]. Each report needs it, and the text of the entries is
    /// rarely in a cache.
    cost_bytes: usize,
}

impl Deref for SharedMetadata {
    type Target = Metadata;

    fn deref(&self) -> &Metadata {
        static EMPTY: LazyLock<Metadata> = LazyLock::new(Metadata::new);
        self.0
            .as_deref()
            .map_or_else(|| &*EMPTY, |shared| &shared.metadata)
    }
}

impl SharedMetadata {
    /// Whether the metadata has no entries. Accesses no other memory.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The size of the entries in the event log, see `Event::cost_bytes`.
    pub(crate) fn cost_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |shared| shared.cost_bytes)
    }
}

impl From<Metadata> for SharedMetadata {
    fn from(metadata: Metadata) -> Self {
        let cost = |(key, value): (&str, &str)| key.len() + value.len() + 32;
        Self((!metadata.is_empty()).then(|| {
            Arc::new(Shared {
                cost_bytes: metadata.iter().map(cost).sum(),
                metadata,
            })
        }))
    }
}

impl fmt::Debug for SharedMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// Shared metadata is encoded like [`Metadata`].
impl Serialize for SharedMetadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SharedMetadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Metadata::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_to_and_from_metadata() {
        let some = Metadata::from([("team", "pay")]);
        for metadata in [Metadata::new(), some] {
            let shared = SharedMetadata::from(metadata.clone());
            assert_eq!(*shared, metadata);
            assert_eq!(shared.is_empty(), metadata.is_empty());
            let bytes = postcard::to_vec(&metadata).expect("an encoding");
            assert_eq!(postcard::to_vec(&shared).expect("an encoding"), bytes);
            assert_eq!(
                postcard::from_bytes::<SharedMetadata>(&bytes).expect("metadata"),
                shared
            );
        }
        assert_eq!(SharedMetadata::from(Metadata::new()), SharedMetadata::default());
    }
}
