//! The views of this node, and which of them a client has. [`brama_proto::view`] builds them.

use std::sync::Arc;

use brama_core::CircuitName;
use brama_core::event::Event;
use brama_core::name::cut;
use brama_proto::v1;
use brama_proto::view::{self, Sampling};
use brama_raft::Replica;

/// No tag of a node is longer.
const MAX_TAG_BYTES: usize = 64;

/// What a view depends on besides the replicated state.
#[derive(Clone, Debug, Default)]
pub(super) struct Context {
    /// `None`: a small fleet.
    pub(super) sampling: Option<Sampling>,
    /// Whether the circuit waits for a picked success, and gets more picks for that.
    pub(super) is_share_raised: bool,
    /// The last `reporter_suspect` event below feature level 8. From then on, the replicated state
    /// has the stopped clients.
    pub(super) suspicion: Option<Arc<Event>>,
    /// For streams: the revision of the last change. A client may have seen a change in a `Sync`
    /// that is undone before its stream looks.
    pub(super) changed_at: Option<u64>,
}

/// A view for all clients of a circuit.
#[derive(Debug)]
pub(super) struct View {
    message: v1::CircuitView,
    status: Option<v1::Circuit>,
    /// The revision at which the missing circuit was unregistered.
    unregistered_at: Option<u64>,
    /// Whether the views of single clients can have a suspension.
    pub(super) has_stopped_clients: bool,
}

/// What a client has of a circuit. See `WantedCircuit`.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) name: CircuitName,
    tag: String,
    pub(super) seen: Option<u64>,
    /// The `share` and the `failure_factor` of the client.
    pub(super) picks: Option<(f64, f64)>,
    /// Whether its view has a suspension from the replicated state.
    pub(super) has_suspension: bool,
}

impl Wanted {
    pub(crate) fn new(name: CircuitName, tag: &str, seen: u64) -> Self {
        Self {
            name,
            tag: cut(tag, MAX_TAG_BYTES).to_owned(),
            seen: (seen > 0).then_some(seen),
            picks: None,
            has_suspension: false,
        }
    }

    pub(super) fn has_any_view(&self) -> bool {
        !self.tag.is_empty()
    }

    /// Whether the client had the circuit before somebody unregistered it at this revision.
    pub(crate) fn was_unregistered(&self, at: Option<u64>) -> bool {
        at.zip(self.seen).is_some_and(|(at, seen)| at > seen)
    }

    pub(super) fn has(&self, view: &View) -> bool {
        self.tag == view.message.tag
    }

    /// The message for the client, unless it has the view. `sessions`: those of the client, as far
    /// as this node knows them.
    pub(super) fn take(
        &mut self,
        view: &View,
        replica: &Replica,
        sessions: &[u128],
        with_status: bool,
    ) -> Option<v1::CircuitView> {
        self.picks = view
            .message
            .report
            .and_then(|report| Some((report.share?, report.failure_factor)));
        let suspended = view.suspended(replica, &self.name, sessions);
        self.has_suspension = suspended.is_some();
        if self.tag == suspended.as_ref().unwrap_or(&view.message).tag {
            return None;
        }
        let message = suspended.unwrap_or_else(|| view.message.clone());
        self.tag.clone_from(&message.tag);
        if view.status.is_some() {
            self.seen = Some(message.revision);
        }
        Some(v1::CircuitView {
            status: view.status.as_ref().filter(|_| with_status).cloned(),
            unregistered: self.was_unregistered(view.unregistered_at),
            ..message
        })
    }
}

impl View {
    /// The message for the client with these sessions, if it has a suspension.
    fn suspended(&self, replica: &Replica, name: &CircuitName, sessions: &[u128]) -> Option<v1::CircuitView> {
        if !self.has_stopped_clients {
            return None;
        }
        let now = replica.now();
        let suspension = replica
            .read(|machine| machine.suspension(name, sessions, now))
            .filter(|suspension| suspension.generation == self.message.generation)?;
        let mut message = self.message.clone();
        view::suspend(&mut message, &suspension, !sessions.is_empty(), now);
        message.tag = view::tag(&message, (&self.message.tag, &suspension.sessions));
        Some(message)
    }
}

/// The view by the local state.
pub(super) fn build(replica: &Replica, name: &CircuitName, context: &Context) -> View {
    let now = replica.now();
    let raise = |sampling: Sampling| {
        if context.is_share_raised {
            sampling.raised()
        } else {
            sampling
        }
    };
    let (mut message, cluster, unregistered_at, has_stopped_clients) = replica.read(|machine| {
        let message = view::of_machine(machine, name, now, context.sampling.map(raise));
        let is_missing = message.status.is_none();
        let unregistered_at = machine.unregistered_at(name).filter(|_| is_missing);
        let cluster = machine.cluster_id().map(|id| id.0);
        (
            message,
            cluster,
            unregistered_at,
            machine.has_stopped_clients(name),
        )
    });
    if let Some(event) = &context.suspicion {
        message.suspension = view::suspension(event, &message, now);
    }
    message.tag = view::tag(&message, (cluster, context.changed_at, unregistered_at));
    View {
        status: message.status.take(),
        message,
        unregistered_at,
        has_stopped_clients,
    }
}
