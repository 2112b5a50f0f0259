//! Finds the policies that a circuit can have had at an event, and checks that each configuration
//! has its event.
//!
//! An event says that a circuit was configured, but not how. Each answer limits the revisions at
//! which its operation took effect: after the newest revision acknowledged before it began, and up
//! to the revision in the answer. An operation that changed something has an event in that range.
//! This mostly leaves one configuration for each event. Where several remain, the data in later
//! events must follow from one of them. The events of bulk commands name their command, and
//! `profiles` knows what a circuit inherits from profiles.

use std::collections::{BTreeMap, HashMap};

use brama_proto::v1::EventType;

use self::candidates::{Configuration, candidates};
use super::bulk::BulkEvents;
use super::profiles::Profiles;
use super::{Evidence, label, updates_condition};
use crate::circuits::CircuitIndex;
use crate::controls::BulkChange;
use crate::findings::Findings;
use crate::history::{Action, Answer, OpResult};
use crate::rules::{Lasts, OptionName, Options, Rules};

mod candidates;

/// With more possible policies than this, the check gives no result. An opening depends on seven
/// options, and concurrent configurations can leave three values for each: 3^7 = 2187.
const MAX_COMBINATIONS: usize = 4096;

/// A circuit, or the global options (`None`).
type Target = Option<CircuitIndex>;

/// The configurations of each circuit, and of the global options.
pub(super) struct Policies {
    changes: HashMap<Target, Vec<Change>>,
    /// By circuit: the options that it inherits from profiles, whenever they change.
    profiles: Vec<Vec<(u64, Options)>>,
}

/// A registration or configuration that changed something, or may have.
struct Change {
    /// It took effect after this revision.
    after: u64,
    /// It took effect at or before this revision.
    until: u64,
    /// Whether it certainly took effect.
    certain: bool,
    options: Options,
    /// Whether options that it does not set become inherited.
    replaces: bool,
    clear: Vec<OptionName>,
}

impl Policies {
    pub(super) fn of(evidence: &Evidence) -> Self {
        let bulk = BulkEvents::of(evidence);
        let events = configured_events(evidence, &bulk);
        let mut changes: HashMap<Target, Vec<Change>> = HashMap::new();
        for (target, requested) in requested(evidence) {
            let none = Vec::new();
            let revisions = events.get(&target).unwrap_or(&none);
            for (n, possible) in candidates(&requested, revisions).into_iter().enumerate() {
                let (Some(first), Some(last)) = (possible.first(), possible.last()) else {
                    continue;
                };
                if let Action::Configure { set, clear, .. } = &requested[n].op.action {
                    changes.entry(target).or_default().push(Change {
                        after: first - 1,
                        until: *last,
                        certain: requested[n].certain,
                        options: *set,
                        replaces: false,
                        clear: clear.clone(),
                    });
                }
            }
        }
        let labels = new_labels(evidence);
        for op in evidence.ops.iter() {
            if let Action::Register {
                circuit,
                policy,
                label,
                ..
            } = &op.action
            {
                // Without labels, all registrations of a circuit have the same policy.
                let revision = match labels.get(label.as_str()) {
                    Some(revision) => *revision,
                    None if label.is_empty() => 1,
                    None => continue,
                };
                changes.entry(Some(*circuit)).or_default().push(Change {
                    after: revision - 1,
                    until: revision,
                    certain: true,
                    options: *policy,
                    replaces: true,
                    clear: Vec::new(),
                });
            }
        }
        for op in evidence.ops.iter() {
            if let Action::Bulk {
                change: BulkChange::Configure { set, clear },
                reason,
                ..
            } = &op.action
            {
                for (circuit, revision) in bulk.changed(reason) {
                    changes.entry(Some(circuit)).or_default().push(Change {
                        after: revision - 1,
                        until: revision,
                        certain: true,
                        options: **set,
                        replaces: false,
                        clear: clear.clone(),
                    });
                }
            }
        }
        let profiles = Profiles::of(evidence);
        Self {
            changes,
            profiles: evidence
                .circuits
                .iter()
                .map(|(circuit, _)| profiles.inherited(circuit))
                .collect(),
        }
    }

    /// The rules that may apply to a circuit at this revision. Only the options of `part` are
    /// combined; all others have their defaults. `None` if there are too many combinations.
    pub(super) fn at(&self, circuit: CircuitIndex, revision: u64, part: PolicyPart) -> Option<Vec<Rules>> {
        let own = self.possible(Some(circuit), revision, part)?;
        let global = self.possible(None, revision, part)?;
        let profile = self.of_profile(circuit, revision, part);
        let mut all: Vec<Rules> = Vec::new();
        for own in &own {
            for global in &global {
                let rules = Rules::of(own, &profile.over(global));
                if !all.contains(&rules) {
                    all.push(rules);
                }
            }
            if all.len() > MAX_COMBINATIONS {
                return None;
            }
        }
        Some(all)
    }

    /// The options that the circuit has from profiles at this revision.
    fn of_profile(&self, circuit: CircuitIndex, revision: u64, part: PolicyPart) -> Options {
        let changes = self.profiles.get(circuit).map_or(&[][..], Vec::as_slice);
        let before = changes.partition_point(|(at, _)| *at < revision);
        let Some((_, options)) = before.checked_sub(1).map(|last| &changes[last]) else {
            return Options::default();
        };
        let fields = part.fields().iter().map(|field| field(options));
        fields.fold(Options::default(), |all, one| all.over(&one))
    }

    /// All combinations of the values that each option can have.
    fn possible(&self, target: Target, revision: u64, part: PolicyPart) -> Option<Vec<Options>> {
        let none = Vec::new();
        let changes = self.changes.get(&target).unwrap_or(&none);
        let mut all = vec![Options::default()];
        let combine = |all: &mut Vec<Options>, with: Vec<Options>| {
            *all = all
                .iter()
                .flat_map(|options| with.iter().map(|one| one.over(options)))
                .collect();
            all.len() <= MAX_COMBINATIONS
        };
        for field in part.fields() {
            let values = values(changes, revision, *field);
            if !combine(&mut all, values) {
                return None;
            }
        }
        Some(all)
    }
}

/// Extracts one option of a policy.
type Field = fn(&Options) -> Options;

/// The part of a policy to determine. Fewer options have fewer combinations.
#[derive(Clone, Copy, Debug)]
pub(super) enum PolicyPart {
    /// How long openings last.
    Openings,
    /// How many permits are valid at once, and for how long.
    Permits,
    /// How long the ramp lasts after the circuit closed.
    Ramp,
}

/// A [`Field`] for each of these options.
macro_rules! fields {
    ($($option:ident),*) => {
        &[$(|from| Options {
            $option: from.$option,
            ..Options::default()
        }),*]
    };
}

impl PolicyPart {
    fn fields(self) -> &'static [Field] {
        match self {
            Self::Openings => fields![
                expiry,
                progressive,
                initial_ms,
                max_ms,
                factor,
                jitter,
                honor_retry_after
            ],
            Self::Permits => fields![probes, probe_timeout_ms],
            Self::Ramp => fields![ramp_ms],
        }
    }
}

/// Options that are all set, so that clearing them shows which ones `clear` names.
fn full() -> Options {
    Options {
        max_attempts: Some(0),
        expiry: Some(Lasts::Never),
        progressive: Some(false),
        initial_ms: Some(0),
        max_ms: Some(0),
        factor: Some(0),
        probes: Some(0),
        successes: Some(0),
        probe_timeout_ms: Some(0),
        jitter: Some(0),
        honor_retry_after: Some(false),
        ramp_ms: Some(0),
    }
}

/// The values that one option can have at a revision: the last one that was certainly set, and
/// later ones that may have been set.
fn values(changes: &[Change], revision: u64, field: Field) -> Vec<Options> {
    let full = full();
    let nothing = Options::default();
    let touches = |change: &&Change| {
        let cleared = field(&full.configured(&nothing, &change.clear)) == nothing;
        change.replaces || cleared || field(&change.options) != nothing
    };
    let begun: Vec<&Change> = changes
        .iter()
        .filter(|change| change.after + 1 < revision)
        .filter(touches)
        .collect();
    // Changes that ended before the last certain one began no longer matter.
    let last = begun
        .iter()
        .filter(|change| change.certain && change.until < revision)
        .map(|change| change.after)
        .max();
    let mut values: Vec<Options> = Vec::new();
    if last.is_none() {
        values.push(nothing);
    }
    for change in begun {
        let value = field(&change.options);
        if last.is_none_or(|last| change.until > last) && !values.contains(&value) {
            values.push(value);
        }
    }
    values
}

/// Checks that each configuration that changed something has an event, and that each event has a
/// configuration.
pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let mut events = configured_events(evidence, &BulkEvents::of(evidence));
    let mut configured = 0;
    for (target, requested) in requested(evidence) {
        let revisions = events.remove(&target).unwrap_or_default();
        configured += revisions.len();
        // Each event goes to the operation with the earliest deadline. If any assignment exists,
        // this one is valid.
        let mut left: Vec<&Configuration<'_>> = requested.iter().collect();
        for revision in revisions {
            let possible = left
                .iter()
                .enumerate()
                .filter(|(_, requested)| requested.after < revision && revision <= requested.until)
                .min_by_key(|(_, requested)| requested.until)
                .map(|(n, _)| n);
            match possible {
                Some(n) => {
                    left.remove(n);
                }
                None => findings.broken(
                    "G9",
                    format!(
                        "revision {revision}: no operation can have configured {}",
                        show(target)
                    ),
                ),
            }
        }
        for lost in left.into_iter().filter(|requested| requested.certain) {
            findings.broken(
                "G8",
                format!(
                    "operation {} configured {} between revisions {} and {}, but has no event",
                    lost.op.id,
                    show(target),
                    lost.after,
                    lost.until
                ),
            );
        }
    }
    for (target, revisions) in events {
        findings.broken(
            "G9",
            format!(
                "revisions {revisions:?}: no operation configured {}",
                show(target)
            ),
        );
    }
    if configured > 0 {
        findings.checked(
            "G9",
            format!("{configured} configuration events, each with its operation"),
        );
    }
    findings
}

/// The events that each unanswered configuration may have caused, by operation and in order.
/// Operations without any are left out.
pub(super) fn possible(evidence: &Evidence) -> HashMap<usize, Vec<u64>> {
    let events = configured_events(evidence, &BulkEvents::of(evidence));
    let none = Vec::new();
    let mut possible = HashMap::new();
    for (target, requested) in requested(evidence) {
        let revisions = events.get(&target).unwrap_or(&none);
        for (requested, events) in requested.iter().zip(candidates(&requested, revisions)) {
            if !requested.certain && !events.is_empty() {
                possible.insert(requested.op.id, events);
            }
        }
    }
    possible
}

fn show(target: Target) -> String {
    target.map_or("all circuits".into(), |circuit| format!("circuit {circuit}"))
}

/// The revisions of `Configure` events, without those of bulk commands, and of registrations that
/// update a circuit.
fn configured_events(evidence: &Evidence, bulk: &BulkEvents<'_>) -> BTreeMap<Target, Vec<u64>> {
    let labels = new_labels(evidence);
    let mut events: BTreeMap<Target, Vec<u64>> = BTreeMap::new();
    for seen in evidence.events.values() {
        let event = &*seen.event;
        let is_update = label(event).and_then(|label| labels.get(label)) == Some(&event.revision);
        if super::checked_type(event) == EventType::Configured
            && !is_update
            && !updates_condition(event)
            && !moves_only_layers(event)
            && !bulk.caused(event.revision)
        {
            let target = evidence.circuit_of(event);
            // `effects` reports events of unknown circuits.
            if target.is_some() || event.name.is_none() {
                events.entry(target).or_default().push(event.revision);
            }
        }
    }
    events
}

/// Whether a value has only moved between layers, which no answer calls a change.
pub(super) fn moves_only_layers(event: &brama_proto::v1::Event) -> bool {
    event.policy_change.is_none() && (event.layer_change.is_some() || event.audited)
}

/// The revision at which each label first appears.
pub(super) fn new_labels(evidence: &Evidence) -> HashMap<&str, u64> {
    let mut labels = HashMap::new();
    for seen in evidence.events.values() {
        let event = &*seen.event;
        if matches!(
            super::checked_type(event),
            EventType::Registration | EventType::Configured
        ) && let Some(label) = label(event)
        {
            labels.entry(label).or_insert(event.revision);
        }
    }
    labels
}

/// The configurations that changed something, or may have.
fn requested(evidence: &Evidence) -> BTreeMap<Target, Vec<Configuration<'_>>> {
    let mut all: BTreeMap<Target, Vec<Configuration<'_>>> = BTreeMap::new();
    for op in evidence.ops.iter() {
        let Action::Configure { circuit, .. } = &op.action else {
            continue;
        };
        let (until, certain) = match &op.outcome {
            OpResult::Ok(Answer::Configured {
                changed: true, at, ..
            }) => (*at, true),
            OpResult::Unknown(_) => (u64::MAX, false),
            _ => continue,
        };
        all.entry(*circuit).or_default().push(Configuration {
            op,
            after: op.floor,
            until,
            certain,
        });
    }
    all
}
