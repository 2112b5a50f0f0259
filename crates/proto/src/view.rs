//! Turns a circuit and its policy into what a client must do. See `docs/internals/protocol.md`.
//!
//! Nodes send these views. The Rust client makes them for its fake cluster, and from the statuses
//! in responses.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message as _;

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::event::Event;
use brama_core::machine::Suspension;
use brama_core::policy::{ClassRule, EffectivePolicy, Origin, Window, class_entry, relevance};
use brama_core::status::shedding::Rejection;
use brama_core::{CircuitName, ClusterTime, Machine};

use crate::v1;

/// The offline breaker has this window in place of a window of calls.
const OFFLINE_WINDOW_MS: u64 = 60_000;
/// Rates wait at most this long for reporters.
const MAX_RATE_INTERVAL_MS: u32 = 1000;
/// The share does not fall further, so that it recovers soon.
pub const MIN_SHARE: f64 = 1e-6;
/// Clients get another share when it is off by this factor.
const TOLERANCE: f64 = 1.3;
/// The failures of one client are a burst if the node gets at most this many calls for each.
const BURST_CALLS: f64 = 4.0;
/// Or if each takes at most this long: no report of another client comes between them.
const MIN_BURST_MS: u32 = 3;
/// A circuit that has waited this long for a sampled success gets more samples, in milliseconds.
pub const RAISE_SHARE_AFTER_MS: u64 = 100;
/// The factor of those samples.
const RAISED_SHARE: f64 = 16.0;
/// The shortest interval of reports that a suspension asks for, in milliseconds.
const MIN_SUSPENDED_REPORT_MS: u32 = 500;
/// The length of a ramp that stands for a constant share, in milliseconds.
const ENDLESS_RAMP_MS: u64 = 30 * 24 * 3600 * 1000;

/// The classes that are client errors whatever their code is. A 400 can also be a revoked key.
#[rustfmt::skip]
const WRONG_REQUESTS: [&str; 17] = [
    "404", "405", "406", "409", "410", "411", "412", "413", "414", "415", "416", "422",
    "ALREADY_EXISTS", "FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE",
];

/// What the clients of a circuit sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampling {
    /// The probability with which a success is sampled.
    pub share: f64,
    /// See `Reporting.burst_ms`.
    pub burst_ms: u32,
}

impl Sampling {
    /// Each call is sampled.
    pub const ALL: Self = Self {
        share: 1.0,
        burst_ms: MIN_BURST_MS,
    };

    /// How much more often failures are sampled than successes, if `limit` of them open the
    /// circuit.
    ///
    /// With a share `s`, a factor `f` and a failure rate `p`, a call begins such a run by chance
    /// with a probability of at most `s f p (f p)^(limit - 1)`. This factor makes that `p^limit`,
    /// as if all calls counted.
    pub fn failure_factor(self, limit: u32) -> f64 {
        self.share.powf(-1.0 / f64::from(limit))
    }

    /// The sampling while a circuit waits for the outcomes of other clients. Those can have few of
    /// the samples: the failing client was the busiest, or many circuits share the node.
    #[must_use]
    pub fn raised(self) -> Self {
        Self {
            share: (self.share * RAISED_SHARE).min(1.0),
            ..self
        }
    }

    /// The sampling of an adaptive circuit that admits this share of the calls. It has as many
    /// samples as with all calls. Failures are sampled like successes, and bursts add none.
    #[must_use]
    pub fn adaptive(self, admitted: f64) -> Self {
        Self {
            share: (self.share / admitted).min(1.0),
            burst_ms: 0,
        }
    }

    /// Adapts to the calls and the wanted samples a second. Returns whether it has changed.
    pub fn update(&mut self, calls: f64, samples: f64) -> bool {
        let next = if calls <= samples {
            Self::ALL
        } else {
            Self {
                share: (samples / calls).max(MIN_SHARE),
                burst_ms: MIN_BURST_MS.max((BURST_CALLS * 1000.0 / calls) as u32),
            }
        };
        let factor = (next.share / self.share).max(self.share / next.share);
        // The rate is estimated from the samples, so it is noisy if they are few.
        let changes =
            factor > TOLERANCE.max(1.0 + 1.5 / samples.sqrt()) || (next == Self::ALL && *self != next);
        if changes {
            *self = next;
        }
        changes
    }
}

/// Sampled calls a second that a node wants of a circuit with this many clients.
pub fn wanted_samples(clients: usize) -> f64 {
    (16.0 + clients as f64 / 24.0).min(32.0)
}

/// `ReportDetails::calls_per_pick` of a client that samples this share.
pub fn calls_per_pick(share: f64) -> u32 {
    (1000.0 / share.clamp(MIN_SHARE, 1.0)) as u32
}

/// The view of a circuit, registered or not, without `tag` and `suspension`. A registered one has
/// its `status`. `sampling`: `None` for a small fleet.
pub fn of_machine(
    machine: &Machine,
    name: &CircuitName,
    now: ClusterTime,
    sampling: Option<Sampling>,
) -> v1::CircuitView {
    let mut view = match machine.status(name).zip(machine.available(name, now)) {
        Some((status, availability)) => v1::CircuitView {
            reason: availability.reason.as_deref().map(str::to_owned),
            status: Some((&status).into()),
            rejection: (status.obeyed_shedding())
                .and_then(|_| machine.health(name)?.rejection(now))
                .as_ref()
                .map(rejection),
            ..of_status(&status, now, sampling)
        },
        None => missing(&machine.global_config().1),
    };
    // A rate needs exactly one outcome of each call, so there a stream counts only at its end.
    if let Some((report, health)) = view.report.as_mut().zip(machine.health(name)) {
        report.first_items =
            machine.feature_level().has_streams() && !report.rates && !health.streams_break();
    }
    v1::CircuitView {
        name: Some(name.into()),
        revision: machine.revision(),
        ..view
    }
}

/// What a view says about the calls that its shedding rejects.
pub fn rejection(rejection: &Rejection) -> Box<v1::ViewRejection> {
    Box::new(v1::ViewRejection {
        down: rejection.is_down,
        cause: rejection.cause.name().to_owned(),
        retry_after_ms: rejection.retry_after_ms,
        spacing_ms: rejection.backlog.map_or(0, |backlog| backlog.spacing_ms),
        max_backlog_ms: rejection.backlog.map_or(0, |backlog| backlog.longest_ms),
        reason: rejection.reason.as_deref().map(str::to_owned),
    })
}

/// The view of a registered circuit, without `name`, `tag`, `revision`, `reason`, `suspension`,
/// `rejection`, `report.first_items` and `status`. `sampling`: `None` for a small fleet.
pub fn of_status(status: &CircuitStatus, now: ClusterTime, sampling: Option<Sampling>) -> v1::CircuitView {
    let (policy, shedding) = (&status.policy, status.obeyed_shedding());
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
            implied: false,
        },
        _ => v1::ViewClass {
            ignored: true,
            hold_after: 0,
            implied: false,
        },
    };
    v1::CircuitView {
        admit: i32::from(match status.state {
            StateName::Closed => v1::Admit::All,
            StateName::Open => v1::Admit::None,
            StateName::HalfOpen => v1::Admit::Ask,
        }),
        state: v1::State::from(status.state).into(),
        generation: status.generation,
        retry_after_ms: remaining_ms(now, status.expires_at),
        mode: status.mode.as_ref().map(|mode| v1::ViewMode {
            mode: v1::Mode::from(mode.mode).into(),
            remaining_ms: remaining_ms(now, mode.ends_at),
        }),
        ramp: match shedding {
            Some(shedding) => Some(v1::ViewRamp {
                elapsed_ms: 0,
                total_ms: ENDLESS_RAMP_MS,
                min: shedding.share(),
            }),
            None => status.ramp_ends_at.map(|end| v1::ViewRamp {
                elapsed_ms: status.changed_at.ms_until(now),
                total_ms: status.changed_at.ms_until(end).max(1),
                min: policy.ramp_min,
            }),
        },
        shedding: shedding.as_ref().map(Into::into),
        limit: shedding.and(status.limit).map(Into::into),
        hold_after: hold_after(policy.max_attempts),
        slow_ms: policy.slow_call_duration_ms,
        classes: policy
            .classes
            .iter()
            .map(|(name, rule)| (name.to_string(), class(rule)))
            .chain(spared_classes(policy).map(|name| {
                (
                    name.to_owned(),
                    v1::ViewClass {
                        implied: true,
                        ..Default::default()
                    },
                )
            }))
            .collect(),
        report: Some(reporting(status, sampling)),
        offline: Some(offline_rules(policy)),
        ..Default::default()
    }
}

/// The classes that begin no hold and open no offline breaker: the client errors of an adaptive
/// circuit, unless a user's rule counts them.
pub fn spared_classes(policy: &EffectivePolicy) -> impl Iterator<Item = &'static str> {
    let spares = policy.adaptive
        && policy.failure_count_threshold == 0
        && policy.origin("max_attempts") == Some(Origin::BuiltIn);
    (WRONG_REQUESTS.into_iter())
        .filter(move |class| spares && class_entry(&policy.classes, class, true).is_none())
}

/// The view of a circuit that is not registered, without `name`, `tag` and `revision`.
pub fn missing(defaults: &EffectivePolicy) -> v1::CircuitView {
    v1::CircuitView {
        admit: v1::Admit::Missing.into(),
        offline: Some(offline_rules(defaults)),
        ..Default::default()
    }
}

/// Adds a suspension to a view of the same generation. `is_own`: the view is for the suspended
/// client. That client then reports each probe before the next one is due.
pub fn suspend(view: &mut v1::CircuitView, suspension: &Suspension, is_own: bool, now: ClusterTime) {
    view.suspension = Some(v1::Suspension {
        revision: suspension.revision,
        sessions: suspension
            .sessions
            .iter()
            .map(|id| id.to_be_bytes().to_vec())
            .collect(),
        remaining_ms: remaining_ms(now, suspension.ends_at),
        reason: suspension.reason.as_deref().map(str::to_owned),
        message: suspension.failing_service.as_ref().map(|service| {
            format!(
                "the calls of the whole service {:?} fail, while another service succeeds",
                &**service
            )
        }),
    });
    if let Some(report) = view.report.as_mut().filter(|_| is_own) {
        let half_pause = u32::try_from(suspension.pause_ms / 2).unwrap_or(u32::MAX);
        let every_ms = half_pause.max(MIN_SUSPENDED_REPORT_MS);
        if report.every_ms == 0 || every_ms < report.every_ms {
            report.every_ms = every_ms;
        }
    }
}

/// The suspension that a `reporter_suspect` event adds to `view` below feature level 8. `None`: it
/// has ended, with its time, with its generation, or by a mode.
pub fn suspension(event: &Event, view: &v1::CircuitView, now: ClusterTime) -> Option<v1::Suspension> {
    let is_running = view.admit() != v1::Admit::Missing
        && event.generation == view.generation
        && view.mode.is_none()
        && event.expires_at.is_none_or(|end| now < end);
    is_running.then(|| v1::Suspension {
        revision: event.revision,
        sessions: event
            .details
            .iter()
            .flat_map(|details| &details.suspects)
            .map(|id| id.to_be_bytes().to_vec())
            .collect(),
        remaining_ms: remaining_ms(now, event.expires_at),
        reason: event.reason.as_deref().map(str::to_owned),
        message: None,
    })
}

/// The tag of a view that has its `status`. `context`: what else makes two views differ, such as
/// the id of the cluster.
///
/// It covers the times at which countdowns end, and neither the countdowns nor any counts.
pub fn tag(view: &v1::CircuitView, context: impl Hash) -> String {
    let v1::CircuitView {
        // Tags are compared for one circuit, and the revision also changes with other circuits.
        name: _,
        tag: _,
        revision: _,
        // These depend on the request.
        unregistered: _,
        error: _,
        // The status has the end of this countdown.
        retry_after_ms: _,
        admit,
        state,
        generation,
        reason,
        mode,
        ramp,
        suspension,
        hold_after,
        slow_ms,
        classes,
        report,
        offline,
        status,
        shedding,
        limit,
        rejection,
    } = view;
    let mut tag = DefaultHasher::new();
    (context, admit, state, generation, reason, hold_after, slow_ms).hash(&mut tag);
    (
        mode.map(|mode| mode.mode),
        ramp.map(|ramp| (ramp.total_ms, ramp.min.to_bits())),
        suspension.as_ref().map(|suspension| suspension.revision),
        classes.iter().collect::<BTreeMap<_, _>>(),
        report.map(|report| report.encode_to_vec()),
        offline.map(|rules| rules.encode_to_vec()),
        shedding.as_ref().map(|shedding| shedding.encode_to_vec()),
        limit.map(|limit| limit.encode_to_vec()),
        // Its time and its reason change too often, and arrive with the next limit. But clients do
        // not count a Retry-After down, so each second of it makes a new view.
        rejection.as_ref().map(|rejection| {
            let is_throttled = shedding.as_ref().is_some_and(|shedding| shedding.throttled);
            (
                rejection.down,
                &rejection.cause,
                is_throttled.then_some(rejection.retry_after_ms / 1000),
            )
        }),
    )
        .hash(&mut tag);
    if let Some(status) = status {
        // A client that has reported its success is asked again when another run begins.
        let asks_for_success = report.is_some_and(|report| report.next_success);
        (
            status.expires_at,
            status.ramp_ends_at,
            status.changed_at,
            status.policy.as_ref().map(|policy| policy.encode_to_vec()),
            status.last_success_at.filter(|_| asks_for_success),
        )
            .hash(&mut tag);
    }
    format!("{:016x}", tag.finish())
}

/// It applies in all states, because a client can learn of a transition before its stream does.
fn reporting(status: &CircuitStatus, sampling: Option<Sampling>) -> v1::Reporting {
    let policy = &status.policy;
    let admitted = status.obeyed_shedding().map_or(1.0, |shedding| shedding.share());
    let sampling = sampling.map(|all| {
        if policy.adaptive {
            all.adaptive(admitted)
        } else {
            all
        }
    });
    let has_count = policy.failure_count_threshold > 0;
    let rates = relevance::has_rate_rules(policy);
    let failures = if sampling.is_some() {
        has_count
    } else {
        relevance::failure_matters(policy)
    };
    let counts = status.state == StateName::Closed && status.underlying_state() != StateName::Open;
    let samples = sampling.filter(|_| policy.adaptive || relevance::has_run_rules(policy));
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
        share: samples.map(|samples| samples.share),
        failure_factor: (samples.filter(|_| !policy.adaptive))
            .map_or(1.0, |samples| samples.failure_factor(longest_limit)),
        burst_ms: samples.map_or(0, |samples| samples.burst_ms),
        every_ms,
        every_calls,
        rates,
        load: policy.adaptive,
        first_items: false,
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
        open_ms: policy.own_pause_ms(),
    }
}

/// Views say "off" with 0, because not every language has an unsigned type.
fn unless_off(max_attempts: u32) -> u32 {
    if max_attempts == u32::MAX { 0 } else { max_attempts }
}

fn remaining_ms(now: ClusterTime, end: Option<ClusterTime>) -> Option<u64> {
    end.map(|end| now.ms_until(end).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use brama_core::command::Register;
    use brama_core::policy::Policy;
    use brama_core::report::meaning::Meaning;
    use brama_core::{Batch, Command, FeatureLevel};

    #[test]
    fn an_adaptive_view_spares_the_wrong_requests_that_no_rule_counts() {
        let adaptive = || Policy::new().adaptive(true);
        for (policy, expected) in [
            (adaptive(), &["404", "409", "NOT_FOUND"][..]),
            (
                adaptive().class("404", ClassRule::MaxAttempts(3)),
                &["409", "NOT_FOUND"],
            ),
            (adaptive().class("4xx", ClassRule::Ignored), &["NOT_FOUND"]),
            (adaptive().max_attempts(5), &[]),
            (adaptive().failure_count_threshold(9), &[]),
            (Policy::new(), &[]),
        ] {
            let (mut machine, name) = (Machine::new(), CircuitName::new(None, "a").unwrap());
            let register = Register {
                policy,
                ..Register::new(name.clone())
            };
            let (level, time) = (FeatureLevel::NEWEST, ClusterTime::from_micros(1));
            for command in [
                Command::RaiseFeatureLevel { level },
                Command::Register(register.into()),
            ] {
                machine.apply(
                    1,
                    &Batch {
                        time,
                        commands: vec![command],
                        random: 0,
                    },
                );
            }
            let classes = of_machine(&machine, &name, time, None).classes;
            let mut spared = vec!["400", "401", "404", "409", "429", "NOT_FOUND"];
            spared.retain(|name| classes.get(*name).is_some_and(|class| class.implied));
            assert_eq!(spared, expected);
        }
        assert_eq!(WRONG_REQUESTS.map(Meaning::of_class), [Meaning::WrongRequest; 17]);
    }

    #[test]
    fn sampled_calls_have_no_more_runs_by_chance_than_all_calls() {
        use rand::{RngExt, SeedableRng};
        let mut random = rand::rngs::SmallRng::seed_from_u64(1);
        let mut runs_of_three = |share: f64| {
            let factor = Sampling {
                share,
                ..Sampling::ALL
            }
            .failure_factor(3);
            let (mut run, mut runs) = (0, 0);
            for _ in 0..300_000 {
                let fails = random.random_bool(0.1);
                if random.random_bool(if fails { share * factor } else { share }) {
                    run = if fails { run + 1 } else { 0 };
                    runs += u32::from(run == 3);
                }
            }
            runs
        };
        let (all, sampled) = (runs_of_three(1.0), runs_of_three(0.02));
        assert!((all / 4..all).contains(&sampled), "{sampled} of {all}");
    }

    #[test]
    fn the_share_ignores_noise_and_returns_to_all_calls() {
        let mut sampling = Sampling::ALL;
        assert!(!sampling.update(110.0, 100.0));
        assert!(sampling.update(1000.0, 100.0));
        assert!(!sampling.update(1200.0, 100.0));
        assert_eq!(
            sampling,
            Sampling {
                share: 0.1,
                burst_ms: 4
            }
        );
        assert!(sampling.update(110.0, 100.0));
        assert!(sampling.update(99.0, 100.0));
        assert_eq!(sampling, Sampling::ALL);
    }
}
