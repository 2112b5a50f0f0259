//! Puts the commands that wait on the leader into log entries, so that many share one `fdatasync`.
//!
//! While one entry is replicated, further commands wait. The next entry contains all of them, with
//! one cluster time. So a single command is written at once, and a busy leader writes large
//! entries.
//!
//! [`commit_delay`](super::commit_delay) can delay an entry to fill it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use brama_core::command::reply::{Answer, Refusal};
use brama_core::format::codec::{self, BatchBuilder};
use brama_core::{ClusterTime, Command, Machine};

use super::commit_delay::{CommitDelay, QueuedCommands};
use super::token_check::TokenCheck;
use crate::context::NodeContext;
use crate::errors::ProposeError;
use crate::status::{Applied, Leadership};
use crate::types::{Answers, Payload};
use brama_core::access::TokenId;

/// Requests that may wait on the leader.
const MAX_WAITING: usize = 16 * 1024;
/// Commands in one entry.
const MAX_COMMANDS: u64 = 4096;
/// An entry with more bytes of commands is proposed.
const MAX_ENTRY_BYTES: usize = 512 * 1024;
/// While a timer is set, entries are written at least this often. So a node that restarts in a
/// quiet cluster receives the time.
const CLOCK_ENTRY_EVERY: Duration = Duration::from_secs(1);

/// The state machine's answer to a command and the state after it, or why there is none.
pub(crate) type ProposeResult = Result<(Answer, Applied), ProposeError>;

/// A command on its way to the log.
#[derive(Clone, Default)]
pub(crate) struct EncodedCommand {
    pub(crate) bytes: Bytes,
    /// The token of the caller, which must still be valid.
    pub(crate) token: Option<TokenId>,
    /// Whether the leader decodes it. It must know each revocation. And a command of a newer node
    /// that it cannot read must not enter the log.
    pub(crate) needs_decoding: bool,
}

impl EncodedCommand {
    /// A command of the leader itself.
    pub(crate) fn of_leader(bytes: Bytes) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }
}

/// Encoded commands that share one entry. Their results are returned together, in the same order.
struct ProposeRequest {
    commands: Vec<EncodedCommand>,
    /// When the callers of forwarded commands give up.
    deadline: Option<Instant>,
    reply: oneshot::Sender<Vec<ProposeResult>>,
}

impl ProposeRequest {
    /// Whether nobody waits for the results. The callers got an unknown outcome.
    fn is_abandoned(&self) -> bool {
        self.reply.is_closed() || self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    fn reject(self, error: &ProposeError) {
        // The caller may have given up.
        let _ = self.reply.send(vec![Err(error.clone()); self.commands.len()]);
    }
}

/// A caller that waits for the results of its commands in an entry.
struct PendingReply {
    /// The error of each command that did not get into the entry.
    rejected: Vec<Option<ProposeError>>,
    reply: oneshot::Sender<Vec<ProposeResult>>,
}

impl PendingReply {
    fn send(self, mut next: impl FnMut() -> ProposeResult) {
        let results = self
            .rejected
            .into_iter()
            .map(|rejected| rejected.map_or_else(&mut next, Err));
        let _ = self.reply.send(results.collect());
    }

    fn fail(self, error: &ProposeError) {
        self.send(|| Err(error.clone()));
    }
}

/// Queues commands for the leader's log. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Batcher {
    requests: mpsc::Sender<ProposeRequest>,
    urgent: mpsc::Sender<ProposeRequest>,
    queued: QueuedCommands,
}

impl Batcher {
    pub(crate) fn new() -> (Self, BatchQueues) {
        let (requests, waiting) = mpsc::channel(MAX_WAITING);
        let (urgent, waiting_urgent) = mpsc::channel(16);
        let queued = QueuedCommands::default();
        let queues = BatchQueues {
            requests: waiting,
            urgent: waiting_urgent,
            queued: queued.clone(),
        };
        let batcher = Self {
            requests,
            urgent,
            queued,
        };
        (batcher, queues)
    }

    /// Number of requests that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.requests.max_capacity() - self.requests.capacity()
    }

    /// Queues commands, and returns a receiver for their results. Those that wait until `deadline`
    /// are dropped.
    ///
    /// # Errors
    /// [`ProposeError::Overloaded`] when too many requests wait.
    pub(crate) fn submit(
        &self,
        commands: Vec<EncodedCommand>,
        deadline: Option<Instant>,
    ) -> Result<oneshot::Receiver<Vec<ProposeResult>>, ProposeError> {
        let (reply, results) = oneshot::channel();
        let request = ProposeRequest {
            commands,
            deadline,
            reply,
        };
        // Counted first, because the batcher may take the request at once.
        let number = request.commands.len();
        self.queued.add(number);
        self.requests.try_send(request).map_err(|error| {
            self.queued.remove(number);
            match error {
                mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
                mpsc::error::TrySendError::Closed(_) => ProposeError::Stopping,
            }
        })?;
        Ok(results)
    }

    /// Queues the command of a timer, before all others. It is never rejected because of the load.
    ///
    /// # Errors
    /// [`ProposeError::Stopping`].
    pub(crate) async fn submit_urgent(
        &self,
        command: Bytes,
    ) -> Result<oneshot::Receiver<Vec<ProposeResult>>, ProposeError> {
        let (reply, results) = oneshot::channel();
        let request = ProposeRequest {
            commands: vec![EncodedCommand::of_leader(command)],
            deadline: None,
            reply,
        };
        self.urgent
            .send(request)
            .await
            .map_err(|_| ProposeError::Stopping)?;
        Ok(results)
    }
}

/// The receivers of a [`Batcher`].
pub(crate) struct BatchQueues {
    requests: mpsc::Receiver<ProposeRequest>,
    urgent: mpsc::Receiver<ProposeRequest>,
    queued: QueuedCommands,
}

impl BatchQueues {
    fn try_next(&mut self) -> Option<ProposeRequest> {
        if let Ok(request) = self.urgent.try_recv() {
            return Some(request);
        }
        let request = self.requests.try_recv().ok()?;
        self.queued.remove(request.commands.len());
        Some(request)
    }
}

/// Proposes waiting commands until the node stops. Rejects them while the node does not lead.
pub(crate) struct BatcherTask {
    pub(crate) queues: BatchQueues,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) node: Arc<NodeContext>,
}

impl BatcherTask {
    pub(crate) async fn run(mut self) {
        let mut in_flight = FuturesUnordered::new();
        let mut delay = CommitDelay::new(self.queues.queued.clone());
        let mut last_entry = Instant::now();
        let mut leading = None;
        let mut tokens = TokenCheck::default();
        loop {
            let term = self.leadership.borrow_and_update().term;
            if term != leading {
                leading = term;
                // The first entry of a new leader sends its time to all followers.
                if let Some(term) = term {
                    let (builder, replies) = self.begin_entry(true);
                    if let Some(entry) = self.propose(term, builder, replies).await {
                        in_flight.push(entry);
                    }
                    last_entry = Instant::now();
                }
            }
            // One entry is replicated at a time, because `TokenCheck` needs all earlier ones
            // applied. More would also be smaller, and cost more than an idle disk: with 64
            // clients, a second entry raises the CPU time per command by a sixth, and p99 by half.
            //
            // Without capacity in the log, openraft would wait, and with it the heartbeats. So
            // commands wait here. If the disk is full, that may take long, and they are rejected.
            let has_capacity = self.node.log.has_capacity();
            let is_full = !has_capacity && self.node.log.full_since().is_some();
            let can_propose = in_flight.is_empty() && has_capacity;
            let rejects = is_full || term.is_none();
            let is_delayed = can_propose && !rejects && delay.is_active();
            let next_clock_entry = last_entry + CLOCK_ENTRY_EVERY;
            let first = tokio::select! {
                biased;
                () = self.node.stop.cancelled() => break,
                Some(commands) = in_flight.next(), if !in_flight.is_empty() => {
                    delay.on_replied(commands, Instant::now());
                    continue;
                }
                changed = self.leadership.changed() => {
                    if changed.is_err() { break }
                    continue;
                }
                Some(request) = self.queues.urgent.recv(), if can_propose || rejects => Some(request),
                () = delay.wait(), if is_delayed => continue,
                Some(request) = self.queues.requests.recv(), if (can_propose && !is_delayed) || rejects => {
                    self.queues.queued.remove(request.commands.len());
                    Some(request)
                }
                () = self.node.log.wait_for_capacity(), if !has_capacity => continue,
                () = tokio::time::sleep_until(next_clock_entry), if term.is_some() && can_propose => None,
            };
            let Some(term) = term.filter(|_| !is_full) else {
                if let Some(request) = first {
                    request.reject(&term.map_or(ProposeError::NoLeader, |_| ProposeError::NoRoom));
                }
                continue;
            };
            delay.cancel();
            last_entry = Instant::now();
            if first.is_none() && self.node.state.read(|machine| machine.next_due()).is_none() {
                continue;
            }
            // Lets tasks that are just receiving commands add them to this entry.
            tokio::task::yield_now().await;
            let (builder, replies) = self.gather(first, &mut tokens);
            if let Some(entry) = self.propose(term, builder, replies).await {
                in_flight.push(entry);
            }
        }
        // Nothing more is proposed. Entries in flight still get their results.
        self.queues.requests.close();
        self.queues.urgent.close();
        while let Some(request) = self.queues.try_next() {
            request.reject(&ProposeError::Stopping);
        }
        while in_flight.next().await.is_some() {}
    }

    /// A new entry. After a stall, it records that first, so that no command takes the stall for
    /// silence of the clients.
    fn begin_entry(&self, is_new_leader: bool) -> (BatchBuilder, Vec<PendingReply>) {
        let state = &self.node.state;
        let (level, now) = (state.feature_level(), self.node.clock.now());
        let mut builder = BatchBuilder::new(level);
        let resumption = state.read(|machine| machine.resumption(now, is_new_leader));
        let is_added =
            resumption.is_some_and(|command| builder.push(&codec::encode_command(level, &command)).is_ok());
        // Nobody waits for its answer.
        let reply = is_added.then(|| PendingReply {
            rejected: vec![None],
            reply: oneshot::channel().0,
        });
        (builder, Vec::from_iter(reply))
    }

    fn gather(
        &mut self,
        first: Option<ProposeRequest>,
        tokens: &mut TokenCheck,
    ) -> (BatchBuilder, Vec<PendingReply>) {
        // No entry is in flight, and a leader has applied those of earlier terms.
        tokens.begin_entry(self.node.state.read(Machine::tokens));
        let now = self.node.clock.now();
        let (mut builder, mut replies) = self.begin_entry(false);
        let mut next = first;
        while let Some(request) = next {
            if !request.is_abandoned() {
                let rejected = request
                    .commands
                    .iter()
                    .map(|command| push(&mut builder, command, tokens, now).err());
                replies.push(PendingReply {
                    rejected: rejected.collect(),
                    reply: request.reply,
                });
            }
            if builder.len() >= MAX_COMMANDS || builder.bytes() >= MAX_ENTRY_BYTES {
                break;
            }
            next = self.queues.try_next();
        }
        (builder, replies)
    }

    /// Proposes one entry. The returned future completes when all replies are sent, with the number
    /// of commands in the entry.
    async fn propose(
        &self,
        term: u64,
        builder: BatchBuilder,
        replies: Vec<PendingReply>,
    ) -> Option<impl Future<Output = usize> + use<>> {
        let commands = usize::try_from(builder.len()).unwrap_or(usize::MAX);
        let NodeContext { raft, clock, .. } = &*self.node;
        let payload = Payload(Bytes::from(builder.finish(clock.stamp(), rand::random())));
        let (responder, outcome) = ProgressResponder::complete_only();
        // In a later term, the log may have revocations that the tokens were not checked against.
        let write = raft.write(payload).with_leader(term).responder(responder);
        if write.await.is_err() {
            for reply in replies {
                reply.fail(&ProposeError::Stopping);
            }
            return None;
        }
        Some(async move {
            let failure = match outcome.await {
                Ok(Ok(written)) => {
                    let index = written.log_id.index;
                    let Answers { answers, revision } = written.data;
                    let applied = Applied { index, revision };
                    let mut answers = answers.into_iter();
                    let mut next = || {
                        let answer = answers.next().map(|answer| (answer, applied));
                        answer.ok_or_else(|| ProposeError::unknown("the state machine gave no answer"))
                    };
                    for reply in replies {
                        reply.send(&mut next);
                    }
                    return commands;
                }
                // Rejected before it was appended.
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => ProposeError::NoLeader,
                Ok(Err(error)) => ProposeError::unknown(&error.to_string()),
                Err(_) => ProposeError::unknown("consensus stopped on the leader"),
            };
            for reply in replies {
                reply.fail(&failure);
            }
            commands
        })
    }
}

/// Adds a command to an entry, if it is readable and its token is valid.
fn push(
    builder: &mut BatchBuilder,
    command: &EncodedCommand,
    tokens: &mut TokenCheck,
    now: ClusterTime,
) -> Result<(), ProposeError> {
    if let Some(token) = command.token {
        tokens.check(token, now)?;
    }
    let unreadable = |error: codec::CodecError| Refusal::invalid("command", error.to_string());
    if command.needs_decoding
        && let Command::RevokeToken(revoke) = codec::decode_command(&command.bytes).map_err(unreadable)?
    {
        tokens.revoke(&revoke.name);
    }
    Ok(builder.push(&command.bytes).map_err(unreadable)?)
}

#[cfg(test)]
mod tests {
    use brama_core::{CircuitName, FeatureLevel};

    use super::*;

    #[test]
    fn an_unreadable_command_of_another_node_enters_no_entry() {
        let reset = Command::Reset {
            name: CircuitName::new(None, "payments").unwrap(),
            reason: None,
            caller: Default::default(),
        };
        let command = codec::encode_command(FeatureLevel::NEWEST, &reset);
        let mut unknown_variant = command.clone();
        unknown_variant[1] = 200;
        let longer = [command.as_slice(), &[1]].concat();
        let mut builder = BatchBuilder::new(FeatureLevel::NEWEST);
        let mut forward = |bytes: &[u8]| {
            let command = EncodedCommand {
                bytes: Bytes::copy_from_slice(bytes),
                token: None,
                needs_decoding: true,
            };
            push(
                &mut builder,
                &command,
                &mut TokenCheck::default(),
                ClusterTime::ZERO,
            )
        };
        for unreadable in [&unknown_variant, &longer, &vec![1], &vec![]] {
            let error = forward(unreadable).unwrap_err();
            assert!(matches!(error, ProposeError::Refused(_)), "{error}");
        }
        forward(&command).unwrap();
        let entry = builder.finish(ClusterTime::ZERO, 0);
        assert_eq!(codec::decode_batch(&entry).unwrap().commands.len(), 1);
    }
}
