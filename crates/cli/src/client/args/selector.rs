//! Applies and shows the selectors of `--select` and `--bind`.

use std::collections::BTreeMap;

use brama_core::selector::Pattern;
pub(crate) use brama_proto::convert::parse_selector;
use brama_proto::convert::selector_text;
use brama_proto::v1;

use crate::exit::{CommandError, ExitCode};
use crate::unicode;

/// Parses the selector of a subscription, a webhook or a profile.
pub(crate) fn parse_standing_selector(text: &str) -> Result<v1::Selector, String> {
    let selector = parse_selector(text)?;
    if selector.conditions.is_empty() && selector.idle_ms == 0 && !selector.removable {
        return Ok(selector);
    }
    let fields = if selector.removable {
        "removable is"
    } else {
        "condition and idle are"
    };
    Err(format!(
        "{fields} only for `brama list` and for commands that change several circuits"
    ))
}

/// Whether the circuit matches. Nodes already select, but those of older versions ignore selectors.
pub(crate) fn selects_circuit(selector: &v1::Selector, circuit: &v1::Circuit) -> bool {
    let mode = circuit
        .mode
        .as_ref()
        .map_or(v1::Mode::Normal, v1::ModeStatus::mode);
    selects(
        selector,
        circuit.name.as_ref(),
        &circuit.metadata,
        &[circuit.state()],
    ) && (selector.modes.is_empty() || selector.modes().any(|each| each == mode))
}

/// Whether the event is about a circuit that matches, or about all circuits.
pub(crate) fn selects_event(selector: &v1::Selector, event: &v1::Event) -> bool {
    let states = [event.previous_state(), event.new_state()];
    selects(selector, event.name.as_ref(), &event.metadata, &states)
}

fn selects(
    selector: &v1::Selector,
    name: Option<&v1::CircuitName>,
    metadata: &BTreeMap<String, String>,
    states: &[v1::State],
) -> bool {
    let Some(name) = name else { return true };
    let matches = |pattern: &String, text: &str| Pattern::new(pattern).matches(text);
    let scope_matches = |pattern: &String| match &name.scope {
        Some(scope) => !pattern.is_empty() && matches(pattern, scope),
        None => pattern.is_empty(),
    };
    let value_matches = |(key, pattern)| metadata.get(key).is_some_and(|value| matches(pattern, value));
    selector.scope.as_ref().is_none_or(scope_matches)
        && selector
            .identifier
            .as_ref()
            .is_none_or(|pattern| matches(pattern, &name.identifier))
        && selector.metadata.iter().all(value_matches)
        && (selector.states.is_empty() || selector.states().any(|state| states.contains(&state)))
}

/// The pattern that matches only this text.
pub(crate) fn literal(text: &str) -> String {
    text.replace('\\', r"\\").replace('*', r"\*")
}

/// The text of a selector, with invisible characters escaped.
pub(crate) fn visible(selector: &v1::Selector) -> String {
    unicode::escape_text(&selector_text(selector)).into_owned()
}

/// The error if a selector matches nothing.
pub(crate) fn no_match(selector: &v1::Selector) -> CommandError {
    if *selector == v1::Selector::default() {
        return CommandError::new(ExitCode::NotFound, "the cluster has no circuits");
    }
    let text = format!("no circuit matches {}", visible(selector));
    CommandError::new(ExitCode::NotFound, text).with_hint(
        "`brama list` shows all circuits. A pattern must match the whole text; * stands for any characters",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As for a node that ignores selectors.
    #[test]
    fn circuits_and_events_are_selected_by_all_conditions() {
        let name = v1::CircuitName {
            scope: Some("shop".into()),
            identifier: "payment_api".into(),
        };
        let metadata: BTreeMap<String, String> = [("team".into(), "pay".into())].into();
        let circuit = v1::Circuit {
            name: Some(name.clone()),
            metadata: metadata.clone(),
            state: v1::State::Open.into(),
            mode: Some(v1::ModeStatus {
                mode: v1::Mode::ForcedOpen.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let event = v1::Event {
            name: Some(name),
            metadata,
            previous_state: v1::State::Closed.into(),
            new_state: v1::State::Open.into(),
            ..Default::default()
        };
        for (text, has_circuit, has_event) in [
            ("all", true, true),
            (
                "scope=sh*,name=payment_*,metadata.team=pay,state=open",
                true,
                true,
            ),
            ("no-scope", false, false),
            ("name=payment", false, false),
            ("metadata.tier=*", false, false),
            ("state=closed", false, true),
            ("state=half-open", false, false),
            ("mode=normal", false, true),
            ("mode=normal,mode=forced_open", true, true),
        ] {
            let selector = parse_selector(text).unwrap();
            assert_eq!(selects_circuit(&selector, &circuit), has_circuit, "{text}");
            assert_eq!(selects_event(&selector, &event), has_event, "{text}");
        }
        let selector = parse_selector("name=x").unwrap();
        assert!(
            selects_event(&selector, &v1::Event::default()),
            "about all circuits"
        );
    }
}
