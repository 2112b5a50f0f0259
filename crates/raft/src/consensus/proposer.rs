//! Gets a command into the log through the leader, which may be this node or another one.
//!
//! If an attempt fails, the command may still take effect. So the proposer tries again only if the
//! command was certainly not applied, or if applying it twice does no harm.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use brama_core::command::reply::Reply;
use brama_core::format::codec;
use brama_core::mutants::{self, Mutant};
use brama_core::{Command, FeatureLevel};

use super::batcher::{Batcher, EncodedCommand, ProposeResult};
use super::forward_counters::{COMMAND, ForwardCounters, READ_INDEX};
use super::forwarder::{ForwardError, Forwarder};
use super::leader::LeaderWatch;
use super::read_index::{ReadIndex, ReadIndexQueue};
use crate::context::NodeContext;
use crate::errors::ProposeError;
use crate::status::Applied;
use brama_core::access::TokenId;

pub(crate) struct Proposer {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
    pub(crate) batcher: Batcher,
    pub(crate) read_index: ReadIndexQueue,
    pub(crate) forwarder: Forwarder,
    pub(crate) forwarded: ForwardCounters,
}

impl Proposer {
    /// See [`Replica::propose_all`](crate::Replica::propose_all). `tokens`: one for each command,
    /// or one for all.
    pub(crate) async fn propose_all(
        &self,
        commands: Vec<Command>,
        tokens: &[Option<TokenId>],
        deadline: Instant,
    ) -> Vec<Result<(Reply, Applied), ProposeError>> {
        let mut proposals = match self.check(&commands, deadline).await {
            Ok(proposals) => proposals,
            Err(error) => return commands.iter().map(|_| Err(error.clone())).collect(),
        };
        for (proposal, token) in proposals.iter_mut().zip(tokens.iter().cycle()) {
            proposal.encoded.token = *token;
        }
        loop {
            let pending = || proposals.iter().filter(|proposal| proposal.result.is_none());
            let encoded: Vec<_> = pending().map(|proposal| proposal.encoded.clone()).collect();
            if encoded.is_empty() {
                break;
            }
            if self.node.rejects_requests() {
                fail_pending(&mut proposals, || ProposeError::Stopping);
                break;
            }
            match tokio::time::timeout_at(deadline, self.propose_once(encoded, deadline)).await {
                Ok(outcomes) => {
                    let pending = proposals.iter_mut().filter(|proposal| proposal.result.is_none());
                    pending
                        .zip(outcomes)
                        .for_each(|(proposal, outcome)| proposal.on_outcome(outcome));
                }
                Err(_) => fail_pending(&mut proposals, || {
                    ProposeError::unknown("no response before the deadline")
                }),
            }
            let done = proposals.iter().all(|proposal| proposal.result.is_some());
            if !done && !self.leader.wait_to_retry(&self.node, deadline).await {
                fail_pending(&mut proposals, || ProposeError::NoLeader);
            }
        }
        proposals
            .into_iter()
            .filter_map(|proposal| proposal.result)
            .collect()
    }

    /// Refuses the commands that cannot succeed. Before this node refuses one because of its state,
    /// it applies everything that the leader has committed: the feature level may have been raised,
    /// or circuits removed.
    async fn check(&self, commands: &[Command], deadline: Instant) -> Result<Vec<Proposal>, ProposeError> {
        let mut is_current = false;
        loop {
            let now = self.node.clock.now();
            let (proposals, is_new): (Vec<_>, _) = self.node.state.read(|machine| {
                let level = machine.feature_level();
                let checked = commands
                    .iter()
                    .map(|command| Proposal::new(level, command, machine.precheck_at(command, now).err()));
                (checked.collect(), machine.cluster_id().is_none())
            });
            let mut refused = proposals
                .iter()
                .zip(commands)
                .filter(|(proposal, _)| proposal.result.is_some());
            if is_current || refused.all(|(_, command)| command.check_values().is_err()) {
                return Ok(proposals);
            }
            if self.node.rejects_requests() {
                return Err(ProposeError::Stopping);
            }
            // A new cluster has no feature level until its first entry is applied.
            is_current = !is_new && self.catch_up(deadline).await;
            if !is_current && !self.leader.wait_to_retry(&self.node, deadline).await {
                return Err(ProposeError::NoLeader);
            }
        }
    }

    /// Waits until this node has applied what the leader has committed. Returns false if there is
    /// no leader, or too little time.
    async fn catch_up(&self, deadline: Instant) -> bool {
        let catch_up = async {
            let index = self.read_index().await?;
            let mut applied = self.node.state.applied();
            applied
                .wait_for(|applied| applied.index >= index)
                .await
                .ok()
                .map(drop)
        };
        matches!(tokio::time::timeout_at(deadline, catch_up).await, Ok(Some(())))
    }

    /// Proposes a command that only the leader of `term` may propose, whatever the load.
    pub(crate) async fn propose_as_leader(&self, term: u64, command: Command) -> Result<(), ProposeError> {
        if self.leader.own_term() != Some(term) {
            return Err(ProposeError::NoLeader);
        }
        let level = self.node.state.feature_level();
        let command = codec::encode_command(level, &command);
        let outcomes = self.batcher.submit_urgent(command.into()).await?;
        match outcomes.await {
            Ok(outcomes) => outcomes.into_iter().try_for_each(|outcome| outcome.map(drop)),
            Err(_) => Err(ProposeError::Stopping),
        }
    }

    /// The index that a linearizable read has to wait for. `None` if the leader could not confirm
    /// it.
    pub(crate) async fn read_index(&self) -> ReadIndex {
        if self.leader.is_self() {
            return self.read_index.get().await;
        }
        let mut counting = self.forwarded.begin(READ_INDEX, 1);
        let index = self.forwarder.read_index().await;
        counting.record(&index);
        index.ok()
    }

    /// One attempt through the current leader. Returns one result per command, in the same order.
    async fn propose_once(&self, commands: Vec<EncodedCommand>, deadline: Instant) -> Vec<ProposeResult> {
        let number = commands.len();
        if self.leader.is_self() {
            return match self.batcher.submit(commands, None) {
                Ok(outcomes) => outcomes.await.unwrap_or_else(|_| {
                    let error = ProposeError::unknown("this node is stopping");
                    vec![Err(error); number]
                }),
                Err(error) => vec![Err(error); number],
            };
        }
        let mut counting = self.forwarded.begin(COMMAND, number);
        let outcomes = self.forwarder.commands(commands, deadline).await.into_iter();
        let outcomes = outcomes.map(|outcome| {
            counting.record(&outcome);
            outcome.map_err(|error| match error {
                ForwardError::NotLeader => ProposeError::NoLeader,
                ForwardError::Unknown(cause) => ProposeError::Unknown { cause },
                ForwardError::Rejected(rejection) => rejection.into_propose_error(),
            })
        });
        outcomes.collect()
    }
}

/// A command until its result is final.
struct Proposal {
    encoded: EncodedCommand,
    /// Whether the command may be applied twice without harm.
    repeatable: bool,
    /// The error of an earlier attempt that may still take effect.
    unknown: Option<ProposeError>,
    /// Whether the leader's disk was full at the last attempt.
    no_room: bool,
    result: Option<Result<(Reply, Applied), ProposeError>>,
}

impl Proposal {
    fn new(level: FeatureLevel, command: &Command, refused: Option<brama_core::Refusal>) -> Self {
        let repeatable = match command {
            Command::Report(batch) => batch.session.is_some(),
            // The id of the permit or of the command says that it is the same one.
            Command::Acquire { .. } | Command::Bulk(_) => true,
            _ => mutants::active(Mutant::RetryOfUnknown),
        };
        // A refused command may have fields that the level does not have, and so no encoding.
        let bytes = match refused {
            None => codec::encode_command(level, command).into(),
            Some(_) => Bytes::new(),
        };
        Self {
            encoded: EncodedCommand {
                bytes,
                token: None,
                needs_decoding: matches!(command, Command::RevokeToken(_)),
            },
            repeatable,
            unknown: None,
            no_room: false,
            result: refused.map(|refusal| Err(refusal.into())),
        }
    }

    /// Takes the outcome of one attempt. Without a result afterwards, the command is proposed
    /// again.
    fn on_outcome(&mut self, outcome: ProposeResult) {
        self.no_room = matches!(outcome, Err(ProposeError::NoRoom));
        match outcome {
            Ok((answer, applied)) => {
                let result = answer.map(|reply| (reply, applied));
                self.result = Some(result.map_err(ProposeError::from));
            }
            // Another node may lead soon.
            Err(ProposeError::NoLeader | ProposeError::NoRoom) => {}
            Err(error @ ProposeError::Unknown { .. }) if self.repeatable => self.unknown = Some(error),
            // An earlier attempt may still take effect, whatever error this one has.
            Err(error) => self.result = Some(Err(self.unknown.take().unwrap_or(error))),
        }
    }
}

/// Ends all pending proposals. The result is that of an earlier attempt if it may still take
/// effect, and else `error`.
fn fail_pending(proposals: &mut [Proposal], error: impl Fn() -> ProposeError) {
    let pending = proposals.iter_mut().filter(|proposal| proposal.result.is_none());
    for proposal in pending {
        let no_room = proposal.no_room.then_some(ProposeError::NoRoom);
        let known = proposal.unknown.take().or(no_room);
        proposal.result = Some(Err(known.unwrap_or_else(&error)));
    }
}

#[cfg(test)]
mod tests {
    use brama_core::command::{IfExists, Register};
    use brama_core::policy::Policy;
    use brama_core::{CircuitName, Machine};

    use super::*;

    #[test]
    fn a_command_that_needs_a_higher_level_is_refused_without_being_encoded() {
        let register = Command::Register(Box::new(Register {
            registrant: Default::default(),
            name: CircuitName::new(None, "payments").unwrap(),
            policy: Policy::new().failure_rate_threshold(0.5),
            metadata: Default::default(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: Default::default(),
            is_restricted: false,
        }));
        let machine = Machine::new();
        let refused = machine.precheck(&register).err();
        let proposal = Proposal::new(machine.feature_level(), &register, refused);
        let Some(Err(ProposeError::Refused(refusal))) = proposal.result else {
            panic!("it was not refused")
        };
        let text = refusal.to_string();
        assert!(
            text.starts_with("policy.failure_rate_threshold needs feature level 3"),
            "{text}"
        );
        assert!(text.contains("brama cluster upgrade"), "{text}");
    }

    /// When consensus failed with the command in flight, the error of the next attempt must not say
    /// that nothing was changed.
    #[test]
    fn an_unknown_outcome_stays_unknown_after_later_errors() {
        let mut proposal = Proposal {
            encoded: EncodedCommand::default(),
            repeatable: true,
            unknown: None,
            no_room: false,
            result: None,
        };
        proposal.on_outcome(Err(ProposeError::unknown("consensus stopped on the leader")));
        assert!(proposal.result.is_none(), "it is proposed again");
        proposal.on_outcome(Err(ProposeError::Stopping));
        assert!(matches!(proposal.result, Some(Err(ProposeError::Unknown { .. }))));
    }
}
