//! `Idempotency-Key`: a report with this header counts once, however often it is sent.
//!
//! The key becomes a session that sends a single batch, so the replicated state recognizes a retry:
//! on every node, and after a change of the leader. The session is derived from the key *and* the
//! request: if a client uses a key again for another report, that report counts, too.

use axum::http::{HeaderValue, Uri};
use serde_json::{Value, json};
use tonic::Code;
use xxhash_rust::xxh3::Xxh3;

use brama_core::types::idempotency_key::{self, NEEDED_LEVEL};
use brama_proto::reason::ErrorReason;
use brama_raft::Replica;
use brama_server::problem::Problem;

use super::request::RequestJson;
use super::route::{Route, SESSION};
use crate::errors;

pub(super) const HEADER: &str = "idempotency-key";
pub(super) const MAX_KEY_BYTES: usize = 255;

/// The session of a report with this key.
pub(super) fn session(
    replica: &Replica,
    route: &Route,
    key: &HeaderValue,
    uri: &Uri,
    body: &[u8],
) -> Result<Value, Problem> {
    let invalid = |problem: &str| Problem::from(errors::invalid("Idempotency-Key", problem));
    if !route.is_report() {
        return Err(invalid(
            "is only for reports: other requests can be repeated without it",
        ));
    }
    let key = key.as_bytes();
    if key.is_empty() || key.len() > MAX_KEY_BYTES {
        return Err(invalid(&format!("must have 1 to {MAX_KEY_BYTES} characters")));
    }
    let level = replica.read(|machine| machine.feature_level());
    if level < NEEDED_LEVEL {
        let text = format!(
            "Idempotency-Key needs feature level {NEEDED_LEVEL}, and the cluster has {level}: run `brama cluster \
             upgrade` when all nodes run {}",
            NEEDED_LEVEL.release()
        );
        return Err(errors::plain(Code::FailedPrecondition, ErrorReason::Refused, text).into());
    }
    let id = idempotency_key::session_id(hash(key, uri, body));
    Ok(json!({ "id": hex::encode(id.to_be_bytes()), "sequence": 1 }))
}

/// The hash of a request with its key. It is equal on every node, also on one with another version.
fn hash(key: &[u8], uri: &Uri, body: &[u8]) -> u128 {
    let mut hash = Xxh3::new();
    for part in [
        key,
        uri.path().as_bytes(),
        uri.query().unwrap_or_default().as_bytes(),
        body,
    ] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.digest128()
}

impl RequestJson {
    /// Sets the session that belongs to a key.
    pub(super) fn set_session(&mut self, session: Value) -> Result<(), Problem> {
        match self.fields.insert(SESSION.to_owned(), session) {
            None | Some(Value::Null) => Ok(()),
            Some(_) => Err(errors::invalid(SESSION, "cannot be combined with Idempotency-Key").into()),
        }
    }
}
