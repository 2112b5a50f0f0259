//! Builds the view of a circuit for the clients of this node, and remembers which view each has.
//!
//! A view is made in three steps:
//!
//! 1. [`brama_proto::view`] derives a view from the replicated state.
//! 2. [`build`] adds the [`Context`], which only this node knows. The resulting [`View`] serves all
//!    clients of the circuit.
//! 3. [`Known::take`] adapts the view to one client. It computes the *tag* of the result, which is
//!    a hash of its content. If the client already has a view with that tag, the node sends
//!    nothing.

use std::num::NonZeroU64;
use std::sync::Arc;

use tokio::time::Instant;

use brama_core::CircuitName;
use brama_core::event::Event;
use brama_core::machine::CircuitHealth;
use brama_core::status::division::Division;
use brama_core::status::shedding::{Rejection, RunningLimit};
use brama_proto::v1;
use brama_proto::view::{self, Sampling};

use crate::admitted::Admitted;
use crate::{LocalState, call_window, reduced_sampling};

/// What a view depends on besides the replicated state.
#[derive(Debug)]
pub(crate) struct Context {
    /// The probability with which clients sample a call, if they sample at all.
    pub(crate) sampling: Sampling,
    /// Whether the circuit has so many clients that they must sample their calls. The clients of an
    /// adaptive circuit sample even if this is false.
    pub(crate) is_large: bool,
    /// Whether this node has reduced the circuit's sampling.
    pub(crate) is_reduced: bool,
    /// Whether clients must sample with a higher probability for a moment, because the cluster
    /// needs outcomes quickly to decide about an opening.
    pub(crate) is_share_raised: bool,
    /// Whether the circuit's window of calls was strained a moment ago. See [`call_window`].
    pub(crate) is_strained: bool,
    /// The last event that has suspended clients (`reporter_suspect`). Only a cluster below feature
    /// level 8 needs it. From level 8 on, the replicated state lists the suspended clients.
    pub(crate) suspicion: Option<Arc<Event>>,
    /// The revision of the circuit's last change. `None`: the view is not for a stream.
    ///
    /// The revision is hashed into the tag, so that a stream sends a view even if a change was
    /// undone. Suppose that a client learns from the response to a report that the circuit has
    /// opened. The circuit closes again before the stream can send. The new view then equals the
    /// last one of the stream, but the client needs it.
    pub(crate) changed_at: Option<u64>,
}

/// A view for all clients of a circuit.
#[derive(Debug)]
pub(crate) struct View {
    /// The view as clients get it, without the status.
    message: v1::CircuitView,
    /// The full status of the circuit, for the clients that ask for it. `None`: the circuit is not
    /// registered.
    status: Option<v1::Circuit>,
    /// If somebody has unregistered the circuit, the revision of that event.
    unregistered_at: Option<u64>,
    /// Whether any client of the circuit is suspended. Such a client needs a view of its own.
    pub(crate) has_suspended_clients: bool,
    /// The sessions of the clients that are exempt from the current stop.
    exempt: Vec<u128>,
    /// Set if the limit depends on the service of a client.
    division: Option<Arc<Division>>,
    /// For each portion of the division: its limit, and what its rejections say.
    sides: Vec<(RunningLimit, Option<Rejection>)>,
    /// Whether the policy has a rule for a rate, and computes that rate from a window of calls.
    pub(crate) has_call_window: bool,
    /// Whether the circuit's window of calls is strained.
    pub(crate) is_strained: bool,
    pub(crate) is_adaptive: bool,
    /// Whether clients must judge streamed calls by their ends.
    pub(crate) streams_break: bool,
    /// Whether the circuit can have reduced sampling, judging by its policy.
    pub(crate) can_reduce_sampling: bool,
    /// Whether the circuit has reduced sampling.
    is_reduced: bool,
    /// Whether the view asks its clients to send nothing at once but samples.
    only_samples: bool,
    pub(crate) built_at: Instant,
}

/// A circuit whose view a client asks for, and which view the client has already. It comes from the
/// message `WantedCircuit`.
#[derive(Debug)]
pub struct Wanted {
    /// The circuit.
    pub name: CircuitName,
    pub(crate) known: Known,
    /// Whether the request names a tag for the circuit, which shows that the client has a view.
    pub(crate) has_any_view: bool,
}

/// What this node remembers about the view that one client has of one circuit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known {
    /// The tag of the client's view. `None`: the client has no view, or none from a node.
    tag: Option<NonZeroU64>,
    /// The last revision at which the client is known to have had the circuit. `u64::MAX`: the
    /// client never had the circuit.
    seen: u64,
    /// How the client's view tells it to sample. The first number (`share`) is the probability of
    /// sampling a success. Failures are sampled more often, by the second number
    /// (`failure_factor`). `None`: the client does not sample.
    samples: Option<(f32, f32)>,
    /// Whether the client's view has a suspension from the replicated state.
    pub(crate) has_suspension: bool,
    /// Whether the client has nothing to send at once but samples. That is so if its view admits
    /// all calls or none, and asks for no other immediate report. The failure that restores full
    /// sampling is the one exception, which such a client also reports at once.
    pub(crate) only_samples: bool,
    /// Whether the client has the view of a circuit with reduced sampling.
    pub(crate) is_reduced: bool,
}

/// Parses a tag, which [`view::tag`] writes as a hexadecimal number.
fn parse_tag(tag: &str) -> Option<NonZeroU64> {
    NonZeroU64::new(u64::from_str_radix(tag, 16).ok()?)
}

impl Wanted {
    /// A circuit that a request names. `tag` is the tag of the client's view, or empty. `seen` is
    /// the revision of the client's last view in which the circuit was registered, or 0.
    pub fn new(name: CircuitName, tag: &str, seen: u64) -> Self {
        Self {
            name,
            known: Known {
                tag: parse_tag(tag),
                seen: if seen > 0 { seen } else { u64::MAX },
                samples: None,
                has_suspension: false,
                only_samples: false,
                is_reduced: false,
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
    /// If the client never had the circuit, treats it as if it had had the circuit at `revision`,
    /// where its stream begins. So the client is told if the circuit is unregistered later.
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

    /// Whether the client samples none of its calls, because of reduced sampling.
    pub(crate) fn samples_nothing(&self) -> bool {
        self.is_reduced
            && self
                .samples
                .is_some_and(|(share, _)| share <= view::MIN_SHARE as f32)
    }

    pub(crate) fn has(&self, view: &View) -> bool {
        self.has_tag(&view.message.tag)
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tag.is_some() && self.tag == parse_tag(tag)
    }

    /// Returns the view for this client, and remembers that the client has it. `None`: the client
    /// has it already. `sessions` are the sessions of the client, as far as this node knows them.
    /// `with_status` adds the full status of the circuit.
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
        (self.has_suspension, self.is_reduced) = (suspended.is_some(), view.is_reduced);
        self.only_samples = view.only_samples && suspended.is_none();
        let own = suspended
            .or_else(|| view.exempted(sessions))
            .or_else(|| view.of_service(replica, sessions));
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
    /// How many calls this view lets the clients of an adaptive circuit admit.
    pub(crate) fn admitted(&self) -> Admitted {
        Admitted::of_view(&self.message, &self.exempt, self.division.clone())
    }

    /// The view for the client with these sessions, if the limit is divided and its service known.
    fn of_service(&self, replica: &impl LocalState, sessions: &[u128]) -> Option<v1::CircuitView> {
        let division = self.division.as_ref()?;
        let side = replica.read(|machine| {
            let service = sessions.iter().find_map(|id| machine.service_of(*id))?;
            Some(division.side_of(service, sessions))
        })?;
        let (limit, rejection) = self.sides.get(side)?;
        let mut message = self.message.clone();
        message.limit = Some((*limit).into());
        message.rejection = rejection.as_ref().map(view::rejection);
        message.tag = view::tag(&message, &self.message.tag);
        Some(message)
    }

    /// The view for the client with these sessions, if that client is exempt from the stop.
    fn exempted(&self, sessions: &[u128]) -> Option<v1::CircuitView> {
        sessions.iter().find(|session| self.exempt.contains(session))?;
        let mut message = self.message.clone();
        // This `share` is the fraction of the calls that the client may admit, and is not about
        // samples.
        message.limit.as_mut()?.share = 1.0;
        message.tag = view::tag(&message, &self.message.tag);
        Some(message)
    }

    /// The view for the client with these sessions, if that client is suspended. A suspension
    /// counts only if it has the view's generation.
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
        // If the node knows no session of the client, it cannot tell whether this client is meant.
        // The client then looks for its own session in the suspension.
        view::suspend(&mut message, &suspension, !sessions.is_empty(), now);
        message.tag = view::tag(&message, (&self.message.tag, &suspension.sessions));
        Some(message)
    }
}

/// Whether a client with this view has nothing to send at once but samples. The view must ask for
/// no report of each failure, slow call or `retry_after`, nor for rates. It must have no probes,
/// and no ramp.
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
        // The clients of an adaptive circuit sample even in a small fleet.
        if is_adaptive && !context.is_large {
            message = view::of_machine(machine, name, now, Some(sampling));
        }
        let has_call_window = message.report.is_some_and(|report| report.every_calls > 0);
        let is_strained = has_call_window && (context.is_strained || call_window::is_strained(machine, name));
        if has_call_window && !is_strained {
            call_window::relax(&mut message, machine, name);
        }
        let only_samples = context.is_large && has_only_samples(&message);
        let can_reduce_sampling = reduced_sampling::is_possible(&message);
        let is_reduced = context.is_reduced && can_reduce_sampling;
        if let Some(report) = message.report.as_mut().filter(|_| is_reduced) {
            reduced_sampling::reduce_samples(report, context.is_large);
        }
        // Exemptions and divisions change the view's `limit`, so they need one.
        let limited = message.limit.and_then(|_| machine.health(name));
        let division = limited.and_then(CircuitHealth::division);
        let rejection = |side| limited?.rejection_under(Some(side), now);
        let portions = division.into_iter().flat_map(|division| division.portions());
        let built = View {
            division: division.cloned(),
            sides: (portions.enumerate())
                .map(|(side, portion)| (portion.limit, rejection(side)))
                .collect(),
            exempt: limited
                .into_iter()
                .flat_map(CircuitHealth::exempt_clients)
                .collect(),
            only_samples,
            can_reduce_sampling,
            is_reduced,
            unregistered_at: machine.unregistered_at(name).filter(|_| message.status.is_none()),
            message,
            status: None,
            has_suspended_clients: machine.has_suspended_clients(name),
            has_call_window,
            is_strained,
            is_adaptive,
            streams_break: machine.health(name).is_some_and(CircuitHealth::streams_break),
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
