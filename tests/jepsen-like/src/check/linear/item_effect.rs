//! What events say about the effect of each reported item.
//!
//! These events are answers of the product, like the responses: the model must explain them.

use std::collections::HashMap;

use brama_proto::v1::{DecidingRule, Event, EventType};

use crate::check::Evidence;
use crate::check::effects::named_item;
use crate::time::{Micros, of_timestamp};

/// The changes that one item caused, in order.
pub(super) type ItemEffect = Vec<Change>;

/// A change that a report item caused.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Change {
    /// The circuit opened.
    Opened {
        /// `None` if a probe opened it.
        rule: Option<DecidingRule>,
        /// `None` until a manual operation.
        lasts: Option<Micros>,
    },
    /// The circuit closed.
    Closed { has_ramp: bool },
}

/// The effects of all reported items with events, by batch and position.
pub(super) fn of_items(evidence: &Evidence) -> HashMap<(&str, usize), ItemEffect> {
    let mut items: HashMap<(&str, usize), ItemEffect> = HashMap::new();
    for event in evidence.events.values().map(|seen| &*seen.event) {
        if let Some((batch, item)) = named_item(event)
            && let Ok(position) = item.parse()
        {
            let changes = items.entry((batch, position)).or_default();
            changes.extend(Change::of(event));
        }
    }
    items
}

impl Change {
    fn of(event: &Event) -> Option<Self> {
        let time = event.time.as_ref().map_or(0, of_timestamp);
        let ends_at = event.expires_at.as_ref().map(of_timestamp);
        match event.r#type() {
            EventType::CircuitOpened => Some(Self::Opened {
                rule: event.rule.clone(),
                lasts: ends_at.map(|end| end.saturating_sub(time)),
            }),
            EventType::CircuitClosed => Some(Self::Closed {
                has_ramp: event.ramp_ends_at.is_some(),
            }),
            _ => None,
        }
    }
}
