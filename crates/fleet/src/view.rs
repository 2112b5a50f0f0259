//! Builds the view of a circuit for the clients of this node, and remembers which view each has.
//!
//! A *view* tells a client what to do with the calls of one circuit: admit them, reject them or ask
//! for a permit, and when to report them. It is made in three steps:
//!
//! 1. [`brama_proto::view`] derives a view from the replicated state.
//! 2. [`build`] adds the [`Context`], which only this node knows. The resulting [`View`] serves all
//!    clients of the circuit.
//! 3. [`Known::take`] adapts it to one client, and sends nothing if that client has it already. It
//!    compares *tags*, which are hashes of the views' contents.
//!
//! For example, 100 clients watch a circuit, and the cluster suspends one of them. Only that
//! client's view gets a suspension, and with it a new tag. The other 99 get no message.
//!
//! # Terms
//!
//! - A *suspension* tells one sick client to reject its own calls. It names the client's *session*,
//!   the id under which the client reports.
//! - A *stop* of an adaptive circuit admits only a small share of the calls. A few healthy clients
//!   are [exempt](crate::admitted) from that share.
//! - *Samples* are the [random calls](crate::sampling) that clients report at once. A [`calm`]
//!   circuit has had no failure for a while, and needs few or none.
//! - A [strained](call_window) window of calls is close to a threshold, and needs frequent reports.
//! - A *revision* is the number of an event in the event log.

use std::num::NonZeroU64;
use std::sync::Arc;

use tokio::time::Instant;

use brama_core::CircuitName;
use brama_core::event::Event;
use brama_core::machine::CircuitHealth;
use brama_proto::v1;
use brama_proto::view::{self, Sampling};

use crate::admitted::Admitted;
use crate::{LocalState, call_window, calm};

/// What a view depends on besides the replicated state.
#[derive(Debug)]
pub(crate) struct Context {
    /// Which share of the calls clients sample, if they sample at all.
    pub(crate) sampling: Sampling,
    /// Whether the fleet is so large that calls are sampled whatever the policy. An adaptive
    /// circuit always samples them.
    pub(crate) is_large: bool,
    /// Whether the circuit needs no samples. See [`calm`].
    pub(crate) is_calm: bool,
    /// Whether the circuit needs more samples for a moment.
    pub(crate) is_share_raised: bool,
    /// Whether the circuit's window of calls was strained a moment ago. See [`call_window`].
    pub(crate) is_strained: bool,
    /// The last `reporter_suspect` event below feature level 8. From then on, the replicated state
    /// has the suspended clients.
    pub(crate) suspicion: Option<Arc<Event>>,
    /// For streams: the revision of the last change, which enters the tag. A client can learn of a
    /// change from the response to a report. If that change is undone before its stream sends, the
    /// stream must still send a view, although it equals the last one.
    pub(crate) changed_at: Option<u64>,
}

/// A view for all clients of a circuit.
#[derive(Debug)]
pub(crate) struct View {
    message: v1::CircuitView,
    status: Option<v1::Circuit>,
    /// The revision at which the missing circuit was unregistered.
    unregistered_at: Option<u64>,
    /// Whether the views of single clients can have a suspension.
    pub(crate) has_suspended_clients: bool,
    /// The sessions of the clients that are exempt from the share of a stop.
    exempt: Vec<u128>,
    /// Whether the circuit has rates in a window of calls.
    pub(crate) has_call_window: bool,
    /// Whether the circuit's window of calls is strained.
    pub(crate) is_strained: bool,
    pub(crate) is_adaptive: bool,
    /// Whether the policy and the fleet let the circuit be calm.
    pub(crate) can_be_calm: bool,
    /// Whether the circuit is calm.
    is_calm: bool,
    /// See [`Known::only_samples`].
    only_samples: bool,
    pub(crate) built_at: Instant,
}

/// A circuit whose view a client asks for, and what the client has of it. It comes from the message
/// `WantedCircuit`.
#[derive(Debug)]
pub struct Wanted {
    /// The circuit.
    pub name: CircuitName,
    pub(crate) known: Known,
    /// Whether the request has a tag for the circuit.
    pub(crate) has_any_view: bool,
}

/// What a client has of a circuit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known {
    /// The tag of the client's view. `None`: the client has no view, or none from a node.
    tag: Option<NonZeroU64>,
    /// The last revision at which the client is known to have had the circuit. `u64::MAX`: the
    /// client never had the circuit.
    seen: u64,
    /// How the client samples by its view: the `share` of its successes, and the `failure_factor`
    /// by which it samples failures more often. `None`: it does not sample.
    samples: Option<(f32, f32)>,
    /// Whether the client's view has a suspension from the replicated state.
    pub(crate) has_suspension: bool,
    /// Whether the client's view admits all calls or none, and asks for early reports only of
    /// sampled calls, or of the failure that ends the calm.
    pub(crate) only_samples: bool,
    /// Whether the client has the view of a calm circuit.
    pub(crate) is_calm: bool,
}

/// The number that a tag of [`view::tag`] spells.
fn parse_tag(tag: &str) -> Option<NonZeroU64> {
    NonZeroU64::new(u64::from_str_radix(tag, 16).ok()?)
}

impl Wanted {
    /// A circuit that a request names, with the `tag` and `seen` that the request has for it.
    pub fn new(name: CircuitName, tag: &str, seen: u64) -> Self {
        Self {
            name,
            known: Known {
                tag: parse_tag(tag),
                seen: if seen > 0 { seen } else { u64::MAX },
                samples: None,
                has_suspension: false,
                only_samples: false,
                is_calm: false,
            },
            has_any_view: !tag.is_empty(),
        }
    }

    /// Whether the client had the circuit before somebody unregistered it at the revision `at`.
    pub fn was_unregistered(&self, at: Option<u64>) -> bool {
        self.known.was_unregistered(at)
    }
}

impl Known {
    /// Sets `seen` for a stream that begins at `revision`, if its client never had the circuit. The
    /// client then learns of later unregistrations.
    pub(crate) fn or_seen_at(self, revision: u64) -> Self {
        let seen = if self.seen == u64::MAX {
            revision
        } else {
            self.seen
        };
        Self { seen, ..self }
    }

    fn was_unregistered(&self, at: Option<u64>) -> bool {
        at.is_some_and(|at| at > self.seen)
    }

    /// The `share` and the `failure_factor` of the client.
    pub(crate) fn samples(&self) -> Option<(f64, f64)> {
        self.samples.map(|(share, factor)| (share.into(), factor.into()))
    }

    pub(crate) fn has(&self, view: &View) -> bool {
        self.has_tag(&view.message.tag)
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tag.is_some() && self.tag == parse_tag(tag)
    }

    /// The message for the client, unless the client has the view already. `sessions`: the sessions
    /// of the client, as far as this node knows them.
    pub(crate) fn take(
        &mut self,
        name: &CircuitName,
        view: &View,
        replica: &impl LocalState,
        sessions: &[u128],
        with_status: bool,
    ) -> Option<v1::CircuitView> {
        self.samples = view
            .message
            .report
            .and_then(|report| Some((report.share? as f32, report.failure_factor as f32)));
        let suspended = view.suspended(replica, name, sessions);
        (self.has_suspension, self.is_calm) = (suspended.is_some(), view.is_calm);
        self.only_samples = view.only_samples && suspended.is_none();
        let own = suspended.or_else(|| view.exempted(sessions));
        if self.has_tag(&own.as_ref().unwrap_or(&view.message).tag) {
            return None;
        }
        let message = own.unwrap_or_else(|| view.message.clone());
        self.tag = parse_tag(&message.tag);
        if view.status.is_some() {
            self.seen = message.revision;
        }
        Some(v1::CircuitView {
            status: view.status.as_ref().filter(|_| with_status).cloned(),
            unregistered: self.was_unregistered(view.unregistered_at),
            ..message
        })
    }
}

impl View {
    pub(crate) fn admitted(&self) -> Admitted {
        Admitted::of_view(&self.message, &self.exempt)
    }

    /// The message for the client with these sessions, if it is exempt from the share of a stop.
    fn exempted(&self, sessions: &[u128]) -> Option<v1::CircuitView> {
        sessions.iter().find(|session| self.exempt.contains(session))?;
        let mut message = self.message.clone();
        message.limit.as_mut()?.share = 1.0;
        message.tag = view::tag(&message, &self.message.tag);
        Some(message)
    }

    /// The message for the client with these sessions, if it has a suspension.
    fn suspended(
        &self,
        replica: &impl LocalState,
        name: &CircuitName,
        sessions: &[u128],
    ) -> Option<v1::CircuitView> {
        if !self.has_suspended_clients {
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

/// See [`Known::only_samples`].
fn has_only_samples(view: &v1::CircuitView) -> bool {
    let is_sampled = |report: v1::Reporting| {
        report.share.is_some()
            && !(report.failures || report.rates || report.slow_calls || report.retry_after)
    };
    matches!(view.admit(), v1::Admit::All | v1::Admit::None)
        && view.ramp.is_none()
        && view.report.is_some_and(is_sampled)
}

/// Builds the view of a circuit from this node's copy of the replicated state.
pub(crate) fn build(
    replica: &impl LocalState,
    name: &CircuitName,
    context: &Context,
    built_at: Instant,
) -> View {
    let now = replica.now();
    let sampling = if context.is_share_raised {
        context.sampling.raised()
    } else {
        context.sampling
    };
    let (mut built, cluster) = replica.read(|machine| {
        let mut message = view::of_machine(machine, name, now, context.is_large.then_some(sampling));
        let policy = message.status.as_ref().and_then(|status| status.policy.as_ref());
        let is_adaptive = policy.is_some_and(|policy| policy.adaptive);
        if is_adaptive && !context.is_large {
            message = view::of_machine(machine, name, now, Some(sampling));
        }
        let has_call_window = message.report.is_some_and(|report| report.every_calls > 0);
        let is_strained = has_call_window && (context.is_strained || call_window::is_strained(machine, name));
        if has_call_window && !is_strained {
            call_window::relax(&mut message, machine, name);
        }
        let only_samples = context.is_large && has_only_samples(&message);
        let can_be_calm = context.is_large && calm::is_possible(&message);
        let is_calm = context.is_calm && can_be_calm;
        if let Some(report) = message.report.as_mut().filter(|_| is_calm) {
            calm::reduce_samples(report);
        }
        let stopped = message.limit.and_then(|_| machine.health(name));
        let built = View {
            exempt: stopped
                .into_iter()
                .flat_map(CircuitHealth::exempt_clients)
                .collect(),
            only_samples,
            can_be_calm,
            is_calm,
            unregistered_at: machine.unregistered_at(name).filter(|_| message.status.is_none()),
            message,
            status: None,
            has_suspended_clients: machine.has_suspended_clients(name),
            has_call_window,
            is_strained,
            is_adaptive,
            built_at,
        };
        (built, machine.cluster_id().map(|id| id.0))
    });
    let message = &mut built.message;
    if let Some(event) = &context.suspicion {
        message.suspension = view::suspension(event, message, now);
    }
    message.tag = view::tag(message, (cluster, context.changed_at, built.unregistered_at));
    built.status = message.status.take();
    built
}
