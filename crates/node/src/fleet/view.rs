//! Turns a circuit and its policy into what a client must do.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use prost::Message as _;

use brama_core::circuit::StateName;
use brama_core::event::Event;
use brama_core::name::cut;
use brama_core::policy::{ClassRule, EffectivePolicy, Window};
use brama_core::query::CircuitStatus;
use brama_core::{CircuitName, ClusterTime, relevance};
use brama_proto::v1;
use brama_raft::Replica;

use super::sampling::Sampling;

/// The offline breaker has this window in place of a window of calls.
const OFFLINE_WINDOW_MS: u64 = 60_000;
/// No tag of a node is longer.
const MAX_TAG_BYTES: usize = 64;
/// Rates wait at most this long for reporters.
const MAX_RATE_INTERVAL_MS: u32 = 1000;

/// What a view depends on besides the replicated state.
#[derive(Clone, Debug, Default)]
pub(super) struct Context {
    /// `None`: a small fleet.
    pub(super) sampling: Option<Sampling>,
    /// The last `reporter_suspect` event.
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
}

/// What a client has of a circuit. See `WantedCircuit`.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) name: CircuitName,
    tag: String,
    pub(super) seen: Option<u64>,
    /// The `share` and the `failure_factor` of the client.
    pub(super) picks: Option<(f64, f64)>,
}

impl Wanted {
    pub(crate) fn new(name: CircuitName, tag: &str, seen: u64) -> Self {
        Self {
            name,
            tag: cut(tag, MAX_TAG_BYTES).to_owned(),
            seen: (seen > 0).then_some(seen),
            picks: None,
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

    /// The message for the client, unless it has the view.
    pub(super) fn take(&mut self, view: &View, with_status: bool) -> Option<v1::CircuitView> {
        self.picks = view
            .message
            .report
            .and_then(|report| Some((report.share?, report.failure_factor)));
        if self.has(view) {
            return None;
        }
        self.tag.clone_from(&view.message.tag);
        if view.status.is_some() {
            self.seen = Some(view.message.revision);
        }
        Some(v1::CircuitView {
            status: view.status.as_ref().filter(|_| with_status).cloned(),
            unregistered: self.was_unregistered(view.unregistered_at),
            ..view.message.clone()
        })
    }
}

/// The view by the local state.
pub(super) fn build(replica: &Replica, name: &CircuitName, context: &Context) -> View {
    let now = replica.now();
    let mut tag = DefaultHasher::new();
    let mut view = replica.read(|machine| {
        (machine.cluster_id().map(|id| id.0), context.changed_at).hash(&mut tag);
        let mut view = match machine.status(name).zip(machine.available(name, now)) {
            Some((status, availability)) => View {
                message: v1::CircuitView {
                    reason: availability.reason.as_deref().map(str::to_owned),
                    ..of_circuit(&status, context, now)
                },
                status: Some((&status).into()),
                unregistered_at: None,
            },
            None => View {
                message: v1::CircuitView {
                    admit: v1::Admit::Missing.into(),
                    offline: Some(offline_rules(&machine.global_config().1)),
                    ..Default::default()
                },
                status: None,
                unregistered_at: machine.unregistered_at(name),
            },
        };
        view.message.revision = machine.revision();
        view
    });
    view.hash_into(&mut tag);
    view.message.tag = format!("{:016x}", tag.finish());
    view.message.name = Some(name.into());
    view
}

impl View {
    /// Hashes the times at which countdowns end, and no counts.
    fn hash_into(&self, tag: &mut DefaultHasher) {
        let view = &self.message;
        (
            self.unregistered_at,
            view.offline.map(|rules| rules.encode_to_vec()),
        )
            .hash(tag);
        let (Some(status), Some(report)) = (&self.status, &view.report) else {
            return;
        };
        let suspension = view.suspension.as_ref().map(|suspension| suspension.revision);
        (
            view.admit,
            view.generation,
            &view.reason,
            suspension,
            report.encode_to_vec(),
        )
            .hash(tag);
        (status.expires_at, status.ramp_ends_at, status.changed_at).hash(tag);
        status
            .policy
            .as_ref()
            .map(|policy| policy.encode_to_vec())
            .hash(tag);
        // A client that has reported its success is asked again when another run begins.
        status.last_success_at.filter(|_| report.next_success).hash(tag);
    }
}

fn of_circuit(status: &CircuitStatus, context: &Context, now: ClusterTime) -> v1::CircuitView {
    let policy = &status.policy;
    let remaining_ms = |end: Option<ClusterTime>| end.map(|end| now.ms_until(end).max(1));
    let hold_after = |max_attempts| {
        if status.mode.is_none() {
            unless_off(max_attempts)
        } else {
            0
        }
    };
    let class = |rule: &ClassRule| match rule {
        ClassRule::MaxAttempts(max) => v1::ViewClass {
            ignored: false,
            hold_after: hold_after(*max),
        },
        _ => v1::ViewClass {
            ignored: true,
            hold_after: 0,
        },
    };
    let suspicion = context.suspicion.as_ref().filter(|event| {
        event.generation == status.generation
            && status.mode.is_none()
            && event.expires_at.is_none_or(|end| now < end)
    });
    v1::CircuitView {
        admit: i32::from(match status.state {
            StateName::Closed => v1::Admit::All,
            StateName::Open => v1::Admit::None,
            StateName::HalfOpen => v1::Admit::Ask,
        }),
        state: v1::State::from(status.state).into(),
        generation: status.generation,
        retry_after_ms: remaining_ms(status.expires_at),
        mode: status.mode.as_ref().map(|mode| v1::ViewMode {
            mode: v1::Mode::from(mode.mode).into(),
            remaining_ms: remaining_ms(mode.ends_at),
        }),
        ramp: status.ramp_ends_at.map(|end| v1::ViewRamp {
            elapsed_ms: status.changed_at.ms_until(now),
            total_ms: status.changed_at.ms_until(end).max(1),
            min: policy.ramp_min,
        }),
        suspension: suspicion.map(|event| v1::Suspension {
            revision: event.revision,
            sessions: event
                .details
                .iter()
                .flat_map(|details| &details.suspects)
                .map(|id| id.to_be_bytes().to_vec())
                .collect(),
            remaining_ms: remaining_ms(event.expires_at),
            reason: event.reason.as_deref().map(str::to_owned),
        }),
        hold_after: hold_after(policy.max_attempts),
        slow_ms: policy.slow_call_duration_ms,
        classes: policy
            .classes
            .iter()
            .map(|(name, rule)| (name.to_string(), class(rule)))
            .collect(),
        report: Some(reporting(status, context.sampling)),
        offline: Some(offline_rules(policy)),
        ..Default::default()
    }
}

/// It holds in all states, because a client can learn of a transition before its stream does.
fn reporting(status: &CircuitStatus, sampling: Option<Sampling>) -> v1::Reporting {
    let policy = &status.policy;
    let has_count = policy.failure_count_threshold > 0;
    let rates = relevance::has_rate_rules(policy);
    let failures = if sampling.is_some() {
        has_count
    } else {
        relevance::failure_matters(policy)
    };
    let counts = status.state == StateName::Closed && status.underlying_state() != StateName::Open;
    let picks = sampling.filter(|_| relevance::has_run_rules(policy));
    let limit_of = |rule: &ClassRule| {
        if let ClassRule::MaxAttempts(max) = rule {
            unless_off(*max)
        } else {
            0
        }
    };
    let longest_limit = policy
        .classes
        .values()
        .map(limit_of)
        .fold(unless_off(policy.max_attempts), u32::max);
    let (every_ms, every_calls) = match (policy.window, sampling) {
        _ if !rates => (0, 0),
        (Window::Ms(ms), _) => (MAX_RATE_INTERVAL_MS.min((ms / 10) as u32), 0),
        (Window::Calls(calls), None) => (0, (calls / 10).max(1)),
        (Window::Calls(calls), Some(sampling)) => (
            MAX_RATE_INTERVAL_MS,
            (calls / 10).max(sampling.share.recip() as u32),
        ),
    };
    v1::Reporting {
        failures,
        next_success: failures
            && counts
            && sampling.is_none()
            && relevance::success_matters(status.failure_count),
        slow_calls: has_count && policy.slow_as_failure,
        retry_after: policy.honor_retry_after,
        share: picks.map(|picks| picks.share),
        failure_factor: picks.map_or(1.0, |picks| picks.failure_factor(longest_limit)),
        burst_ms: picks.map_or(0, |picks| picks.burst_ms),
        every_ms,
        every_calls,
        rates,
        order: (rates || has_count) && matches!(policy.window, Window::Calls(_)),
    }
}

fn offline_rules(policy: &EffectivePolicy) -> v1::OfflineRules {
    let (window_ms, min_calls) = match policy.window {
        Window::Ms(ms) => (ms, policy.minimum_calls),
        Window::Calls(calls) => (OFFLINE_WINDOW_MS, policy.minimum_calls.min(calls)),
    };
    // So many consecutive failures also reach a number of failures.
    let limits = [unless_off(policy.max_attempts), policy.failure_count_threshold];
    v1::OfflineRules {
        failures: limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or(0),
        rate: policy.failure_rate_threshold,
        min_calls,
        window_ms,
        open_ms: policy.opening_ms(1),
    }
}

/// Views say "off" with 0, because not every language has an unsigned type.
fn unless_off(max_attempts: u32) -> u32 {
    if max_attempts == u32::MAX { 0 } else { max_attempts }
}
