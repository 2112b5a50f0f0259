//! Sends the requests of a follower's callers to the leader, on one long-lived stream.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use brama_core::command::reply::Answer;
use brama_core::format::codec;
use brama_proto::internal as pb;
use pb::answered::Answered;
use pb::forward_request::Request as PbRequest;
use pb::forward_response::Response as PbResponse;

use crate::consensus::batcher::EncodedCommand;
use crate::consensus::leader::KnownLeader;
use crate::context::NodeContext;
use crate::failpoints::{self, Point};
use crate::network::peers::ChannelKind;
use crate::network::rejection::Rejection;
use crate::status::Applied;
use crate::types::Member;
use brama_core::access::TokenId;

/// Requests that may wait on a follower.
const MAX_WAITING: usize = 16 * 1024;
/// Messages on the stream without a response. Further requests wait, and share the next message.
const MAX_PENDING: usize = 8;
/// Requests in one message.
const MAX_GROUP: usize = 2048;
/// A message with more bytes of commands is sent.
const MAX_GROUP_BYTES: usize = 256 * 1024;
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a stream could not be opened. A new leader ends it.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);

/// Why a forwarded request has no result.
#[derive(Debug, Clone)]
pub(crate) enum ForwardError {
    /// No leader received it. Nothing was appended.
    NotLeader,
    /// It may or may not take effect.
    Unknown(String),
    /// The leader rejected it. Nothing was appended.
    Rejected(Rejection),
}

impl ForwardError {
    fn stopping() -> Self {
        Self::Unknown("this node is stopping".into())
    }
}

/// Queues requests for the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Forwarder {
    requests: mpsc::Sender<Request>,
}

type Reply<T> = oneshot::Sender<Result<T, ForwardError>>;
type ForwardResult = Result<(Answer, Applied), ForwardError>;

pub(crate) enum Request {
    /// Gets one result per command, in the same order. The caller gives up at the deadline.
    Commands(Vec<EncodedCommand>, Instant, oneshot::Sender<Vec<ForwardResult>>),
    ReadIndex(Reply<u64>),
    Membership(pb::MembershipChange, Reply<u64>),
}

impl Request {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Commands(_, _, reply) => reply.is_closed(),
            Self::ReadIndex(reply) | Self::Membership(_, reply) => reply.is_closed(),
        }
    }

    fn fail(self, error: &ForwardError) {
        match self {
            Self::Commands(commands, _, reply) => PendingReplies::Commands(vec![(commands.len(), reply)]),
            Self::ReadIndex(reply) | Self::Membership(_, reply) => PendingReplies::Number(vec![reply]),
        }
        .fail(error);
    }
}

impl Forwarder {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (requests, waiting) = mpsc::channel(MAX_WAITING);
        (Self { requests }, waiting)
    }

    /// Number of requests that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.requests.max_capacity() - self.requests.capacity()
    }

    /// Returns one result per command, in the same order.
    pub(crate) async fn commands(
        &self,
        commands: Vec<EncodedCommand>,
        deadline: Instant,
    ) -> Vec<ForwardResult> {
        let number = commands.len();
        let (reply, results) = oneshot::channel();
        // If the queue is full, nothing was sent, and the caller may try again.
        if self
            .requests
            .try_send(Request::Commands(commands, deadline, reply))
            .is_err()
        {
            return vec![Err(ForwardError::NotLeader); number];
        }
        results
            .await
            .unwrap_or_else(|_| vec![Err(ForwardError::stopping()); number])
    }

    pub(crate) async fn read_index(&self) -> Result<u64, ForwardError> {
        self.send(Request::ReadIndex).await
    }

    pub(crate) async fn membership(&self, change: pb::MembershipChange) -> Result<u64, ForwardError> {
        self.send(|reply| Request::Membership(change, reply)).await
    }

    async fn send(&self, request: impl FnOnce(Reply<u64>) -> Request) -> Result<u64, ForwardError> {
        let (reply, result) = oneshot::channel();
        let request = request(reply);
        self.requests
            .try_send(request)
            .map_err(|_| ForwardError::NotLeader)?;
        result.await.unwrap_or_else(|_| Err(ForwardError::stopping()))
    }
}

/// Sends queued requests to the leader until the node stops.
pub(crate) struct ForwarderTask {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) requests: mpsc::Receiver<Request>,
    pub(crate) leader: watch::Receiver<KnownLeader>,
}

impl ForwarderTask {
    pub(crate) async fn run(mut self) {
        loop {
            let leader = self
                .leader
                .borrow_and_update()
                .clone()
                .filter(|(id, _)| *id != self.node.id());
            let continues = match leader {
                Some((id, member)) => self.serve(id, &member).await,
                None => self.wait_for_leader().await,
            };
            if !continues {
                return;
            }
        }
    }

    /// Rejects requests until another node leads. Returns false if the node stops.
    async fn wait_for_leader(&mut self) -> bool {
        loop {
            tokio::select! {
                biased;
                () = self.node.stop.cancelled() => return false,
                changed = self.leader.changed() => return changed.is_ok(),
                request = self.requests.recv() => match request {
                    Some(request) => request.fail(&ForwardError::NotLeader),
                    None => return false,
                }
            }
        }
    }

    /// Sends requests to one leader until it no longer leads or the stream breaks. Returns false if
    /// the node stops.
    async fn serve(&mut self, id: u64, member: &Member) -> bool {
        let (sender, receiver) = mpsc::channel(1024);
        let opened = match self.node.peers.client(id, member, ChannelKind::Forward) {
            Ok(mut client) => {
                let open = tokio::time::timeout(OPEN_TIMEOUT, async move {
                    client.forward(ReceiverStream::new(receiver)).await
                });
                tokio::select! {
                    biased;
                    () = self.node.stop.cancelled() => return false,
                    _ = self.leader.changed() => return true,
                    opened = open => opened.ok().and_then(Result::ok),
                }
            }
            Err(_) => None,
        };
        let Some(responses) = opened else {
            // Reject what waits, then try again: the leader may be about to change.
            while let Ok(request) = self.requests.try_recv() {
                request.fail(&ForwardError::NotLeader);
            }
            let _ = tokio::time::timeout(REOPEN_PAUSE, self.leader.changed()).await;
            return !self.node.stop.is_cancelled();
        };
        let mut responses = responses.into_inner();
        let mut pending = HashMap::<u64, PendingReplies>::new();
        let mut next_id = 0;
        let mut waiting = Vec::new();
        let ended = loop {
            tokio::select! {
                biased;
                () = self.node.stop.cancelled() => break "this node is stopping",
                _ = self.leader.changed() => break "the leader changed",
                response = responses.next() => match response {
                    Some(Ok(response)) => {
                        if let Some(replies) = pending.remove(&response.id) {
                            replies.send(response);
                        }
                    }
                    Some(Err(_)) | None => break "the connection to the leader was lost",
                },
                // At the limit, the next response wakes this loop.
                n = self.requests.recv_many(&mut waiting, MAX_GROUP), if pending.len() < MAX_PENDING => {
                    if n == 0 { break "this node is stopping" };
                    // Lets tasks that are just receiving requests add them to this message.
                    tokio::task::yield_now().await;
                    while waiting.len() < MAX_GROUP && let Ok(request) = self.requests.try_recv() {
                        waiting.push(request);
                    }
                    let mut lost = false;
                    for (request, replies) in messages(waiting.drain(..)) {
                        if matches!(request, PbRequest::Commands(_)) {
                            failpoints::pass(Point::ForwardBefore);
                        }
                        next_id += 1;
                        let message = pb::ForwardRequest { id: next_id, request: Some(request) };
                        // Only this loop sends, and the channel holds more messages than one round
                        // creates.
                        lost = lost || sender.send_timeout(message, OPEN_TIMEOUT).await.is_err();
                        if lost {
                            replies.fail(&ForwardError::NotLeader);
                        } else {
                            pending.insert(next_id, replies);
                        }
                    }
                    if lost { break "the connection to the leader was lost" }
                }
            }
        };
        // These requests were sent, and may take effect.
        for replies in pending.into_values() {
            replies.fail(&ForwardError::Unknown(ended.into()));
        }
        !self.node.stop.is_cancelled()
    }
}

/// Groups waiting requests into messages. The commands keep their order, and all reads share one
/// message.
fn messages(waiting: impl Iterator<Item = Request>) -> Vec<(PbRequest, PendingReplies)> {
    let mut messages = Vec::new();
    let mut commands = pb::Commands::default();
    let mut callers = Vec::new();
    let mut bytes = 0;
    let now = Instant::now();
    let mut readers = Vec::new();
    for request in waiting.filter(|request| !request.is_abandoned()) {
        match request {
            Request::Commands(group, deadline, reply) => {
                let timeout = deadline.saturating_duration_since(now).as_millis();
                let timeout = u32::try_from(timeout).unwrap_or(u32::MAX).max(1);
                commands.timeout_ms = commands.timeout_ms.max(timeout);
                bytes += group.iter().map(|command| command.bytes.len()).sum::<usize>();
                callers.push((group.len(), reply));
                for command in group {
                    if command.token.is_some() || !commands.token.is_empty() {
                        commands.token.resize(commands.command.len(), 0);
                        commands.token.push(TokenId::to_wire(command.token));
                    }
                    commands.command.push(command.bytes);
                }
                if bytes >= MAX_GROUP_BYTES {
                    let full = PbRequest::Commands(std::mem::take(&mut commands));
                    messages.push((full, PendingReplies::Commands(std::mem::take(&mut callers))));
                    bytes = 0;
                }
            }
            Request::ReadIndex(reply) => readers.push(reply),
            Request::Membership(change, reply) => {
                messages.push((PbRequest::Membership(change), PendingReplies::Number(vec![reply])));
            }
        }
    }
    if !callers.is_empty() {
        messages.push((PbRequest::Commands(commands), PendingReplies::Commands(callers)));
    }
    if !readers.is_empty() {
        messages.push((PbRequest::ReadIndex(true), PendingReplies::Number(readers)));
    }
    messages
}

/// The callers that wait for the response to a message. Callers that gave up are ignored.
enum PendingReplies {
    /// With the number of commands of each caller.
    Commands(Vec<(usize, oneshot::Sender<Vec<ForwardResult>>)>),
    Number(Vec<Reply<u64>>),
}

impl PendingReplies {
    fn fail(self, error: &ForwardError) {
        match self {
            Self::Commands(callers) => {
                for (number, reply) in callers {
                    let _ = reply.send(vec![Err(error.clone()); number]);
                }
            }
            Self::Number(callers) => {
                for reply in callers {
                    let _ = reply.send(Err(error.clone()));
                }
            }
        }
    }

    /// Sends each caller its part of a response.
    fn send(self, response: pb::ForwardResponse) {
        match (self, response.response) {
            (Self::Commands(callers), Some(PbResponse::Answers(answers))) => {
                failpoints::pass(Point::ForwardAfter);
                let mut answers = answers.answer.into_iter();
                for (number, reply) in callers {
                    let results = (0..number).map(|_| read_answer(answers.next().and_then(|a| a.answered)));
                    let _ = reply.send(results.collect());
                }
            }
            (
                Self::Number(callers),
                Some(PbResponse::ReadIndex(number) | PbResponse::MembershipDone(number)),
            ) => {
                for reply in callers {
                    let _ = reply.send(Ok(number));
                }
            }
            (callers, response) => callers.fail(&match response {
                Some(PbResponse::NotLeader(_)) => ForwardError::NotLeader,
                Some(PbResponse::Unknown(cause)) => ForwardError::Unknown(cause),
                Some(PbResponse::Refused(refused)) => ForwardError::Rejected(refused.into()),
                _ => ForwardError::Unknown("the leader's response does not match the request".into()),
            }),
        }
    }
}

fn read_answer(answered: Option<Answered>) -> ForwardResult {
    match answered {
        Some(Answered::Applied(applied)) => match codec::decode_answer(&applied.answer) {
            Ok(answer) => Ok((
                answer,
                Applied {
                    index: applied.log_index,
                    revision: applied.revision,
                },
            )),
            Err(error) => Err(ForwardError::Unknown(format!("the leader's answer is {error}"))),
        },
        Some(Answered::NotLeader(_)) => Err(ForwardError::NotLeader),
        Some(Answered::Unknown(cause)) => Err(ForwardError::Unknown(cause)),
        Some(Answered::Refused(refused)) => Err(ForwardError::Rejected(refused.into())),
        None => Err(ForwardError::Unknown("the leader's answer is empty".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_share_a_message_keep_their_tokens() {
        for (tokens, expected) in [([0, 7, 0, 9], &[0, 7, 0, 9][..]), ([0; 4], &[])] {
            let mut callers = Vec::new();
            let requests = tokens.map(|token| {
                let (reply, caller) = oneshot::channel();
                callers.push(caller);
                let command = EncodedCommand {
                    token: TokenId::from_wire(token),
                    ..EncodedCommand::default()
                };
                Request::Commands(vec![command], Instant::now(), reply)
            });
            let sent = messages(requests.into_iter());
            let [(PbRequest::Commands(commands), _)] = sent.as_slice() else {
                panic!("expected one message")
            };
            assert_eq!((commands.command.len(), &commands.token[..]), (4, expected));
        }
    }
}
