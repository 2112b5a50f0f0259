//! Selectors as text, for `--select` and `--bind`: conditions for circuits, such as
//! `scope=shop,name=pay*,metadata.team=pay`.

use std::collections::BTreeMap;

use brama_core::selector::Pattern;
use brama_proto::v1;

use super::args::{parse_mode, parse_state};
use super::format;
use crate::exit::{CommandError, ExitCode};
use crate::unicode;

/// The selector without conditions. It must be typed: an empty text is an error.
const ALL: &str = "all";
/// The condition for circuits without a scope. `scope=` is an error: scripts write it if a variable
/// is not set.
const NO_SCOPE: &str = "no-scope";
/// The start of the keys for metadata.
const METADATA: &str = "metadata.";

/// Parses `all`, or conditions with commas between them. `\,` is a comma in a value.
pub(crate) fn parse_selector(text: &str) -> Result<v1::Selector, String> {
    let mut selector = v1::Selector::default();
    if text.trim() == ALL {
        return Ok(selector);
    }
    for condition in split(text) {
        add(&mut selector, condition.trim_start())?;
    }
    Ok(selector)
}

/// Splits a text at the commas, and removes the backslashes before the others.
fn split(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut rest = text.chars();
    while let Some(next) = rest.next() {
        let Some(part) = parts.last_mut() else { break };
        match (next, rest.as_str().chars().next()) {
            (',', _) => parts.push(String::new()),
            ('\\', Some(',')) => part.extend(rest.next()),
            // An escape of the pattern.
            ('\\', Some('\\')) => {
                part.push(next);
                part.extend(rest.next());
            }
            _ => part.push(next),
        }
    }
    parts
}

fn add(selector: &mut v1::Selector, condition: &str) -> Result<(), String> {
    if condition == NO_SCOPE {
        return set(&mut selector.scope, "scope", "");
    }
    let expected = || {
        format!("expected {ALL}, or conditions such as scope=shop,name=pay*,{METADATA}team=pay,state=open")
    };
    let (key, value) = condition.split_once('=').ok_or_else(expected)?;
    let in_condition = |problem| format!("{condition}: {problem}");
    match (key, key.strip_prefix(METADATA)) {
        ("scope", _) if value.is_empty() => Err(format!(
            "scope has no value; {NO_SCOPE} selects circuits without a scope"
        )),
        ("name", _) if value.is_empty() => Err("name has no value".to_owned()),
        ("scope", _) => set(&mut selector.scope, key, value),
        ("name", _) => set(&mut selector.identifier, key, value),
        ("state", _) => {
            let state = parse_state(value).map_err(in_condition)?;
            selector.states.push(state.into());
            Ok(())
        }
        ("mode", _) => {
            let mode = parse_mode(value).map_err(in_condition)?;
            selector.modes.push(mode.into());
            Ok(())
        }
        (_, Some(metadata)) if !metadata.is_empty() => {
            match selector.metadata.insert(metadata.to_owned(), value.to_owned()) {
                None => Ok(()),
                Some(_) => Err(format!("{key} has two values")),
            }
        }
        _ => Err(format!(
            "{key} is no condition; available: scope, name, state, mode and {METADATA}KEY"
        )),
    }
}

fn set(field: &mut Option<String>, key: &str, value: &str) -> Result<(), String> {
    match field.replace(value.to_owned()) {
        None => Ok(()),
        Some(_) => Err(format!("{key} has two values")),
    }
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

/// The text from which [`parse_selector`] creates this selector.
fn text(selector: &v1::Selector) -> String {
    let pattern = |pattern: &str| Pattern::new(pattern).to_string().replace(',', "\\,");
    let scope = selector.scope.as_ref().map(|scope| match scope.as_str() {
        "" => NO_SCOPE.to_owned(),
        scope => format!("scope={}", pattern(scope)),
    });
    let name = selector.identifier.as_ref();
    let metadata = selector.metadata.iter();
    let conditions: Vec<_> = scope
        .into_iter()
        .chain(name.map(|name| format!("name={}", pattern(name))))
        .chain(metadata.map(|(key, value)| format!("{METADATA}{key}={}", pattern(value))))
        .chain(
            selector
                .states()
                .map(|state| format!("state={}", format::state(state))),
        )
        .chain(
            selector
                .modes()
                .map(|mode| format!("mode={}", format::mode(mode))),
        )
        .collect();
    match conditions.is_empty() {
        true => ALL.to_owned(),
        false => conditions.join(","),
    }
}

/// The text of a selector, with invisible characters escaped.
pub(crate) fn visible(selector: &v1::Selector) -> String {
    unicode::escape_text(&text(selector)).into_owned()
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
    fn conditions_are_read_as_they_are_written() {
        for same in [
            "all",
            "no-scope",
            "scope=shop,name=pay*,metadata.team=pay,metadata.tier=1,state=open,state=half-open,mode=forced_open",
            r"name=a\,b,metadata.k=v=w",
            r"name=a\*b\\*c",
            r#"name="quoted" 'name'"#,
            "metadata.team=",
        ] {
            assert_eq!(text(&parse_selector(same).unwrap()), same);
        }
        let selector = parse_selector(r"scope=a\,b, name=c\d").unwrap();
        assert_eq!(selector.scope.as_deref(), Some("a,b"));
        assert_eq!(selector.identifier.as_deref(), Some(r"c\d"));
        assert_eq!(text(&selector), r"scope=a\,b,name=c\\d");
        // A backslash before a comma that separates conditions is escaped itself.
        let selector = parse_selector(r"name=a\\,state=open").unwrap();
        assert_eq!(selector.identifier.as_deref(), Some(r"a\\"));
        assert_eq!(selector.states().collect::<Vec<_>>(), [v1::State::Open]);
    }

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

    /// A script whose variables are not set must not select more circuits than it means.
    #[test]
    fn empty_and_unknown_conditions_are_errors() {
        for (text, problem) in [
            ("", "expected all"),
            (" ", "expected all"),
            (",", "expected all"),
            ("scope=shop,", "expected all"),
            ("payment_api", "expected all"),
            ("all,state=open", "expected all"),
            ("scope=", "scope has no value"),
            ("name=", "name has no value"),
            ("scope=a,scope=b", "scope has two values"),
            ("no-scope,scope=b", "scope has two values"),
            ("metadata.a=1,metadata.a=2", "metadata.a has two values"),
            ("metadata.=1", "metadata. is no condition"),
            ("team=pay", "team is no condition"),
            ("state=opened", "state=opened: expected closed, open or half-open"),
            ("mode=open", "mode=open: expected normal"),
        ] {
            let found = parse_selector(text).unwrap_err();
            assert!(found.starts_with(problem), "{text:?}: {found}");
        }
    }
}
