//! Who sent a request.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Who sent a request. It is shown in events. Its verified token decides whether a limit of
/// circuits applies, and its service which places of a full table it can take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// A person or a program, e.g. `alice`. At most 255 bytes.
    pub actor: Option<Arc<str>>,
    /// Where the request came from, e.g. `brama@host-7` or `deploy pipeline`. At most 255 bytes.
    pub origin: Option<Arc<str>>,
    /// Whether a node has verified the first words of both: the name of a token, and the address of
    /// the client. Otherwise, they are what the client states.
    #[serde(with = "crate::feature_level::since_5_or_left_out")]
    pub verified: bool,
}

impl Caller {
    /// The name of the token that a node has verified.
    pub(crate) fn token(&self) -> Option<&str> {
        self.actor.as_deref().filter(|_| self.verified)?.split(' ').next()
    }

    /// The actor that the caller states, or else its token. A client states its service there.
    /// Empty if there is neither.
    pub(crate) fn service(&self) -> &str {
        let actor = self.actor.as_deref().unwrap_or_default();
        // A node writes a verified actor as `token (stated)`, and can cut its end.
        match actor.split_once(" (").filter(|_| self.verified) {
            Some((token, ")")) => token,
            Some((_, stated)) => stated.strip_suffix(')').unwrap_or(stated),
            None => actor,
        }
    }
}

/// Who a deciding client says it is. Each text has at most 255 bytes, and can be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientName {
    /// The program of the client.
    pub service: Box<str>,
    /// The host of the client, or else the address from which it connects.
    pub host: Box<str>,
    /// The [hash](crate::layers::deployment::instance_hash) of the instance that the client states.
    /// Only sessions have it, and events do not.
    #[serde(with = "crate::feature_level::since_13_or_left_out")]
    pub instance: Option<u64>,
}
