//! JSON of memberships, snapshot headers and transfer responses, on disk and between nodes.
//!
//! The types are our own, so that no version of openraft changes the format. JSON, because these
//! values are rare, and a newer version may add a field. An unknown field is an error: this node
//! would lose it when it writes the next membership. So a newer version writes a new field only at
//! a feature level that all members support.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{TransferLeaderError, TransferLeaderResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::storage::state_store::SnapshotHead;
use crate::types::{self, LeaderId, TypeConfig};
use crate::types::{log_id_from_pair, pair_of_log_id};

/// Why the JSON cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    /// It is malformed, has another type, or was written by a newer version.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// For example a voter without an address.
    #[error("an inconsistent membership: {0}")]
    Membership(String),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Membership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, types::Member>,
}

/// In standard Raft a term has one leader, so the leader's id is the term.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LogId {
    leader_id: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SnapshotMeta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    /// Always empty. The stored format has the field.
    snapshot_id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    meta: SnapshotMeta,
    ever_members: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize)]
struct Vote {
    leader_id: Candidate,
    committed: bool,
}

#[derive(Serialize, Deserialize)]
struct Candidate {
    term: u64,
    voted_for: u64,
}

#[derive(Serialize, Deserialize)]
enum TransferError {
    VoteChanged {
        expected: Vote,
        actual: Vote,
    },
    LogNotFlushed {
        expected: Option<LogId>,
        actual: Option<LogId>,
    },
}

type OpenraftMembership = openraft::Membership<u64, types::Member>;

pub(crate) fn encode_membership(membership: &OpenraftMembership) -> Vec<u8> {
    encode(&Membership::from(membership))
}

pub(crate) fn decode_membership(json: &[u8]) -> Result<OpenraftMembership, FormatError> {
    decode::<Membership>(json)?.try_into()
}

pub(crate) fn encode_snapshot_meta(meta: &types::SnapshotMeta) -> Vec<u8> {
    encode(&SnapshotMeta::from(meta))
}

pub(crate) fn decode_snapshot_meta(json: &[u8]) -> Result<types::SnapshotMeta, FormatError> {
    decode::<SnapshotMeta>(json)?.try_into()
}

pub(crate) fn encode_snapshot_head(head: &SnapshotHead) -> Vec<u8> {
    encode(&Head {
        meta: (&head.meta).into(),
        ever_members: head.ever_members.clone(),
    })
}

pub(crate) fn decode_snapshot_head(json: &[u8]) -> Result<SnapshotHead, FormatError> {
    let Head { meta, ever_members } = decode(json)?;
    let meta = meta.try_into()?;
    Ok(SnapshotHead { meta, ever_members })
}

pub(crate) fn encode_transfer_response(response: &TransferLeaderResponse<TypeConfig>) -> Vec<u8> {
    encode(&response.as_ref().map_err(|error| match error {
        TransferLeaderError::VoteChanged { expected, actual } => TransferError::VoteChanged {
            expected: expected.into(),
            actual: actual.into(),
        },
        TransferLeaderError::LogNotFlushed { expected, actual } => TransferError::LogNotFlushed {
            expected: expected.as_ref().map(LogId::from),
            actual: actual.as_ref().map(LogId::from),
        },
    }))
}

pub(crate) fn decode_transfer_response(
    json: &[u8],
) -> Result<TransferLeaderResponse<TypeConfig>, FormatError> {
    let response: Result<(), TransferError> = decode(json)?;
    Ok(response.map_err(|error| match error {
        TransferError::VoteChanged { expected, actual } => TransferLeaderError::VoteChanged {
            expected: expected.into(),
            actual: actual.into(),
        },
        TransferError::LogNotFlushed { expected, actual } => TransferLeaderError::LogNotFlushed {
            expected: expected.map(types::LogId::from),
            actual: actual.map(types::LogId::from),
        },
    }))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("maps with numbers as keys, lists and texts have a JSON form")
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, FormatError> {
    Ok(serde_json::from_slice(json)?)
}

impl From<&types::LogId> for LogId {
    fn from(log_id: &types::LogId) -> Self {
        let (leader_id, index) = pair_of_log_id(log_id);
        Self { leader_id, index }
    }
}

impl From<LogId> for types::LogId {
    fn from(log_id: LogId) -> Self {
        log_id_from_pair(log_id.leader_id, log_id.index)
    }
}

impl From<&types::Vote> for Vote {
    fn from(vote: &types::Vote) -> Self {
        let LeaderId { term, voted_for } = vote.leader_id;
        Self {
            leader_id: Candidate { term, voted_for },
            committed: vote.committed,
        }
    }
}

impl From<Vote> for types::Vote {
    fn from(vote: Vote) -> Self {
        let Candidate { term, voted_for } = vote.leader_id;
        Self {
            leader_id: LeaderId { term, voted_for },
            committed: vote.committed,
        }
    }
}

impl From<&OpenraftMembership> for Membership {
    fn from(membership: &OpenraftMembership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }
}

impl TryFrom<Membership> for OpenraftMembership {
    type Error = FormatError;

    fn try_from(membership: Membership) -> Result<Self, FormatError> {
        Self::new(membership.configs, membership.nodes)
            .map_err(|error| FormatError::Membership(error.to_string()))
    }
}

impl From<&types::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &types::SnapshotMeta) -> Self {
        let last_membership = &meta.last_membership;
        Self {
            last_log_id: meta.last_log_id.as_ref().map(LogId::from),
            last_membership: StoredMembership {
                log_id: last_membership.log_id().as_ref().map(LogId::from),
                membership: last_membership.membership().into(),
            },
            snapshot_id: String::new(),
        }
    }
}

impl TryFrom<SnapshotMeta> for types::SnapshotMeta {
    type Error = FormatError;

    fn try_from(meta: SnapshotMeta) -> Result<Self, FormatError> {
        let StoredMembership { log_id, membership } = meta.last_membership;
        Ok(Self {
            last_log_id: meta.last_log_id.map(types::LogId::from),
            last_membership: types::StoredMembership::new(
                log_id.map(types::LogId::from),
                membership.try_into()?,
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Incarnation;

    fn membership() -> OpenraftMembership {
        let member = |id: u64| types::Member {
            peer_address: format!("10.0.0.{id}:7501"),
            client_address: format!("10.0.0.{id}:7401"),
            incarnation: Incarnation(u128::MAX - u128::from(id)),
        };
        let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])];
        let nodes: BTreeMap<_, _> = (1..=4).map(|id| (id, member(id))).collect();
        OpenraftMembership::new(configs, nodes).unwrap()
    }

    fn head(membership: OpenraftMembership) -> SnapshotHead {
        SnapshotHead {
            meta: types::SnapshotMeta {
                last_log_id: Some(log_id_from_pair(7, 599)),
                last_membership: types::StoredMembership::new(Some(log_id_from_pair(6, 12)), membership),
            },
            ever_members: BTreeSet::from([1, 2, 3, 4, 9]),
        }
    }

    /// Written by the first release with the types of openraft. It reads these bytes too.
    const MEMBERSHIP: &str = r#"{"configs":[[1,2],[2,3]],"nodes":{"1":{"peer_address":"10.0.0.1:7501","client_address":"10.0.0.1:7401","incarnation":340282366920938463463374607431768211454},"2":{"peer_address":"10.0.0.2:7501","client_address":"10.0.0.2:7401","incarnation":340282366920938463463374607431768211453},"3":{"peer_address":"10.0.0.3:7501","client_address":"10.0.0.3:7401","incarnation":340282366920938463463374607431768211452},"4":{"peer_address":"10.0.0.4:7501","client_address":"10.0.0.4:7401","incarnation":340282366920938463463374607431768211451}}}"#;

    #[test]
    fn the_bytes_are_those_of_the_first_release() {
        let (membership, head) = (membership(), head(membership()));
        let meta = format!(
            r#"{{"last_log_id":{{"leader_id":7,"index":599}},"last_membership":{{"log_id":{{"leader_id":6,"index":12}},"membership":{MEMBERSHIP}}},"snapshot_id":""}}"#
        );
        let whole = format!(r#"{{"meta":{meta},"ever_members":[1,2,3,4,9]}}"#);
        assert_eq!(encode_membership(&membership), MEMBERSHIP.as_bytes());
        assert_eq!(encode_snapshot_meta(&head.meta), meta.as_bytes());
        assert_eq!(encode_snapshot_head(&head), whole.as_bytes());
        // The JSON of the current openraft is the same.
        assert_eq!(serde_json::to_vec(&membership).unwrap(), MEMBERSHIP.as_bytes());
        assert_eq!(serde_json::to_vec(&head.meta).unwrap(), meta.as_bytes());

        assert_eq!(decode_membership(MEMBERSHIP.as_bytes()).unwrap(), membership);
        assert_eq!(decode_snapshot_meta(meta.as_bytes()).unwrap(), head.meta);
        let read = decode_snapshot_head(whole.as_bytes()).unwrap();
        assert_eq!((read.meta, read.ever_members), (head.meta, head.ever_members));
    }

    #[test]
    fn a_snapshot_without_a_membership_has_a_header() {
        let head = head(OpenraftMembership::default());
        let read = decode_snapshot_head(&encode_snapshot_head(&head)).unwrap();
        assert_eq!(read.meta, head.meta);
    }

    #[test]
    fn transfer_responses_have_the_same_json_as_in_openraft() {
        let vote = |term| types::Vote {
            leader_id: LeaderId { term, voted_for: 3 },
            committed: true,
        };
        let responses: [TransferLeaderResponse<TypeConfig>; 3] = [
            Ok(()),
            Err(TransferLeaderError::VoteChanged {
                expected: vote(7),
                actual: vote(8),
            }),
            Err(TransferLeaderError::LogNotFlushed {
                expected: Some(log_id_from_pair(7, 599)),
                actual: None,
            }),
        ];
        for response in responses {
            let json = encode_transfer_response(&response);
            assert_eq!(json, serde_json::to_vec(&response).unwrap());
            assert_eq!(decode_transfer_response(&json).unwrap(), response);
        }
    }

    #[test]
    fn fields_of_a_newer_version_are_rejected_and_not_dropped() {
        let newer = MEMBERSHIP.replacen("\"peer_address\"", "\"zone\":\"b\",\"peer_address\"", 1);
        let error = decode_membership(newer.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("unknown field `zone`"), "{error}");
        let without_address = r#"{"configs":[[1]],"nodes":{}}"#;
        decode_membership(without_address.as_bytes()).unwrap_err();
    }
}
