//! The leader's side of [`forwarder`](crate::consensus::forwarder): executes the requests of
//! followers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use brama_core::FeatureLevel;
use brama_core::format::codec;
use brama_proto::internal as pb;
use pb::answered::Answered;
use pb::forward_request::Request;
use pb::forward_response::Response;
use pb::membership_change::Kind;

use crate::consensus::batcher::{Batcher, EncodedCommand, ProposeResult};
use crate::consensus::read_index::ReadIndexQueue;
use crate::errors::{AdminError, ProposeError};
use crate::failpoints::{self, Point};
use crate::membership::changes::ClusterAdmin;
use crate::network::rejection::{Rejection, RejectionReason};
use brama_core::access::TokenId;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct ForwardedRequests {
    pub(crate) batcher: Batcher,
    pub(crate) read_index: ReadIndexQueue,
    pub(crate) admin: Arc<ClusterAdmin>,
}

enum Work {
    Commands(usize, Result<oneshot::Receiver<Vec<ProposeResult>>, ProposeError>),
    ReadIndex,
    Membership(pb::MembershipChange),
    OfNoMember,
    Unknown,
}

impl ForwardedRequests {
    /// Queues the commands at once, so that those of one follower keep their order. The future
    /// returns the response when they are applied. `from`: the id of the sending node.
    pub(crate) fn execute(
        self,
        from: u64,
        request: pb::ForwardRequest,
    ) -> impl Future<Output = pb::ForwardResponse> + Send {
        let work = match request.request {
            Some(request) if !self.is_allowed(from, &request) => Work::OfNoMember,
            Some(Request::Commands(commands)) => {
                failpoints::pass(Point::ForwardedBefore);
                let number = commands.command.len();
                let timeout = Duration::from_millis(commands.timeout_ms.into());
                let deadline = (!timeout.is_zero()).then(|| Instant::now() + timeout);
                let mut tokens = commands.token.into_iter();
                let commands = commands.command.into_iter().map(|bytes| EncodedCommand {
                    bytes,
                    token: tokens.next().and_then(TokenId::from_wire),
                    needs_decoding: true,
                });
                Work::Commands(number, self.batcher.submit(commands.collect(), deadline))
            }
            Some(Request::ReadIndex(_)) => Work::ReadIndex,
            Some(Request::Membership(change)) => Work::Membership(change),
            None => Work::Unknown,
        };
        async move {
            pb::ForwardResponse {
                id: request.id,
                response: Some(self.response(work).await),
            }
        }
    }

    /// A node that is no member changes nothing but its own membership.
    fn is_allowed(&self, from: u64, request: &Request) -> bool {
        self.admin.node.state.is_member(from)
            || match request {
                Request::Commands(_) => false,
                Request::ReadIndex(_) => true,
                Request::Membership(change) => {
                    change.node_id == from && matches!(change.kind(), Kind::AddLearner | Kind::Remove)
                }
            }
    }

    async fn response(&self, work: Work) -> Response {
        match work {
            Work::Commands(number, Ok(results)) => {
                let stopped = || vec![Err(ProposeError::unknown("the leader stopped")); number];
                let results = results.await.unwrap_or_else(|_| stopped());
                failpoints::pass(Point::ForwardedAfter);
                answers(self.admin.node.state.feature_level(), results)
            }
            Work::Commands(number, Err(error)) => answers(FeatureLevel::FIRST, vec![Err(error); number]),
            Work::ReadIndex => match self.read_index.get().await {
                Some(index) => Response::ReadIndex(index),
                None => Response::NotLeader(pb::NotLeader::default()),
            },
            Work::Membership(change) => match self.admin.change(change).await {
                Ok(id) => Response::MembershipDone(id),
                Err(AdminError::NoLeader) => Response::NotLeader(pb::NotLeader::default()),
                Err(AdminError::Unknown(cause)) => Response::Unknown(cause),
                Err(error @ AdminError::TokenEnded) => {
                    Response::Refused(Rejection::new(RejectionReason::Token, error.to_string()).into())
                }
                Err(AdminError::Refused(message)) => {
                    Response::Refused(Rejection::new(RejectionReason::Membership, message).into())
                }
            },
            // The sender may be just joining, so it can try again.
            Work::OfNoMember => Response::NotLeader(pb::NotLeader::default()),
            Work::Unknown => {
                let message = "the leader does not know this request: upgrade it";
                Response::Refused(Rejection::new(RejectionReason::Request, message).into())
            }
        }
    }
}

/// `level` is the cluster's feature level.
fn answers(level: FeatureLevel, results: Vec<ProposeResult>) -> Response {
    let answered = results.into_iter().map(|result| pb::Answered {
        answered: Some(match result {
            Ok((answer, applied)) => Answered::Applied(pb::Applied {
                answer: codec::encode_answer(level, &answer).into(),
                log_index: applied.index,
                revision: applied.revision,
            }),
            Err(error) => answer_to(error),
        }),
    });
    Response::Answers(pb::Answers {
        answer: answered.collect(),
    })
}

fn answer_to(error: ProposeError) -> Answered {
    let reason = match error {
        // Nothing was appended, so the follower may try again.
        ProposeError::NoLeader | ProposeError::Stopping => {
            return Answered::NotLeader(pb::NotLeader::default());
        }
        ProposeError::Unknown { cause } => return Answered::Unknown(cause),
        ProposeError::Overloaded => RejectionReason::Overloaded,
        ProposeError::NoRoom => RejectionReason::NoRoom,
        ProposeError::TokenEnded => RejectionReason::Token,
        ProposeError::Refused(_) => RejectionReason::Command,
    };
    Answered::Refused(Rejection::new(reason, error.to_string()).into())
}
