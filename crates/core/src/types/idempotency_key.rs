//! Idempotency keys: each makes one report exactly-once for a client without a session.
//!
//! A key is a session that sends a single batch. The ids of these sessions have a prefix of their
//! own. So keys have a limit of their own and never take the place of a client's session, and
//! `min_reporters` counts all reports with keys as one reporter, like those without a session.

use crate::feature_level::FeatureLevel;

/// Below this level, keys would use up the sessions of clients, and be reporters of their own.
pub const NEEDED_LEVEL: FeatureLevel = FeatureLevel::FOURTH;

/// The first bits of the ids. A client has a random id, so it almost never gets one with this
/// prefix. Such a client only shares the limit of the keys.
const PREFIX: u128 = 0x6b65_7973; // "keys"
const PREFIX_BITS: u32 = 32;

/// The id of the session that belongs to a key with this hash. Its only sequence number is 1.
pub const fn session_id(hash: u128) -> u128 {
    (PREFIX << (128 - PREFIX_BITS)) | (hash >> PREFIX_BITS)
}

/// Whether the session belongs to a key.
pub(crate) const fn is_key(session: u128) -> bool {
    session >> (128 - PREFIX_BITS) == PREFIX
}

/// The largest number of keys, beside this number of sessions.
pub(crate) fn limit(max_sessions: u64) -> u64 {
    (max_sessions / 4).max(1)
}
