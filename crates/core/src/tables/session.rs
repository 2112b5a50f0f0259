//! Sessions: they make sure that a batch of reports is applied exactly once.
//!
//! A session stores its newest sequence number and the reply to that batch. If the client sends a
//! batch with this number again, the batch changes nothing and gets the same reply.
//!
//! A session ends after [`SESSION_IDLE_MS`] without a batch, even if it is removed later. So the
//! answer to a retry does not depend on when the cluster removes ended sessions.
//!
//! A session is never removed before its end, because a retry would count twice. From feature level
//! 8 on, a full table stops no decision: the batches of further sessions are applied, but not
//! stored. So they count at least once.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::reply::BatchReply;
use crate::feature_level::{self, FeatureLevel};
use crate::limits::SESSION_IDLE_MS;
use crate::types::caller::ClientName;
use crate::types::time::ClusterTime;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The newest applied sequence number.
    pub(crate) newest: u64,
    /// The reply to the newest batch. Encoded, to save memory.
    reply: Box<[u8]>,
    /// The cluster time of the newest batch, or of its last retry.
    pub(crate) used_at: ClusterTime,
    /// The feature level of the encoded reply.
    #[serde(with = "crate::feature_level::since_2")]
    reply_level: FeatureLevel,
    /// What its last batch with a name has stated.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) client: Option<Arc<ClientName>>,
}

impl Session {
    /// `level`: the feature level of the cluster.
    pub(crate) fn new(level: FeatureLevel, newest: u64, reply: &BatchReply, used_at: ClusterTime) -> Self {
        Self {
            newest,
            reply: feature_level::encode(level, reply, Vec::new()).into_boxed_slice(),
            used_at,
            reply_level: level,
            client: None,
        }
    }

    pub(crate) fn reply(&self) -> BatchReply {
        self.decode_reply()
            .expect("replies are encoded here, and checked when a snapshot is read")
    }

    /// Whether the reply of a session from a snapshot can be decoded.
    pub(crate) fn is_readable(&self) -> bool {
        self.reply_level <= FeatureLevel::NEWEST && self.decode_reply().is_some()
    }

    fn decode_reply(&self) -> Option<BatchReply> {
        let (reply, rest) = feature_level::decode(self.reply_level, &self.reply).ok()?;
        rest.is_empty().then_some(reply)
    }

    pub(crate) fn has_ended(&self, now: ClusterTime) -> bool {
        self.used_at.plus_ms(SESSION_IDLE_MS) <= now
    }
}
