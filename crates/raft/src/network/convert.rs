//! Converts between openraft's types and the messages that nodes send each other.

use openraft::EntryPayload;
use openraft::raft::{AppendError as Refusal, AppendResult};
use openraft::vote::RaftLeaderId;

use brama_core::format::codec::{self, CodecError};
use brama_proto::internal as pb;

use crate::storage::formats;
use crate::types::{AppendRequest, Entry, LeaderId, LogId, Payload, TypeConfig, Vote, log_id_from_pair};

/// A message of another node is incomplete or unknown.
#[derive(Debug, thiserror::Error)]
#[error("a peer sent {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);

/// Why this node cannot accept entries of the leader.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppendError {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// This program does not support the feature level of the entry.
    #[error("log entry {index} is {source}")]
    Newer { index: u64, source: CodecError },
}

pub(crate) fn vote_to_pb(vote: &Vote) -> pb::Vote {
    pb::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote_from_pb(vote: Option<pb::Vote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed("no vote"))?;
    Ok(Vote {
        leader_id: LeaderId::new(vote.term, vote.node_id),
        committed: vote.committed,
    })
}

/// The leader whose transfer has made `candidate` ask for votes, if this node follows it.
///
/// openraft ignores the lease of a leader only for a transfer from that leader. The protocol does
/// not name it. But the candidate asks in the next term, and a term has one leader.
pub(crate) fn transferring_leader(candidate: &Vote, own: Vote) -> Option<Vote> {
    let is_next_term = own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term);
    (own.committed && is_next_term).then_some(own)
}

pub(crate) fn log_id_to_pb(log_id: &LogId) -> pb::LogId {
    pb::LogId {
        term: log_id.leader_id.term,
        index: log_id.index,
    }
}

pub(crate) fn log_id_from_pb(log_id: pb::LogId) -> LogId {
    log_id_from_pair(log_id.term, log_id.index)
}

fn entry_to_pb(entry: Entry) -> pb::Entry {
    use pb::entry::Payload as To;
    let payload = match entry.payload {
        EntryPayload::Blank => To::Blank(true),
        EntryPayload::Normal(Payload(bytes)) => To::Batch(bytes),
        EntryPayload::Membership(membership) => {
            To::Membership(formats::encode_membership(&membership).into())
        }
    };
    pb::Entry {
        log_id: Some(log_id_to_pb(&entry.log_id)),
        payload: Some(payload),
    }
}

fn entry_from_pb(entry: pb::Entry) -> Result<Entry, AppendError> {
    use pb::entry::Payload as From;
    let log_id = log_id_from_pb(entry.log_id.ok_or(Malformed("an entry without a log id"))?);
    let unknown = Malformed("an entry of an unknown kind: is it of a newer version?");
    let payload = match entry.payload.ok_or(unknown)? {
        From::Blank(_) => EntryPayload::Blank,
        From::Batch(bytes) => {
            let index = log_id.index;
            codec::check_level(&bytes).map_err(|source| AppendError::Newer { index, source })?;
            EntryPayload::Normal(Payload(bytes))
        }
        From::Membership(bytes) => EntryPayload::Membership(
            formats::decode_membership(&bytes).map_err(|_| Malformed("an unreadable membership"))?,
        ),
    };
    Ok(Entry { log_id, payload })
}

pub(crate) fn append_to_pb(
    request: AppendRequest,
    leader_has_quorum: bool,
    acknowledged: Vec<pb::Acknowledged>,
) -> pb::AppendRequest {
    // A follower would take the commit of a later term as that of the entries of this one. openraft
    // prevents that only by the order of two reads, which race with another thread (openraft#2245).
    let term = request.vote.leader_id.term;
    let leader_commit = request.leader_commit.filter(|id| id.leader_id.term <= term);
    pb::AppendRequest {
        vote: Some(vote_to_pb(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_pb),
        entries: request.entries.into_iter().map(entry_to_pb).collect(),
        leader_commit: leader_commit.as_ref().map(log_id_to_pb),
        leader_has_quorum,
        acknowledged,
    }
}

/// Rejects entries with gaps, which openraft does not check. Also rejects entries that this node
/// could never apply: with them in its log, it could not start any more.
pub(crate) fn append_from_pb(request: pb::AppendRequest) -> Result<AppendRequest, AppendError> {
    let prev_log_id = request.prev_log_id.map(log_id_from_pb);
    let entries: Vec<_> = request
        .entries
        .into_iter()
        .map(entry_from_pb)
        .collect::<Result<_, _>>()?;
    let mut next = prev_log_id.map_or(Some(0), |prev| prev.index.checked_add(1));
    for entry in &entries {
        if Some(entry.log_id.index) != next {
            return Err(Malformed("an entry that does not follow the one before").into());
        }
        next = entry.log_id.index.checked_add(1);
    }
    if next.is_none() {
        return Err(Malformed("an entry that none could follow").into());
    }
    Ok(AppendRequest {
        vote: vote_from_pb(request.vote)?,
        prev_log_id,
        entries,
        leader_commit: request.leader_commit.map(log_id_from_pb),
    })
}

pub(crate) fn append_result_to_pb(result: AppendResult<TypeConfig>) -> pb::AppendResponse {
    use pb::append_response::Result as Kind;
    let (kind, log_id, vote) = match result {
        Ok(log_id) => (Kind::Matched, log_id, None),
        // The protocol has no field for the hint. Without it, the leader does a binary search.
        Err(Refusal::Conflict { log_id, hint: _ }) => (Kind::Conflict, Some(log_id), None),
        Err(Refusal::HigherVote(vote)) => (Kind::HigherVote, None, Some(vote)),
    };
    pb::AppendResponse {
        result: kind.into(),
        log_id: log_id.as_ref().map(log_id_to_pb),
        vote: vote.as_ref().map(vote_to_pb),
    }
}

pub(crate) fn append_result_from_pb(
    response: pb::AppendResponse,
) -> Result<AppendResult<TypeConfig>, Malformed> {
    use pb::append_response::Result as Kind;
    let kind = Kind::try_from(response.result).map_err(|_| Malformed("an unknown append result"))?;
    Ok(match kind {
        Kind::Matched => Ok(response.log_id.map(log_id_from_pb)),
        Kind::Conflict => {
            let log_id = response.log_id.ok_or(Malformed("a conflict without a log id"))?;
            Err(Refusal::Conflict {
                log_id: log_id_from_pb(log_id),
                hint: None,
            })
        }
        Kind::HigherVote => Err(Refusal::HigherVote(vote_from_pb(response.vote)?)),
    })
}

#[cfg(test)]
mod tests {
    use brama_core::FeatureLevel;

    use super::*;

    #[test]
    fn an_entry_of_a_newer_version_is_reported_as_newer() {
        let batch = |bytes: Vec<u8>| pb::AppendRequest {
            vote: Some(pb::Vote::default()),
            entries: vec![pb::Entry {
                log_id: Some(pb::LogId::default()),
                payload: Some(pb::entry::Payload::Batch(bytes.into())),
            }],
            ..Default::default()
        };
        let level = FeatureLevel::NEWEST.number() as u8;
        append_from_pb(batch(vec![level, 0, 0])).unwrap();
        let error = append_from_pb(batch(vec![level + 1, 0, 0])).unwrap_err();
        assert!(matches!(error, AppendError::Newer { index: 0, .. }), "{error}");
    }

    #[test]
    fn a_leader_does_not_send_the_commit_of_a_later_term() {
        let sent = |term| {
            let request = AppendRequest {
                vote: Vote {
                    leader_id: LeaderId::new(5, 1),
                    committed: true,
                },
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: Some(log_id_from_pair(term, 9)),
            };
            append_to_pb(request, true, Vec::new()).leader_commit.is_some()
        };
        assert_eq!([4, 5, 6].map(sent), [true, true, false]);
    }

    #[test]
    fn a_transfer_is_from_the_leader_of_the_term_before() {
        let vote = |term, node, committed| Vote {
            leader_id: LeaderId::new(term, node),
            committed,
        };
        let (candidate, leader) = (vote(6, 2, false), vote(5, 1, true));
        assert_eq!(transferring_leader(&candidate, leader), Some(leader));
        for other in [
            vote(4, 1, true),
            vote(5, 1, false),
            vote(6, 3, true),
            vote(u64::MAX, 1, true),
        ] {
            assert_eq!(transferring_leader(&candidate, other), None, "{other}");
        }
    }

    #[test]
    fn entries_with_a_gap_are_rejected() {
        let log_id = |index| pb::LogId { term: 1, index };
        let entry = |index| pb::Entry {
            log_id: Some(log_id(index)),
            payload: Some(pb::entry::Payload::Blank(true)),
        };
        let read = |prev: Option<u64>, entries: &[u64]| {
            append_from_pb(pb::AppendRequest {
                vote: Some(pb::Vote::default()),
                prev_log_id: prev.map(log_id),
                entries: entries.iter().copied().map(entry).collect(),
                ..Default::default()
            })
        };
        for (prev, right) in [
            (None, &[0, 1][..]),
            (None, &[]),
            (Some(4), &[5, 6, 7]),
            (Some(4), &[]),
        ] {
            read(prev, right).unwrap();
        }
        for (prev, wrong) in [
            (None, &[1][..]),
            (Some(1), &[50]),
            (Some(4), &[5, 7]),
            (Some(4), &[4]),
            (Some(4), &[5, 5]),
            (Some(u64::MAX), &[0]),
            (Some(u64::MAX), &[]),
            (Some(u64::MAX - 1), &[u64::MAX]),
        ] {
            read(prev, wrong).unwrap_err();
        }
    }
}
