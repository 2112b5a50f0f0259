//! Reads the history: here, and on other nodes if this one does not have all of it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use brama_core::{CircuitName, ClusterTime};
use brama_history::{AuditPage, AuditQuery, Gap, StoredHistory, Timeline, minute_of};

use super::peers::add_response;
use super::question::Question;
use super::{HistoryState, NodeHistory};
use crate::background;

/// How long an answer waits for the files to open, and for the newest events.
const MAX_CATCH_UP: Duration = Duration::from_secs(3);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(5);
/// How long other nodes may take to answer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadProblem {
    #[error("this node has no history, and no other one answers for it: history is off (history.keep)")]
    Off,
    #[error("this node is opening its history: try again")]
    Starting,
    #[error("the history of this node cannot be read now: {0}")]
    Failed(String),
    #[error("the history was not read in time: try again, or ask for a shorter period")]
    TimedOut,
}

/// A part of a request ends after `limit`, and leaves a third of the time to the other parts.
pub(crate) fn part_of(deadline: Instant, limit: Duration) -> Instant {
    let now = Instant::now();
    now + limit.min(deadline.saturating_duration_since(now) * 2 / 3)
}

impl NodeHistory {
    /// What happened to a circuit between two times.
    pub(crate) async fn timeline(
        &self,
        name: &CircuitName,
        from: ClusterTime,
        to: ClusterTime,
        deadline: Instant,
    ) -> Result<Timeline, ReadProblem> {
        let newest = self.catch_up(deadline).await;
        let question = Question::Circuit(name.clone(), minute_of(from), minute_of(to));
        let is_enough = |stored: &StoredHistory| stored.position >= newest;
        let (mut stored, others) = self.ask(&question, is_enough, deadline).await?;
        stored
            .lost
            .extend(others.into_iter().flat_map(|other| other.lost));
        let name = name.clone();
        self.blocking(deadline, move || {
            Timeline::new(&stored, &name, (from, to), newest)
        })
        .await
    }

    /// A page of the audit, and the times in which changes may be missing.
    pub(crate) async fn audit(
        &self,
        query: &AuditQuery,
        deadline: Instant,
    ) -> Result<(AuditPage, Vec<Gap>), ReadProblem> {
        let newest = self.catch_up(deadline).await;
        // In a gap, each node has only the changes that it applied itself.
        let is_enough = |stored: &StoredHistory| stored.audit_gaps(query, newest).is_empty();
        let (mut stored, others) = self
            .ask(&Question::Audit(query.clone()), is_enough, deadline)
            .await?;
        let gaps = stored.audit_gaps(query, newest);
        for other in others {
            stored.audit.merge(query, other.audit);
            stored.lost.extend(other.lost);
        }
        let gaps = stored.with_lost_times(gaps, (query.from, query.to));
        Ok((stored.audit, gaps))
    }

    /// Runs a trial with a low priority. `prepare` runs when it is its turn, so trials that wait
    /// hold no history in memory. The work that it returns must end by the deadline.
    pub(crate) async fn trial<T, E, W>(
        &self,
        deadline: Instant,
        prepare: impl Future<Output = Result<W, E>>,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<ReadProblem>,
        W: FnOnce() -> T + Send + 'static,
    {
        let turn = timeout_at(deadline, self.shared.trials.clone().acquire_owned()).await;
        let turn = turn.map_err(|_| ReadProblem::TimedOut)?;
        let work = prepare.await?;
        let running = background::run(move || {
            let _turn = turn;
            work()
        });
        let done = timeout_at(deadline, running)
            .await
            .map_err(|_| ReadProblem::TimedOut)?;
        Ok(done.map_err(ReadProblem::Failed)?)
    }

    /// Waits until the files are open and have the newest revision, which it returns.
    async fn catch_up(&self, deadline: Instant) -> u64 {
        let shared = &self.shared;
        let newest = shared.replica.read(|machine| machine.revision());
        let end = part_of(deadline, MAX_CATCH_UP);
        let is_audit_behind = || shared.audited.load(Relaxed) < newest;
        let is_behind = || match (self.state(), shared.history.get()) {
            (HistoryState::Starting, _) => true,
            (HistoryState::Recording, Some(history)) => history.position() < newest || is_audit_behind(),
            (HistoryState::NoSpace, _) => is_audit_behind(),
            _ => false,
        };
        while is_behind() && Instant::now() < end {
            if let Some(thread) = shared.recording_thread() {
                thread.unpark();
            }
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        newest
    }

    /// Asks this node, then the others, until an answer is enough. Returns the best answer, and
    /// the other ones.
    async fn ask(
        &self,
        question: &Question,
        is_enough: impl Fn(&StoredHistory) -> bool,
        deadline: Instant,
    ) -> Result<(StoredHistory, Vec<StoredHistory>), ReadProblem> {
        let (mut answers, mut problem) = match self.ask_here(question, deadline).await {
            Ok(stored) if is_enough(&stored) => return Ok((stored, Vec::new())),
            Ok(stored) => (vec![stored], ReadProblem::TimedOut),
            Err(problem) => (Vec::new(), problem),
        };
        let replica = &self.shared.replica;
        let end = part_of(deadline, MEMBER_TIMEOUT);
        let members = replica.status().members.into_iter().map(|member| member.node_id);
        let mut asked: FuturesUnordered<_> = members
            .filter(|member| *member != replica.node_id())
            .map(|member| timeout_at(end, self.ask_member(member, question)))
            .collect();
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(Ok(stored)) if is_enough(&stored) => return Ok((stored, answers)),
                Ok(Ok(stored)) => answers.push(stored),
                Ok(Err(status)) => tracing::debug!(%status, "another node has no history either"),
                Err(_) => problem = ReadProblem::TimedOut,
            }
        }
        answers.sort_by_key(|stored| {
            let revisions = stored
                .spans
                .iter()
                .map(|(.., after, last)| last.saturating_sub(*after));
            revisions.fold(0, u64::saturating_add)
        });
        Ok((answers.pop().ok_or(problem)?, answers))
    }

    async fn ask_here(&self, question: &Question, deadline: Instant) -> Result<StoredHistory, ReadProblem> {
        let Some(history) = self.shared.history.get().cloned() else {
            return Err(match self.state() {
                HistoryState::Off => ReadProblem::Off,
                HistoryState::Failed => ReadProblem::Failed("the log of the node says why".to_owned()),
                _ => ReadProblem::Starting,
            });
        };
        let question = question.clone();
        let read = self.blocking(deadline, move || question.answer(&history)).await?;
        read.map_err(|error| ReadProblem::Failed(error.to_string()))
    }

    async fn ask_member(&self, member: u64, question: &Question) -> Result<StoredHistory, Status> {
        let mut stream = self
            .shared
            .replica
            .circuit_history_of(member, question.to_request())
            .await?;
        let mut stored = StoredHistory::default();
        while let Some(response) = stream.message().await? {
            add_response(&mut stored, question, response);
        }
        Ok(stored)
    }

    /// The work counts as a reader until it ends, also if its request has ended before.
    async fn blocking<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReadProblem> {
        let run = async {
            let permit = self.shared.readers.clone().acquire_owned().await;
            let work = move || {
                let _permit = permit;
                work()
            };
            tokio::task::spawn_blocking(work).await
        };
        let done = timeout_at(deadline, run)
            .await
            .map_err(|_| ReadProblem::TimedOut)?;
        done.map_err(|error| ReadProblem::Failed(error.to_string()))
    }
}
