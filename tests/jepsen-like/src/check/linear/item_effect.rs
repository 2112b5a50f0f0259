//! What events say about the effect of each reported item: when it was applied, and which rule
//! opened the circuit, with its figures.
//!
//! These events are answers of the product, like the responses: the model must explain them. The
//! cluster time of an item decides which calls are in a window, and only the events contain it.

use std::collections::HashMap;

use brama_proto::v1::{DecidingRule, Event, EventType, RuleKind};

use crate::check::Evidence;
use crate::check::effects::{is_after_wait, named_item};
use crate::circuits::CircuitIndex;
use crate::rules::{Class, Length};
use crate::time::{Micros, of_timestamp};

/// What the events say about one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ItemEffect {
    /// The cluster time at which it was applied.
    pub(super) time: Micros,
    /// The changes that it caused, in order.
    pub(super) changes: Vec<Change<Micros>>,
}

/// A change that a report item caused. `L` is the length of a period: a range in the model, and
/// microseconds in an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change<L> {
    /// The circuit opened.
    Opened {
        /// `None` if a probe opened it.
        rule: Option<Decision>,
        /// `None` until a manual operation.
        lasts: Option<L>,
    },
    /// A `retry_after` has extended the opening to this cluster time.
    Extended { until: Micros },
    /// The circuit closed.
    Closed {
        /// How long clients admit only a part of the calls.
        ramp: Option<L>,
    },
    /// A rule holds, but the failures come from too few sessions.
    Suspected {
        rule: Decision,
        /// How long these sessions stop calling.
        lasts: Option<L>,
        /// Sorted.
        sessions: Vec<u128>,
    },
}

/// A rule that holds. Figures are in billionths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) kind: RuleKind,
    pub(super) class: Option<String>,
    pub(super) figure: u64,
    pub(super) threshold: u64,
    pub(super) calls: u64,
    /// 0 if the policy does not ask for it.
    pub(super) reporters: u32,
}

/// All reported items with events, by batch and position.
pub(super) struct ItemEffects<'a> {
    items: HashMap<(&'a str, usize), ItemEffect>,
    /// What was decided at the end of a wait for reporters, with circuit and revision.
    pub(super) after_waits: Vec<(CircuitIndex, u64, ItemEffect)>,
}

impl<'a> ItemEffects<'a> {
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let mut items: HashMap<(&str, usize), ItemEffect> = HashMap::new();
        let mut after_waits = Vec::new();
        let mut previous: Option<&Event> = None;
        for event in evidence.events.values().map(|seen| &*seen.event) {
            let is_suspicion = event.r#type() == EventType::ReporterSuspect;
            // It does not name its item, but comes right after the item's other events.
            let before = previous
                .replace(event)
                .filter(|before| before.name == event.name && before.time == event.time);
            let item = if is_suspicion {
                before.and_then(position)
            } else {
                position(event)
            };
            if item.is_none() && (is_suspicion || is_after_wait(event)) {
                let observed = ItemEffect {
                    time: event.time.as_ref().map_or(0, of_timestamp),
                    changes: Change::of(event).into_iter().collect(),
                };
                after_waits.extend(
                    evidence
                        .circuit_of(event)
                        .map(|circuit| (circuit, event.revision, observed)),
                );
            }
            let Some(item) = item else { continue };
            let observed = items.entry(item).or_insert_with(|| ItemEffect {
                time: event.time.as_ref().map_or(0, of_timestamp),
                changes: Vec::new(),
            });
            observed.changes.extend(Change::of(event));
        }
        Self { items, after_waits }
    }

    pub(super) fn get<'b>(&'b self, batch: &'b str, position: usize) -> Option<&'b ItemEffect> {
        self.items.get(&(batch, position))
    }
}

fn position(event: &Event) -> Option<(&str, usize)> {
    let (batch, item) = named_item(event)?;
    Some((batch, item.parse().ok()?))
}

impl Change<Micros> {
    fn of(event: &Event) -> Option<Self> {
        let after = |until: &Option<prost_types::Timestamp>| {
            let time = event.time.as_ref().map_or(0, of_timestamp);
            until
                .as_ref()
                .map(|until| of_timestamp(until).saturating_sub(time))
        };
        let rule = event
            .rule
            .as_ref()
            .map(|rule| Decision::of(rule, event.reporters));
        match event.r#type() {
            EventType::CircuitOpened => Some(Self::Opened {
                rule,
                lasts: after(&event.expires_at),
            }),
            EventType::ExpiryChanged => Some(Self::Extended {
                until: event.expires_at.as_ref().map_or(0, of_timestamp),
            }),
            EventType::CircuitClosed => Some(Self::Closed {
                ramp: after(&event.ramp_ends_at),
            }),
            EventType::ReporterSuspect => {
                let ids = event.suspects.iter();
                let mut sessions: Vec<u128> = ids
                    .map(|id| u128::from_be_bytes(id.as_slice().try_into().unwrap_or_default()))
                    .collect();
                sessions.sort_unstable();
                Some(Self::Suspected {
                    rule: rule.unwrap_or_else(|| Decision::of(&DecidingRule::default(), 0)),
                    lasts: after(&event.expires_at),
                    sessions,
                })
            }
            _ => None,
        }
    }
}

impl Change<Length> {
    /// Whether an event can say this about the change.
    pub(super) fn allows(&self, observed: &Change<Micros>) -> bool {
        let within = |length: &Option<Length>, us: &Option<Micros>| match (length, us) {
            (Some(length), Some(us)) => length.contains(*us),
            (length, us) => length.is_none() && us.is_none(),
        };
        match (self, observed) {
            (
                Self::Opened { rule, lasts },
                Change::Opened {
                    rule: observed,
                    lasts: us,
                },
            ) => rule == observed && within(lasts, us),
            (Self::Extended { until }, Change::Extended { until: observed }) => until == observed,
            (Self::Closed { ramp }, Change::Closed { ramp: us }) => within(ramp, us),
            (
                Self::Suspected {
                    rule,
                    lasts,
                    sessions,
                },
                Change::Suspected {
                    rule: observed,
                    lasts: us,
                    sessions: named,
                },
            ) => rule == observed && within(lasts, us) && sessions == named,
            _ => false,
        }
    }
}

impl Decision {
    fn of(rule: &DecidingRule, reporters: u32) -> Self {
        Self {
            kind: rule.kind(),
            class: rule.class.clone(),
            figure: billionths(rule.figure),
            threshold: billionths(rule.threshold),
            calls: rule.calls,
            reporters,
        }
    }

    /// The run of failures of a class, or of all failures if there is no class.
    pub(super) fn of_run(class: Option<Class>, length: u32, max: u32) -> Self {
        Self {
            kind: if class.is_some() {
                RuleKind::ClassMaxAttempts
            } else {
                RuleKind::MaxAttempts
            },
            class: class.map(|class| class.name().to_owned()),
            figure: billionths(length.into()),
            threshold: billionths(max.into()),
            calls: 0,
            reporters: 0,
        }
    }
}

/// A figure of a rule, so that figures can be compared exactly.
pub(super) fn billionths(figure: f64) -> u64 {
    (figure * 1e9).round() as u64
}
