//! Applies and shows the selectors of `--select` and `--bind`.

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

/// Whether the name, the metadata, the state and the mode of the circuit match. Nodes select the
/// circuits that exist, so this is for those that the cleanup has removed.
pub(crate) fn selects_circuit(selector: &v1::Selector, circuit: &v1::Circuit) -> bool {
    let Some(name) = &circuit.name else { return true };
    let matches = |pattern: &String, text: &str| Pattern::new(pattern).matches(text);
    let scope_matches = |pattern: &String| match &name.scope {
        Some(scope) => !pattern.is_empty() && matches(pattern, scope),
        None => pattern.is_empty(),
    };
    let identifier_matches = |pattern: &String| matches(pattern, &name.identifier);
    let value_matches =
        |(key, pattern)| (circuit.metadata.get(key)).is_some_and(|value| matches(pattern, value));
    let mode = (circuit.mode.as_ref()).map_or(v1::Mode::Normal, v1::ModeStatus::mode);
    selector.scope.as_ref().is_none_or(scope_matches)
        && selector.identifier.as_ref().is_none_or(identifier_matches)
        && selector.metadata.iter().all(value_matches)
        && (selector.states.is_empty() || selector.states().any(|each| each == circuit.state()))
        && (selector.modes.is_empty() || selector.modes().any(|each| each == mode))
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

    #[test]
    fn a_circuit_is_selected_by_all_conditions() {
        let circuit = v1::Circuit {
            name: Some(v1::CircuitName {
                scope: Some("shop".into()),
                identifier: "payment_api".into(),
            }),
            metadata: [("team".into(), "pay".into())].into(),
            state: v1::State::Open.into(),
            mode: Some(v1::ModeStatus {
                mode: v1::Mode::ForcedOpen.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        for (text, is_selected) in [
            ("all", true),
            ("scope=sh*,name=payment_*,metadata.team=pay,state=open", true),
            ("no-scope", false),
            ("name=payment", false),
            ("metadata.tier=*", false),
            ("state=closed", false),
            ("mode=normal", false),
            ("mode=normal,mode=forced_open", true),
        ] {
            let selector = parse_selector(text).unwrap();
            assert_eq!(selects_circuit(&selector, &circuit), is_selected, "{text}");
        }
    }
}
