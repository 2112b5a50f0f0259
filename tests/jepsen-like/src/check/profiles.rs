//! Finds the profile of each circuit at each revision, and checks that each change of a profile has
//! its operation.
//!
//! The event of a change names the operation by its actor, but not the new content. So the profiles
//! at each revision are exactly known, and with them what a circuit inherits.

use std::collections::HashMap;

use brama_proto::v1::{Event, EventType};

use super::{Evidence, show};
use crate::circuits::CircuitIndex;
use crate::controls::Profile;
use crate::findings::Findings;
use crate::history::{Action, Answer, Level, Op, OpResult, OptionSet, ShownCircuit, ShownProfile};
use crate::rules::Options;
use crate::speed::Speed as _;

/// A profile after a change.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Named<'a> {
    name: &'a str,
    revision: u64,
    profile: &'a Profile,
}

/// All profiles of a run, after each change of one.
pub(super) struct Profiles<'a> {
    evidence: &'a Evidence,
    /// By ascending revision.
    versions: Vec<(u64, Vec<Named<'a>>)>,
}

impl<'a> Profiles<'a> {
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let requests = requests(&evidence.ops);
        let mut current: Vec<Named<'a>> = Vec::new();
        let mut versions = vec![(0, Vec::new())];
        for (revision, seen) in &evidence.events {
            if seen.event.r#type() != EventType::ProfileChanged {
                continue;
            }
            let actor = stated_actor(&seen.event);
            // `check` reports events without a request.
            let Some(op) = requests.get(actor) else { continue };
            match &op.action {
                Action::PutProfile { name, profile, .. } => {
                    current.retain(|known| known.name != name);
                    current.push(Named {
                        name,
                        revision: *revision,
                        profile,
                    });
                }
                Action::RemoveProfile { name, .. } => current.retain(|known| known.name != name),
                _ => {}
            }
            versions.push((*revision, current.clone()));
        }
        Self { evidence, versions }
    }

    /// The profiles after this revision was applied.
    fn at(&self, revision: u64) -> &[Named<'a>] {
        let known = self.versions.partition_point(|(at, _)| *at <= revision);
        &self.versions[known - 1].1
    }

    /// Whether something held at a moment between these revisions, including both.
    fn held(&self, first: u64, last: u64, holds: impl Fn(&[Named<'a>]) -> bool) -> bool {
        let from = self.versions.partition_point(|(at, _)| *at <= first) - 1;
        let until = self.versions.partition_point(|(at, _)| *at <= last);
        self.versions[from..until.max(from + 1)]
            .iter()
            .any(|(_, profiles)| holds(profiles))
    }

    /// The profile of a circuit and its bases, in the order of precedence.
    fn of_circuit(&self, profiles: &[Named<'a>], circuit: CircuitIndex) -> Vec<Named<'a>> {
        let name = &self.evidence.circuits.get(circuit).name;
        let matching = profiles
            .iter()
            .filter(|named| named.profile.matches(circuit, name));
        // The highest priority first, then the first name.
        let first = matching.min_by_key(|named| (u32::MAX - named.profile.priority, named.name));
        let base = |named: &Named<'a>| {
            let base = named.profile.base.as_deref()?;
            profiles.iter().find(|other| other.name == base).copied()
        };
        std::iter::successors(first.copied(), base).take(9).collect()
    }

    /// The options that a circuit inherits from profiles, whenever they change. Before that it
    /// inherits none.
    pub(super) fn inherited(&self, circuit: CircuitIndex) -> Vec<(u64, Options)> {
        let mut changes: Vec<(u64, Options)> = Vec::new();
        for (revision, profiles) in &self.versions {
            let layers = self.of_circuit(profiles, circuit);
            let options = layers.iter().fold(Options::default(), |options, base| {
                options.over(&base.profile.options)
            });
            if changes.last().map_or(Options::default(), |(_, last)| *last) != options {
                changes.push((*revision, options));
            }
        }
        changes
    }

    /// Checks where a response says that the options of a circuit come from.
    fn check_shown(&self, op: &Op, circuit: CircuitIndex, shown: &ShownCircuit, findings: &mut Findings) {
        if shown.rules.is_none() {
            // The response has no policy.
            return;
        }
        let layers = self.of_circuit(self.at(shown.at), circuit);
        let expected = layers.first().map(|first| {
            let own = shown
                .profile
                .as_ref()
                .map(|profile| profile.own)
                .unwrap_or_default();
            let mut known = own;
            let mut inherited = Vec::new();
            for layer in &layers {
                let options = layer.profile.options.first_names();
                let decides = options.without(known);
                known = known.and(options);
                if decides != OptionSet::default() {
                    inherited.push((layer.name.to_owned(), decides));
                }
            }
            ShownProfile {
                name: first.name.to_owned(),
                own,
                inherited,
            }
        });
        findings.require(shown.profile == expected, "G2", || {
            format!(
                "{} {} shows that circuit {circuit} has the profile {:?} at revision {}, but the events say {expected:?}",
                op.action.kind(),
                op.id,
                shown.profile,
                shown.at
            )
        });
    }

    /// Checks the response to a change of a profile, or to a read.
    fn check_answer(&self, op: &Op, revisions: &[u64], findings: &mut Findings) {
        let OpResult::Ok(answer) = &op.outcome else { return };
        let is_within = |at: u64| revisions.iter().any(|found| op.floor < *found && *found <= at);
        let fits = match (&op.action, answer) {
            (
                Action::PutProfile { name, profile, .. },
                Answer::ProfilePut {
                    changed,
                    revision,
                    at,
                },
            ) => {
                let is_same = |profiles: &[Named<'_>]| {
                    profiles.iter().any(|known| {
                        known.name == name && known.revision == *revision && known.profile == profile
                    })
                };
                if *changed {
                    revisions.contains(revision) && is_within(*at)
                } else {
                    self.held(op.floor, *at, is_same)
                }
            }
            (Action::RemoveProfile { name, .. }, Answer::ProfileRemoved { existed, at }) => {
                let is_gone = |profiles: &[Named<'_>]| profiles.iter().all(|known| known.name != name);
                if *existed {
                    is_within(*at)
                } else {
                    self.held(op.floor, *at, is_gone)
                }
            }
            (Action::Profiles, Answer::Profiles { at, profiles }) => {
                let mut expected: Vec<_> = self
                    .at(*at)
                    .iter()
                    .map(|known| (known.name.to_owned(), known.revision, known.profile.clone()))
                    .collect();
                expected.sort_by(|a, b| a.0.cmp(&b.0));
                op.floor <= *at && *profiles == expected
            }
            _ => return,
        };
        findings.require(fits, "G2", || {
            format!(
                "operation {} ({:?}) was answered with {answer:?}, but its events are {revisions:?}, and {} was acknowledged before",
                op.id, op.action, op.floor
            )
        });
    }
}

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let requests = requests(&evidence.ops);
    let profiles = Profiles::of(evidence);
    let mut changes: HashMap<&str, Vec<u64>> = HashMap::new();
    for (revision, seen) in &evidence.events {
        let event = &*seen.event;
        if event.r#type() != EventType::ProfileChanged {
            continue;
        }
        let actor = stated_actor(event);
        let requested = requests.get(actor).map(|op| &op.action);
        let name = event.profile.as_deref();
        let (is_known, if_revision) = match requested {
            Some(Action::PutProfile {
                name: requested,
                if_revision,
                ..
            }) => (name == Some(requested), *if_revision),
            Some(Action::RemoveProfile { name: requested, .. }) => (name == Some(requested), None),
            _ => (false, None),
        };
        findings.require(is_known, "G9", || {
            format!(
                "{}: no client requested the change of {name:?} (actor {actor:?})",
                show(event)
            )
        });
        if let Some(expected) = if_revision {
            let mut before = profiles.at(revision - 1).iter();
            let found = before.find(|known| Some(known.name) == name);
            let found = found.map_or(0, |found| found.revision);
            findings.require(found == expected, "G9", || {
                format!(
                    "{}: the profile had revision {found}, but the request names {expected}",
                    show(event)
                )
            });
        }
        changes.entry(actor).or_default().push(*revision);
    }
    let none = Vec::new();
    for op in evidence.ops.iter() {
        let (actor, is_safe) = match &op.action {
            Action::PutProfile {
                actor, if_revision, ..
            } => (actor.as_str(), if_revision.is_some()),
            Action::RemoveProfile { actor, .. } => (actor.as_str(), true),
            Action::Profiles => ("", true),
            _ => {
                check_reads(&profiles, op, &mut findings);
                continue;
            }
        };
        let revisions = changes.get(actor).unwrap_or(&none);
        // Each attempt without an answer can take effect, unless the request names a revision.
        let most = if is_safe {
            1
        } else {
            op.doubtful as usize + usize::from(op.is_ok())
        };
        let most = if matches!(op.outcome, OpResult::Refused(_)) {
            0
        } else {
            most
        };
        findings.require(revisions.len() <= most, "G9", || {
            format!(
                "operation {} ({:?}) changed a profile at {revisions:?}, but at most {most} times is possible",
                op.id, op.action
            )
        });
        profiles.check_answer(op, revisions, &mut findings);
    }
    let changed = profiles.versions.len() - 1;
    if changed > 0 {
        findings.checked(
            "G9",
            format!("{changed} changes of profiles, each with its operation, and seen in all later reads"),
        );
    }
    if evidence.kinds.contains(&"put-profile") && changed == 0 {
        findings.missed("no profile changed");
    }
    findings
}

/// Checks the profiles of all circuits in the response to a read.
fn check_reads(profiles: &Profiles<'_>, op: &Op, findings: &mut Findings) {
    match (&op.action, op.answer()) {
        (Action::Status { circuit, .. }, Some(Answer::Status(shown))) => {
            profiles.check_shown(op, *circuit, shown, findings);
        }
        (
            Action::List {
                level: Level::Linearizable,
            },
            Some(Answer::Listed { circuits, .. }),
        ) => {
            for (circuit, shown) in circuits {
                profiles.check_shown(op, *circuit, shown, findings);
            }
        }
        _ => {}
    }
}

/// The requests for changes of profiles, by actor.
fn requests<'a>(ops: &'a [Op]) -> HashMap<&'a str, &'a Op> {
    let of = |op: &'a Op| match &op.action {
        Action::PutProfile { actor, .. } | Action::RemoveProfile { actor, .. } => Some((actor.as_str(), op)),
        _ => None,
    };
    ops.iter().filter_map(of).collect()
}

/// Whom the client named. With access control, the name of its token comes first.
fn stated_actor(event: &Event) -> &str {
    let actor = event.actor.as_deref().unwrap_or_default();
    let stated = actor.split_once(" (").filter(|_| event.verified);
    stated.map_or(actor, |(_, stated)| stated.trim_end_matches(')'))
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::{Cause, Event, State};

    use super::*;
    use crate::check::samples::{Sample, at, shown};
    use crate::controls::Selection;
    use crate::findings::Verdict;
    use crate::rules::{Lasts, Rules};

    fn profile(expiry_ms: u64, base: Option<&str>) -> Profile {
        Profile {
            base: base.map(str::to_owned),
            options: Options {
                expiry: Some(Lasts::Ms(expiry_ms)),
                ..Options::default()
            },
            bindings: vec![Selection::default()],
            priority: 0,
        }
    }

    fn put(sample: &mut Sample, name: &str, profile: Profile, if_revision: Option<u64>, outcome: OpResult) {
        let action = Action::PutProfile {
            name: name.into(),
            profile,
            if_revision,
            actor: format!("put-{name}"),
        };
        sample.op(action, outcome);
    }

    fn changed(name: &str) -> Event {
        Event {
            name: None,
            r#type: EventType::ProfileChanged.into(),
            cause: Cause::Request.into(),
            actor: Some(format!("put-{name}")),
            profile: Some(name.into()),
            ..at(0)
        }
    }

    fn answered(changed: bool, revision: u64) -> OpResult {
        OpResult::Ok(Answer::ProfilePut {
            changed,
            revision,
            at: 9,
        })
    }

    #[test]
    fn a_change_has_its_event_once_and_its_operation() {
        let mut sample = Sample::new(1);
        put(&mut sample, "a", profile(1, None), None, answered(true, 1));
        assert_eq!(check(&sample.evidence()).count("G2"), 1, "lost");
        sample.event_of(changed("a"));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event_of(changed("a"));
        assert_eq!(check(&sample.evidence()).count("G9"), 1, "twice");
        sample.event_of(changed("b"));
        assert_eq!(check(&sample.evidence()).count("G9"), 2, "no operation");
    }

    #[test]
    fn a_request_with_another_revision_changes_nothing() {
        let found = |if_revision| {
            let mut sample = Sample::new(1);
            put(&mut sample, "a", profile(1, None), None, answered(true, 1));
            sample.event_of(changed("a"));
            let second = Action::PutProfile {
                name: "a".into(),
                profile: profile(2, None),
                if_revision: Some(if_revision),
                actor: "put-again".into(),
            };
            sample.op(second, answered(true, 2));
            sample.event_of(Event {
                actor: Some("put-again".into()),
                ..changed("a")
            });
            check(&sample.evidence()).count("G9")
        };
        assert_eq!((found(1), found(0)), (0, 1));
    }

    /// Two profiles match, and the circuit sets one option itself.
    #[test]
    fn a_status_shows_the_profile_and_where_each_value_comes_from() {
        let found = |name: &str, inherited: &[(&str, &str)]| {
            let mut sample = Sample::new(1);
            sample.register(0);
            let mut first = profile(500, Some("b"));
            first.options.max_attempts = Some(2);
            put(&mut sample, "a", first, None, answered(true, 2));
            sample.event_of(changed("a"));
            let mut base = profile(700, None);
            base.options.probes = Some(2);
            put(&mut sample, "b", base, None, answered(true, 3));
            sample.event_of(changed("b"));
            let inherited = inherited
                .iter()
                .map(|(profile, options)| ((*profile).to_owned(), OptionSet::of(options.split(' '))));
            let read = ShownCircuit {
                at: 3,
                profile: Some(ShownProfile {
                    name: name.into(),
                    own: OptionSet::of(["max_attempts"]),
                    inherited: inherited.collect(),
                }),
                rules: Some(Rules::of(&Options::default(), &Options::default())),
                ..shown(State::Closed.into(), 1)
            };
            let level = Level::Local;
            sample.op(
                Action::Status { circuit: 0, level },
                OpResult::Ok(Answer::Status(read)),
            );
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(found("a", &[("a", "expiry"), ("b", "half_open_max_probes")]), 0);
        assert_eq!(
            found("b", &[("b", "expiry half_open_max_probes")]),
            1,
            "the other profile"
        );
        assert_eq!(found("a", &[("a", "expiry")]), 1, "the base is forgotten");
        assert_eq!(
            found(
                "a",
                &[("a", "expiry max_attempts"), ("b", "half_open_max_probes")]
            ),
            1,
            "the circuit sets this option itself"
        );
    }

    #[test]
    fn circuits_inherit_the_first_profile_with_the_highest_priority() {
        let mut sample = Sample::new(1);
        let mut important = profile(3, None);
        important.priority = 1;
        let none = Profile {
            bindings: Vec::new(),
            ..profile(4, None)
        };
        for (name, profile) in [
            ("b", profile(1, None)),
            ("a", profile(2, None)),
            ("c", important),
            ("d", none),
        ] {
            put(&mut sample, name, profile, None, OpResult::Unknown("lost".into()));
            sample.last_op().doubtful = 1;
            sample.event_of(changed(name));
        }
        let evidence = sample.evidence();
        let inherited = Profiles::of(&evidence).inherited(0);
        let expiries: Vec<_> = inherited
            .iter()
            .map(|(revision, options)| (*revision, options.expiry))
            .collect();
        let ms = |ms| Some(Lasts::Ms(ms));
        assert_eq!(expiries, [(1, ms(1)), (2, ms(2)), (3, ms(3))]);
        assert_eq!(check(&evidence).verdict(), Verdict::Holds);
    }
}
