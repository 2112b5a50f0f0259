//! A reference model of the circuit breaker, written to be obviously correct: it counts one outcome
//! after the other, stores everything in vectors, and searches all of it for each answer.

mod cleanup;
mod conditions;
mod control;
mod controlled;
mod counting;
mod fleet;
mod meanings;
mod options;
mod probes;
mod rules;
mod shedding;
mod worst_clients;

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::bulk::BulkStatus;
use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::query::{CircuitStatus, Totals};
use brama_core::command::reply::{Admission, ItemReply};
use brama_core::command::{CircuitId, Due, IfExists, PermitId};
use brama_core::event::{Cause, Event, EventDetails, EventKind};
use brama_core::layers::profile::ProfileStatus;
use brama_core::layers::{LayerChange, LayerKind};
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy, GlobalOptions, Policy, Window};
use brama_core::report::{Outcome, ReportDetails, Sample};
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Metadata, Name, Summary};

pub(crate) use self::control::kind_without_mode;
use self::control::{SetMode, through_mode};
use self::counting::boxed;
use self::fleet::Fleet;
use self::options::each_option;
use self::rules::{CountedItem, RunFailure};

const TEN_MINUTES: u64 = 600_000;

#[derive(Default)]
pub(crate) struct ReferenceModel {
    /// Otherwise the cluster has feature level 6.
    has_level_7: bool,
    pub(crate) has_level_8: bool,
    has_level_9: bool,
    has_level_10: bool,
    has_level_11: bool,
    has_level_13: bool,
    pub(crate) has_level_14: bool,
    has_level_15: bool,
    /// Whether the machine only estimates the calls of a client: see [`worst_clients`].
    pub(crate) is_beyond_bounds: bool,
    /// The rules that have decided something which no event shows.
    pub(crate) reached: Vec<&'static str>,
    pub(crate) now: ClusterTime,
    /// The time of the last log entry, which the status shows.
    pub(crate) shown_at: ClusterTime,
    /// Of the log entry.
    pub(crate) random: u64,
    pub(crate) circuits: Vec<Circuit>,
    pub(crate) global: Policy,
    pub(crate) global_options: GlobalOptions,
    pub(crate) defaults: Policy,
    pub(crate) sessions: Vec<Session>,
    pub(crate) events: Vec<Event>,
    /// The revision of the global policy.
    pub(crate) global_revision: u64,
    pub(crate) profiles: Vec<ProfileStatus>,
    pub(crate) bulk_results: Vec<BulkStatus>,
    pub(crate) candidates: EvictionCandidates,
    next_id: u64,
    highest_removed_generation: u64,
}

pub(crate) struct Session {
    pub(crate) id: u128,
    pub(crate) newest: u64,
    pub(crate) reply: (u64, Vec<ItemReply>),
    pub(crate) used_at: ClusterTime,
}

#[derive(Clone)]
pub(crate) struct Circuit {
    pub(crate) id: u64,
    /// What the status shows. Other fields replace the policy, the failure count and what depends
    /// on the time.
    pub(crate) status: CircuitStatus,
    pub(crate) own: Policy,
    /// The registered policy. From level 8 on, `Configure` only hides its values.
    code: Policy,
    opening_reason: Option<Arc<str>>,
    /// The command that opened the circuit specified no expiry.
    opened_by_policy: bool,
    opened_by_hand: bool,
    /// The random part of the open period.
    fraction: u64,
    active_at: ClusterTime,
    pub(crate) permits: Vec<(PermitId, ClusterTime)>,
    /// All probes of this half-open state that are not reported, also those without a place.
    running: BTreeMap<PermitId, ClusterTime>,
    /// All permits that deciding clients have returned, each with the generation at that time.
    returned: Vec<(PermitId, u64)>,
    /// Consecutive failures before those in `run`: a circuit that is closed manually keeps them.
    kept_failures: u32,
    run: Vec<RunFailure>,
    /// The items since the window began, and its options.
    items: Vec<CountedItem>,
    window: Option<(Window, bool)>,
    suspects: Vec<u128>,
    suspected_until: Option<ClusterTime>,
    /// The end of the ramp, and the openings in a row before it.
    ramp: Option<(ClusterTime, u32)>,
    pub(crate) mode: Option<SetMode>,
    pub(crate) policy_revision: u64,
    /// Whether a window of calls has an item for each call.
    counts_each_call: bool,
    /// When the rates are checked without a report.
    check_at: Option<ClusterTime>,
    opened_by_retry_after: bool,
    /// All modes that commands have set before the current one. `None`: normal.
    earlier_modes: Vec<Option<SetMode>>,
    /// Each option that `Configure` has set.
    configured: Option<Vec<Policy>>,
    /// With `min_reporters`, from the first failure or slow call on.
    knows_clients: bool,
    pub(crate) fleet: Fleet,
}

#[derive(Clone, Default)]
pub(crate) struct Call<'a> {
    pub(crate) generation: Option<u64>,
    pub(crate) permit: Option<PermitId>,
    pub(crate) outcomes: &'a [Outcome],
    /// The calls that count for consecutive failures. `None`: all.
    pub(crate) sampled: Option<Vec<Outcome>>,
    pub(crate) slow: u64,
    pub(crate) rejected: u64,
    /// The class of each failure.
    pub(crate) classes: Vec<Option<Name>>,
    pub(crate) retry_after_ms: Option<u64>,
    pub(crate) sample: Option<Sample>,
    /// The session, or 0.
    pub(crate) reporter: u128,
    pub(crate) decides: bool,
    pub(crate) reason: Option<Arc<str>>,
    pub(crate) metadata: Metadata,
    /// The item as it was sent, for its events.
    pub(crate) summary: Summary,
    pub(crate) details: Option<Box<ReportDetails>>,
}

impl ReferenceModel {
    pub(crate) fn new(defaults: Policy, level: FeatureLevel) -> Self {
        Self {
            has_level_7: level >= FeatureLevel::SEVENTH,
            has_level_8: level >= FeatureLevel::EIGHTH,
            has_level_9: level >= FeatureLevel::NINTH,
            has_level_10: level >= FeatureLevel::TENTH,
            has_level_11: level >= FeatureLevel::ELEVENTH,
            has_level_13: level >= FeatureLevel::THIRTEENTH,
            has_level_14: level >= FeatureLevel::FOURTEENTH,
            has_level_15: level >= FeatureLevel::FIFTEENTH,
            defaults,
            ..Self::default()
        }
    }

    pub(crate) fn find(&self, name: &CircuitName) -> Option<usize> {
        self.circuits
            .iter()
            .position(|circuit| circuit.status.name == *name)
    }

    pub(crate) fn status(&self, name: &CircuitName) -> Option<CircuitStatus> {
        let (at, now) = (self.find(name)?, self.shown_at);
        let circuit = &self.circuits[at];
        let policy = self.policy_at(at);
        let shed = circuit.fleet.shed.as_ref().filter(|_| policy.adaptive);
        let status = CircuitStatus {
            shedding: circuit.fleet.shedding().filter(|_| policy.adaptive),
            limit: shed.and_then(|(shed, _)| shed.limit),
            failure_count: circuit.longest_run(),
            probes_in_flight: circuit.permits.len() as u32,
            ramp_ends_at: circuit.ramp.map(|(end, _)| end).filter(|end| *end > now),
            window: circuit.shown_figures(&policy, now),
            reporters: circuit.shown_reporters(&policy, now),
            policy,
            ..circuit.status.clone()
        };
        Some(circuit.seen(status))
    }

    /// Resolves each option: from the circuit, its profile and the bases of that, the global
    /// policy, the bootstrap defaults, or built in.
    fn resolve(&self, own: &Policy, profiles: &[&ProfileStatus]) -> EffectivePolicy {
        let mut levels = vec![own];
        levels.extend(profiles.iter().map(|profile| &profile.profile.policy));
        levels.extend([&self.global, &self.defaults]);
        macro_rules! first {
            ($option:ident) => {
                levels.iter().find_map(|level| level.$option.clone())
            };
        }
        let expiry = first!(expiry).unwrap_or(Expiry::Ms(60_000));
        let (mut initial, mut max) = match expiry {
            Expiry::Ms(ms) => (Some(ms), Some((10 * ms).min(30 * 24 * 3_600_000))),
            Expiry::Never => (None, None),
        };
        // Values that are not set adapt to those that are. The circuit's own value never adapts.
        match (first!(initial_expiry_ms), first!(max_expiry_ms)) {
            (Some(set), None) => (initial, max) = (Some(set), max.map(|max| max.max(set))),
            (None, Some(set)) => (initial, max) = (initial.map(|initial| initial.min(set)), Some(set)),
            (Some(first), Some(last)) if first > last => {
                // The first level that sets one of them wins.
                let sets_one =
                    |level: &&&Policy| (level.initial_expiry_ms, level.max_expiry_ms) != (None, None);
                let initial_wins = levels.iter().find(sets_one).unwrap().initial_expiry_ms.is_some();
                let both = Some(if initial_wins { first } else { last });
                (initial, max) = (both, both);
            }
            (Some(first), Some(last)) => (initial, max) = (Some(first), Some(last)),
            (None, None) => {}
        }
        EffectivePolicy {
            max_attempts: first!(max_attempts).unwrap_or(5),
            expiry,
            expiry_strategy: first!(expiry_strategy).unwrap_or(ExpiryStrategy::Fixed),
            initial_expiry_ms: initial,
            max_expiry_ms: max,
            backoff_factor: first!(backoff_factor).unwrap_or(2.0),
            half_open_max_probes: first!(half_open_max_probes).unwrap_or(1),
            half_open_successes: first!(half_open_successes).unwrap_or(1),
            probe_timeout_ms: first!(probe_timeout_ms).unwrap_or(30_000),
            own: own.options(),
            window: first!(window).unwrap_or(Window::Ms(10_000)),
            minimum_calls: first!(minimum_calls).unwrap_or(20),
            failure_rate_threshold: first!(failure_rate_threshold).unwrap_or(0.0),
            failure_count_threshold: first!(failure_count_threshold).unwrap_or(0),
            slow_call_duration_ms: first!(slow_call_duration_ms).unwrap_or(0),
            slow_call_rate_threshold: first!(slow_call_rate_threshold).unwrap_or(1.0),
            slow_as_failure: first!(slow_as_failure).unwrap_or(false),
            min_reporters: first!(min_reporters).unwrap_or(1),
            classes: first!(classes).into_iter().flatten().collect(),
            half_open_failures: first!(half_open_failures).unwrap_or(1),
            half_open_timeout_ms: first!(half_open_timeout_ms).unwrap_or(0),
            half_open_timeout_to: first!(half_open_timeout_to).unwrap_or(StateName::Open),
            ramp_duration_ms: first!(ramp_duration_ms).unwrap_or(0),
            ramp_min: first!(ramp_min).unwrap_or(0.1),
            expiry_jitter: first!(expiry_jitter).unwrap_or(0.0),
            honor_retry_after: first!(honor_retry_after).unwrap_or(false),
            // Only from level 9 on. The rules of level 8 have no exact answers.
            adaptive: first!(adaptive).unwrap_or(false),
            window_per_client: first!(window_per_client).unwrap_or(false),
            background_services: first!(background_services).unwrap_or_default(),
            profile: profiles.first().map(|profile| profile.name.clone()),
            inherited: self.origins(own, profiles),
            revision: 0,
        }
    }

    /// Whether a circuit with these profiles can get these options. `before`: its current ones.
    /// Only changed options can be invalid.
    pub(crate) fn fits(&self, profiles: &[&ProfileStatus], before: &Policy, own: &Policy) -> bool {
        let mut levels = vec![own];
        levels.extend(profiles.iter().map(|profile| &profile.profile.policy));
        levels.extend([&self.global, &self.defaults]);
        let initial = levels.iter().find_map(|level| level.initial_expiry_ms);
        let max = levels.iter().find_map(|level| level.max_expiry_ms);
        let unchanged =
            before.initial_expiry_ms == own.initial_expiry_ms && before.max_expiry_ms == own.max_expiry_ms;
        unchanged || initial.is_none() || max.is_none() || initial <= max
    }

    pub(crate) fn add(&mut self, name: CircuitName, own: Policy, metadata: Metadata) {
        self.next_id += 1;
        let status = CircuitStatus {
            name,
            state: StateName::Closed,
            generation: self.highest_removed_generation + 1,
            failure_count: 0,
            // Replaced in each status.
            policy: EffectivePolicy::default(),
            opened_at: None,
            expires_at: None,
            openings_in_a_row: 0,
            last_success_at: None,
            last_failure_at: None,
            last_reason: None,
            totals: Totals::default(),
            registered_at: self.now,
            changed_at: self.now,
            metadata: metadata.into(),
            revision: 0,
            probes_in_flight: 0,
            probe_successes: 0,
            probe_failures: 0,
            half_open_until: None,
            ramp_ends_at: None,
            window: None,
            reporters: 0,
            last_classes: Vec::new(),
            last_finding: None,
            slow_calls: 0,
            mode: None,
            slow_failures: 0,
            wrong_requests: 0,
            unanswered: None,
            failing_services: Default::default(),
            client_errors: Default::default(),
            incident: None,
            shedding: None,
            condition: None,
            limit: None,
        };
        self.circuits.push(Circuit {
            id: self.next_id - 1,
            status,
            code: own.clone(),
            own,
            opening_reason: None,
            opened_by_policy: false,
            opened_by_hand: false,
            fraction: 0,
            active_at: self.now,
            permits: Vec::new(),
            running: BTreeMap::new(),
            returned: Vec::new(),
            kept_failures: 0,
            run: Vec::new(),
            items: Vec::new(),
            window: None,
            suspects: Vec::new(),
            suspected_until: None,
            ramp: None,
            mode: None,
            policy_revision: 0,
            counts_each_call: self.has_level_7,
            check_at: None,
            opened_by_retry_after: false,
            earlier_modes: Vec::new(),
            configured: None,
            knows_clients: false,
            fleet: Fleet::new(self.has_level_9),
        });
        let last = self.circuits.len() - 1;
        self.record(last, EventKind::Registration, Cause::Request, |event| {
            event.previous_state = None;
        });
    }

    /// Registers a circuit that exists. False: refused.
    pub(crate) fn register_again(
        &mut self,
        at: usize,
        updated: impl Fn(&Policy) -> Policy,
        metadata: &Metadata,
        if_exists: IfExists,
    ) -> bool {
        let own = &updated(&self.circuits[at].own);
        let profiles = self.profiles_for(&self.circuits[at].status.name, metadata);
        if if_exists == IfExists::Refuse
            || if_exists == IfExists::Update && !self.fits(&profiles, &self.circuits[at].own, own)
        {
            return false;
        }
        let before = &self.circuits[at];
        let code = updated(&before.code);
        let details = EventDetails {
            by_registration: self.has_level_7,
            audited: self.has_level_9
                && if_exists == IfExists::Update
                && (code != before.code || *own != before.own),
            layer_change: self.hidden(LayerKind::Code, [&before.code, &code], [&before.own, own]),
            ..self.changed([&self.circuits[at].own, own], Default::default())
        };
        let circuit = &mut self.circuits[at];
        circuit.active_at = self.now;
        if if_exists == IfExists::Update {
            circuit.code = code;
        }
        let differs = circuit.own != *own || *circuit.status.metadata != *metadata;
        if if_exists == IfExists::Update && (differs || details.audited) {
            let sets_options = circuit.own != *own;
            circuit.own = own.clone();
            circuit.status.metadata = metadata.clone().into();
            if sets_options && let Some(mut configured) = circuit.configured.take() {
                configured.retain(|option| each_option(own).contains(option));
                circuit.configured = Some(configured).filter(|left| !left.is_empty());
            }
            self.record(at, EventKind::Configured, Cause::Request, |event| {
                event.details = boxed(details)
            });
            if sets_options {
                self.circuits[at].policy_revision = self.events.len() as u64;
            }
            if differs {
                self.update_expiry(at);
            }
        }
        true
    }

    pub(crate) fn configure(
        &mut self,
        at: usize,
        set: &Policy,
        own: Policy,
        reason: Option<Arc<str>>,
        layer_change: Option<Box<LayerChange>>,
    ) -> bool {
        let details = EventDetails {
            layer_change,
            ..self.changed([&self.circuits[at].own, &own], Default::default())
        };
        let circuit = &mut self.circuits[at];
        let changed = circuit.own != own;
        if self.has_level_7 && (changed || !set.is_empty()) {
            let configured = circuit.configured.get_or_insert_default();
            configured.extend(each_option(set));
            configured.retain(|option| each_option(&own).contains(option));
        }
        circuit.own = own;
        if changed || details.layer_change.is_some() {
            self.record(at, EventKind::Configured, Cause::Request, |event| {
                event.reason = reason;
                event.details = boxed(details);
            });
        }
        if changed {
            self.set_active(at);
            self.circuits[at].policy_revision = self.events.len() as u64;
            self.update_expiry(at);
        }
        changed
    }

    pub(crate) fn remove(&mut self, at: usize, kind: EventKind, cause: Cause, reason: Option<Arc<str>>) {
        self.tell_removal(at);
        self.record(at, kind, cause, |event| {
            event.new_state = None;
            event.reason = reason;
        });
        let removed = self.circuits.remove(at);
        self.highest_removed_generation = self.highest_removed_generation.max(removed.status.generation);
    }

    pub(crate) fn acquire(&mut self, at: usize, permit: PermitId, session: Option<u128>) -> Admission {
        let now = self.now;
        if self.has_level_11 {
            self.set_active(at);
        }
        if let Some(mode) = &self.circuits[at].mode {
            return mode.admission(&self.circuits[at], now);
        }
        let policy = self.policy_at(at);
        let circuit = &mut self.circuits[at];
        let mut granted = None;
        let mut wait = None;
        match circuit.status.state {
            StateName::Closed => {}
            StateName::Open => wait = circuit.status.expires_at.map(|until| now.ms_until(until).max(1)),
            StateName::HalfOpen => {
                granted = circuit.permits.iter().find(|(id, _)| *id == permit).copied();
                let barred = session.and_then(|client| circuit.barred_until(client, now));
                let barred = barred.filter(|_| granted.is_none());
                let has_place = circuit.permits.len() < policy.half_open_max_probes as usize;
                if let Some(until) = barred {
                    wait = until.map(|until| now.ms_until(until));
                    let is_excused = session.is_some_and(|id| circuit.fleet.excused.contains_key(&id));
                    self.reached.push(if is_excused {
                        "a client waits after its doubtful probe"
                    } else {
                        "other clients have a head start"
                    });
                } else if circuit.returned.contains(&(permit, circuit.status.generation)) {
                    self.reached.push("a returned permit is not granted");
                } else if granted.is_none() && has_place {
                    let until = now.plus_ms(policy.probe_timeout_ms);
                    circuit.permits.push((permit, until));
                    circuit.running.insert(permit, until);
                    granted = Some((permit, until));
                    self.record(at, EventKind::ProbeGranted, Cause::Request, |event| {
                        event.permit = Some(permit);
                        event.expires_at = Some(until);
                    });
                }
                if granted.is_none() && barred.is_none() && !has_place {
                    let first = self.circuits[at].permits.iter().map(|(_, until)| *until).min();
                    wait = first.map(|until| now.ms_until(until).max(1));
                }
            }
        }
        let circuit = &self.circuits[at];
        Admission {
            admitted: granted.is_some() || circuit.status.state == StateName::Closed,
            state: circuit.status.state,
            generation: circuit.status.generation,
            permit: granted,
            retry_after_ms: wait,
            reason: circuit.opening_reason.clone(),
            opened_at: circuit.status.opened_at,
        }
    }

    /// All due deadlines of circuits and permits, sorted by time, circuit and permit.
    pub(crate) fn due(&self) -> Vec<Due> {
        let mut all = Vec::new();
        for circuit in &self.circuits {
            let (id, generation) = (CircuitId(circuit.id), circuit.status.generation);
            let checks = circuit.check_at.into_iter().chain(circuit.fleet.deadline());
            let checks = checks.chain(circuit.fleet.shed.as_ref().map(|(_, end)| *end));
            if let Some(until) = circuit.status.expires_at.or(checks.min()) {
                let due = Due::Expiry {
                    circuit: id,
                    generation,
                };
                all.push((until, id, None, due));
            }
            if let Some(until) = circuit.status.half_open_until {
                let due = Due::HalfOpen {
                    circuit: id,
                    generation,
                };
                all.push((until, id, None, due));
            }
            for (permit, until) in &circuit.permits {
                let due = Due::Probe {
                    circuit: id,
                    generation,
                    permit: *permit,
                };
                all.push((*until, id, Some(*permit), due));
            }
            if let Some(until) = circuit.mode.as_ref().and_then(|mode| mode.ends_at) {
                // After the permits.
                all.push((until, id, Some(PermitId(u128::MAX)), Due::ModeEnd { circuit: id }));
            }
            if let Some((until, _)) = circuit.ramp.filter(|_| self.has_level_11) {
                all.push((until, id, Some(PermitId(u128::MAX)), Due::RampEnd { circuit: id }));
            }
        }
        all.retain(|(until, ..)| *until <= self.now);
        all.sort_by_key(|(until, id, permit, _)| (*until, *id, *permit));
        all.into_iter().map(|(.., due)| due).collect()
    }

    pub(crate) fn fire(&mut self, due: &Due) {
        // Timers that are not due are stale.
        let has_deadline = !matches!(due, Due::Sessions | Due::Cleanup | Due::Openings | Due::Bulk);
        if has_deadline && !self.due().contains(due) {
            return;
        }
        let now = self.now;
        match due {
            Due::Expiry { circuit, .. } => {
                let at = self.circuits.iter().position(|c| c.id == circuit.0).unwrap();
                if self.circuits[at].status.state == StateName::Closed {
                    let ended = self.end_lease(at);
                    self.end_wait(at);
                    self.record_end_of_shedding(at, ended);
                    self.record_pause(at, &None);
                    return self.tell_conditions();
                }
                self.circuits[at].fleet.enter(StateName::HalfOpen);
                let timeout = self.policy_at(at).half_open_timeout_ms;
                let status = &mut self.circuits[at].status;
                status.half_open_until = (timeout > 0).then(|| now.plus_ms(timeout));
                status.state = StateName::HalfOpen;
                status.generation += 1;
                status.changed_at = now;
                status.expires_at = None;
                self.record(at, EventKind::CircuitHalfOpened, Cause::Expiry, |event| {
                    event.previous_state = Some(StateName::Open);
                });
            }
            Due::Probe { circuit, permit, .. } => {
                let at = self.circuits.iter().position(|c| c.id == circuit.0).unwrap();
                self.circuits[at].permits.retain(|(id, _)| id != permit);
                self.record(at, EventKind::ProbeExpired, Cause::Expiry, |event| {
                    event.permit = Some(*permit);
                });
            }
            Due::HalfOpen { circuit, .. } => {
                let at = self.circuits.iter().position(|c| c.id == circuit.0).unwrap();
                self.end_half_open(at);
            }
            Due::ModeEnd { circuit } => {
                let at = self.circuits.iter().position(|c| c.id == circuit.0).unwrap();
                let earlier = &mut self.circuits[at].earlier_modes;
                earlier.retain(|mode| {
                    mode.as_ref()
                        .and_then(|mode| mode.ends_at)
                        .is_none_or(|end| end > now)
                });
                let mode = earlier.pop().flatten();
                let reason = mode.as_ref().and_then(|mode| mode.reason.clone());
                self.change_mode(at, mode, Cause::Expiry, reason);
            }
            // Bulk commands for a few circuits have a single step.
            Due::Sessions | Due::Openings | Due::Bulk => {}
            Due::Cleanup => self.clean_up(),
            Due::RampEnd { circuit } => {
                self.circuits.iter_mut().find(|c| c.id == circuit.0).unwrap().ramp = None;
            }
        }
        self.tell_conditions();
    }

    /// The session, unless it has ended.
    pub(crate) fn session(&mut self, id: u128) -> Option<&mut Session> {
        let now = self.now;
        self.sessions
            .retain(|session| session.used_at.plus_ms(TEN_MINUTES) > now);
        self.sessions.iter_mut().find(|session| session.id == id)
    }

    /// Records an event with the current status of a circuit. `change` changes the event.
    fn record(&mut self, at: usize, kind: EventKind, cause: Cause, change: impl FnOnce(&mut Event)) {
        let failure_count = self.circuits[at].longest_run();
        let status = &mut self.circuits[at].status;
        status.revision = self.events.len() as u64 + 1;
        let mut event = Event {
            revision: status.revision,
            time: self.now,
            name: Some(status.name.clone()),
            kind,
            previous_state: Some(status.state),
            new_state: Some(status.state),
            failure_count,
            cause,
            metadata: status.metadata.clone(),
            generation: status.generation,
            openings_in_a_row: status.openings_in_a_row,
            ..Event::default()
        };
        change(&mut event);
        self.events.push(match &self.circuits[at].mode {
            Some(mode) => through_mode(event, mode),
            None => event,
        });
    }

    /// Records a change of the global policy or options.
    pub(crate) fn record_configured(&mut self, before: &(Policy, GlobalOptions)) {
        let details = self.changed([&before.0, &self.global], [before.1, self.global_options]);
        self.events.push(Event {
            details: boxed(details),
            revision: self.events.len() as u64 + 1,
            time: self.now,
            kind: EventKind::Configured,
            cause: Cause::Request,
            ..Event::default()
        });
    }
}
