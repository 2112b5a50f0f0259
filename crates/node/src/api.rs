//! The node's API. [`Api`] holds what all services share; [`grpc`] and [`http`] expose it.

mod cluster_change;
pub(crate) mod grpc;
pub(crate) mod http;
mod probe_traffic;
mod problems;
mod similar_names;
mod warnings;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use brama_core::command::ClusterId;
use brama_core::command::reply::Reply;
use brama_core::{Command, Refusal};
use brama_proto::reason::ErrorReason;
use brama_proto::v1::consistency::Level;
use brama_proto::{convert, v1};
use brama_raft::Replica;
use brama_server::request_stats::RequestStats;
use brama_sync::Fleet;

use self::grpc::EventMessageCache;
pub use self::similar_names::NormalizeName;
use self::similar_names::SimilarNames;
use self::warnings::Warnings;
use crate::access::{self, AccessControl, Origin};
use crate::config::{Config, OriginConfig};
use crate::events::notifier::EventNotifier;
use crate::events::subscriber_limit::SubscriberLimit;
use crate::history::NodeHistory;
use crate::monitor::Monitor;
use crate::security::Security;
use crate::tasks::backups::Schedule;
use crate::tasks::controller::Control;
use crate::tasks::webhooks;
use crate::{backup, errors};

/// How long the response to a change waits until this node has applied the change.
const MAX_CATCH_UP: Duration = Duration::from_millis(200);

/// What all services share. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    replica: Replica,
    backups: backup::Source,
    schedule: Arc<Schedule>,
    cluster_name: Arc<str>,
    /// The cluster's id as text. Set once this node belongs to a cluster; it never changes.
    cluster_id: Arc<OnceLock<String>>,
    /// Set once this node is a member of its cluster, or creates a cluster itself.
    joined: Arc<OnceLock<()>>,
    similar_names: SimilarNames,
    due_calls: Arc<probe_traffic::DueCalls>,
    subscribers: SubscriberLimit,
    notifier: EventNotifier,
    fleet: Arc<Fleet>,
    control: Control,
    history: NodeHistory,
    monitor: Monitor,
    webhooks: Arc<webhooks::Sender>,
    event_messages: EventMessageCache,
    warnings: Warnings,
    /// Also counts the errors inside report streams, which the client port does not see.
    stats: Arc<RequestStats>,
    progress_interval: Duration,
    /// Whether this node can reach a majority.
    quorum: watch::Receiver<bool>,
    /// Ends subscriptions and report streams when the node stops.
    end_streams: CancellationToken,
    security: Security,
    /// `None`: the node has no `[security]`.
    access: Option<Arc<AccessControl>>,
}

impl Api {
    /// `normalize` finds circuits with similar names, `quorum` follows
    /// [`Replica::has_quorum`], and `end_streams` ends all streams.
    #[allow(clippy::too_many_arguments, reason = "each is another part of the node")]
    pub(crate) fn new(
        replica: Replica,
        normalize: NormalizeName,
        notifier: EventNotifier,
        fleet: Arc<Fleet>,
        control: Control,
        history: NodeHistory,
        webhooks: Arc<webhooks::Sender>,
        config: &Config,
        subscribers: SubscriberLimit,
        stats: Arc<RequestStats>,
        quorum: watch::Receiver<bool>,
        end_streams: CancellationToken,
        security: Security,
        access: Option<Arc<AccessControl>>,
        schedule: Arc<Schedule>,
    ) -> Self {
        let joined = match &config.cluster.origin {
            OriginConfig::Members(_) => OnceLock::from(()),
            OriginConfig::Join(_) => OnceLock::new(),
        };
        Self {
            backups: backup::Source::new(replica.clone(), history.clone(), &config.cluster.name),
            due_calls: Arc::default(),
            similar_names: SimilarNames::new(replica.clone(), normalize),
            joined: Arc::new(joined),
            monitor: Monitor::new(replica.clone()),
            replica,
            notifier,
            fleet,
            control,
            history,
            webhooks,
            cluster_name: config.cluster.name.as_str().into(),
            cluster_id: Arc::default(),
            subscribers,
            event_messages: EventMessageCache::new(),
            warnings: Warnings::default(),
            stats,
            progress_interval: config.events.progress_interval,
            quorum,
            end_streams,
            security,
            access,
            schedule,
        }
    }

    /// Regular backups share the limit of those that callers request.
    pub(crate) fn backups(&self) -> backup::Source {
        self.backups.clone()
    }

    /// What the node remembers for operators. The node must [run](Monitor::run) it.
    pub(crate) fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Remembers who sends a command, if it is a report.
    fn record_reporter(&self, origin: &Origin, command: &Command) {
        if let Command::Report(batch) = command {
            self.monitor
                .clients
                .record(origin, None, Some(batch), self.replica.now());
        }
    }

    /// The header of a response that shows the state at `revision`.
    fn header(&self, revision: u64) -> Option<v1::ResponseHeader> {
        Some(v1::ResponseHeader {
            cluster_time: Some(convert::timestamp(self.replica.now())),
            stale: (!self.replica.is_current()).then_some(true),
            known_at: self.monitor.last_known_at().map(convert::timestamp),
            ..self.report_header(revision)
        })
    }

    /// The header of a response to a report. It has no cluster time: clients do not need it there,
    /// and reports are the most frequent calls.
    fn report_header(&self, revision: u64) -> v1::ResponseHeader {
        v1::ResponseHeader {
            cluster_id: self.cluster_id_text(),
            node_id: self.replica.node_id(),
            revision,
            cluster_time: None,
            stale: None,
            known_at: None,
        }
    }

    /// The cluster's id for response headers; empty while this node belongs to no cluster. Every
    /// response has it, so it is formatted once.
    fn cluster_id_text(&self) -> String {
        if let Some(text) = self.cluster_id.get() {
            return text.clone();
        }
        let Some(id) = self.replica.cluster_id() else {
            return String::new();
        };
        self.cluster_id.get_or_init(|| id.to_string()).clone()
    }

    /// Rejects a call while this node waits to join a cluster: joining may take forever, and
    /// another node can answer. A node that creates a cluster with others lets its callers wait
    /// instead.
    fn check_joined(&self) -> Result<(), Status> {
        if self.joined.get().is_some() {
            return Ok(());
        }
        let me = self.replica.node_id();
        let members = self.replica.status().members;
        if members.iter().any(|member| member.node_id == me) {
            self.joined.get_or_init(|| ());
            return Ok(());
        }
        Err(errors::not_a_member())
    }

    /// Proposes a command and waits until it is applied. Returns its reply and the revision after
    /// it.
    async fn apply(
        &self,
        command: Result<Command, Refusal>,
        deadline: Instant,
    ) -> Result<(Reply, u64), Status> {
        let mut command = command.map_err(errors::refusal)?;
        access::authorize(&mut command)?;
        self.check_joined()?;
        self.record_reporter(&Origin::current(), &command);
        let is_change = !matches!(command, Command::Report(_) | Command::Acquire { .. });
        let (reply, applied) = self
            .replica
            .with_token(access::token())
            .propose(command, deadline)
            .await
            .map_err(|error| errors::propose(self.with_condition(error)))?;
        if is_change {
            // The client's next read on this node must show the change. Reports are too frequent to
            // wait.
            self.replica.catch_up(applied, MAX_CATCH_UP).await;
        }
        Ok((reply, applied.revision))
    }

    /// Gives the status in a refusal the condition of its circuit.
    fn with_condition(&self, mut error: brama_raft::ProposeError) -> brama_raft::ProposeError {
        if let brama_raft::ProposeError::Refused(Refusal::AlreadyRegistered { circuit }) = &mut error {
            circuit.condition = convert::condition_named(self.described(circuit).condition);
        }
        error
    }

    /// As [`Api::ensure_consistency`], for a read that is linearizable by default.
    async fn prepare_read(&self, asked: Option<v1::Consistency>, deadline: Instant) -> Result<(), Status> {
        let default = Level::Linearizable(true);
        self.ensure_consistency(asked, default, deadline).await
    }

    /// Waits until the local state has the consistency that the caller requests.
    async fn ensure_consistency(
        &self,
        consistency: Option<v1::Consistency>,
        default: Level,
        deadline: Instant,
    ) -> Result<(), Status> {
        self.check_joined()?;
        let level = consistency.and_then(|consistency| consistency.level);
        self.wait_for_level(level.unwrap_or(default), deadline).await?;
        self.check_rights_again()
    }

    /// Fails if the state that this node has meanwhile applied ends the rights of the caller.
    fn check_rights_again(&self) -> Result<(), Status> {
        let Some(control) = &self.access else {
            return Ok(());
        };
        control.refresh();
        match access::current() {
            Some(caller) if caller.has_lost_rights() => Err(errors::rights_ended()),
            _ => Ok(()),
        }
    }

    async fn wait_for_level(&self, level: Level, deadline: Instant) -> Result<(), Status> {
        match level {
            Level::Linearizable(true) => self.replica.linearize(deadline).await.map_err(errors::read),
            Level::Local(true) => self.replica.recovered(deadline).await.map_err(errors::read),
            Level::AtLeast(revision) => {
                self.replica.recovered(deadline).await.map_err(errors::read)?;
                self.replica
                    .wait_for_revision(revision, deadline)
                    .await
                    .map_err(errors::read)
            }
            Level::Linearizable(false) => Err(errors::invalid(
                "consistency.linearizable",
                "must be true, or left out",
            )),
            Level::Local(false) => Err(errors::invalid("consistency.local", "must be true, or left out")),
        }
    }

    /// The cluster's id, for cursors.
    fn cluster_id(&self) -> Result<ClusterId, Status> {
        self.replica.cluster_id().ok_or_else(|| {
            errors::plain(
                tonic::Code::Unavailable,
                ErrorReason::NoLeader,
                "this node has not joined a cluster yet",
            )
        })
    }
}

/// The error for a reply that belongs to another kind of command, which would be a bug.
fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("unexpected reply {reply:?}"))
}
