//! Selectors as people write them on the command line and in policy files: conditions for
//! circuits, such as `scope=shop,name=pay*,metadata.team=pay`.

use std::time::Duration;

use brama_core::selector::Pattern;
use brama_core::status::condition::Condition;

use super::condition_named;
use crate::v1;

/// The selector without conditions. It must be typed: an empty text is an error.
const ALL: &str = "all";
/// The condition for circuits without a scope. `scope=` is an error: scripts write it if a variable
/// is not set.
const NO_SCOPE: &str = "no-scope";
/// The condition for circuits that the cleanup can remove.
const REMOVABLE: &str = "removable";
/// The start of the keys for metadata.
const METADATA: &str = "metadata.";

/// Parses `all`, or conditions with commas between them. `\,` is a comma in a value.
pub fn parse_selector(text: &str) -> Result<v1::Selector, String> {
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
    if condition == REMOVABLE {
        selector.removable = true;
        return Ok(());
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
        ("condition", _) => {
            let expected = || in_condition("expected down, limited, forced or healthy".to_owned());
            selector.push_conditions(Condition::named(value).ok_or_else(expected)?.into());
            Ok(())
        }
        ("idle", _) if selector.idle_ms > 0 => Err("idle has two values".to_owned()),
        ("idle", _) => {
            let idle = humantime::parse_duration(value).ok();
            let ms = idle.and_then(|idle| u64::try_from(idle.as_millis()).ok());
            let expected = || in_condition("expected a time of at least 1ms, such as 12h or 7d".to_owned());
            selector.idle_ms = ms.filter(|ms| *ms > 0).ok_or_else(expected)?;
            Ok(())
        }
        (_, Some(metadata)) if !metadata.is_empty() => {
            match selector.metadata.insert(metadata.to_owned(), value.to_owned()) {
                None => Ok(()),
                Some(_) => Err(format!("{key} has two values")),
            }
        }
        _ => Err(format!(
            "{key} is no condition; available: scope, name, state, mode, condition, idle and {METADATA}KEY"
        )),
    }
}

fn set(field: &mut Option<String>, key: &str, value: &str) -> Result<(), String> {
    match field.replace(value.to_owned()) {
        None => Ok(()),
        Some(_) => Err(format!("{key} has two values")),
    }
}

/// The text from which [`parse_selector`] creates this selector.
pub fn selector_text(selector: &v1::Selector) -> String {
    let pattern = |pattern: &str| Pattern::new(pattern).to_string().replace(',', "\\,");
    let scope = selector.scope.as_ref().map(|scope| match scope.as_str() {
        "" => NO_SCOPE.to_owned(),
        scope => format!("scope={}", pattern(scope)),
    });
    let name = selector.identifier.as_ref();
    let metadata = selector.metadata.iter();
    let named = selector
        .conditions
        .iter()
        .filter_map(|number| condition_named(*number));
    let idle = humantime::format_duration(Duration::from_millis(selector.idle_ms));
    let conditions: Vec<_> = scope
        .into_iter()
        .chain(name.map(|name| format!("name={}", pattern(name))))
        .chain(metadata.map(|(key, value)| format!("{METADATA}{key}={}", pattern(value))))
        .chain(
            selector
                .states()
                .map(|state| format!("state={}", state_text(state))),
        )
        .chain(selector.modes().map(|mode| format!("mode={}", mode_text(mode))))
        .chain(named.map(|condition| format!("condition={}", condition.name())))
        .chain((selector.idle_ms > 0).then(|| format!("idle={idle}").replace(' ', "")))
        .chain(selector.removable.then(|| REMOVABLE.to_owned()))
        .collect();
    match conditions.is_empty() {
        true => ALL.to_owned(),
        false => conditions.join(","),
    }
}

/// Parses the name of a state.
pub fn parse_state(text: &str) -> Result<v1::State, String> {
    match text {
        "closed" => Ok(v1::State::Closed),
        "open" => Ok(v1::State::Open),
        "half-open" | "half_open" => Ok(v1::State::HalfOpen),
        _ => Err("expected closed, open or half-open".to_owned()),
    }
}

/// The name of a state for people.
pub fn state_text(state: v1::State) -> &'static str {
    match state {
        v1::State::Unspecified => "-",
        v1::State::Closed => "closed",
        v1::State::Open => "open",
        v1::State::HalfOpen => "half-open",
    }
}

/// Parses the name of a mode.
pub fn parse_mode(text: &str) -> Result<v1::Mode, String> {
    match text.replace('-', "_").as_str() {
        "normal" => Ok(v1::Mode::Normal),
        "forced_open" => Ok(v1::Mode::ForcedOpen),
        "forced_closed" => Ok(v1::Mode::ForcedClosed),
        "metrics_only" => Ok(v1::Mode::MetricsOnly),
        _ => Err("expected normal, forced_open, forced_closed or metrics_only".to_owned()),
    }
}

/// The name of a mode, as the command line takes it.
pub fn mode_text(mode: v1::Mode) -> String {
    mode.as_str_name().trim_start_matches("MODE_").to_lowercase()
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
            "condition=down,condition=limited,idle=1h30m,removable",
        ] {
            assert_eq!(selector_text(&parse_selector(same).unwrap()), same);
        }
        let selector = parse_selector(r"scope=a\,b, name=c\d").unwrap();
        assert_eq!(selector.scope.as_deref(), Some("a,b"));
        assert_eq!(selector.identifier.as_deref(), Some(r"c\d"));
        assert_eq!(selector_text(&selector), r"scope=a\,b,name=c\\d");
        // A backslash before a comma that separates conditions is escaped itself.
        let selector = parse_selector(r"name=a\\,state=open").unwrap();
        assert_eq!(selector.identifier.as_deref(), Some(r"a\\"));
        assert_eq!(selector.states().collect::<Vec<_>>(), [v1::State::Open]);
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
            ("condition=open", "condition=open: expected down"),
            ("idle=", "idle=: expected a time"),
            ("idle=7", "idle=7: expected a time"),
            ("idle=0s", "idle=0s: expected a time"),
            ("idle=1h,idle=2h", "idle has two values"),
            ("mode=open", "mode=open: expected normal"),
        ] {
            let found = parse_selector(text).unwrap_err();
            assert!(found.starts_with(problem), "{text:?}: {found}");
        }
    }
}
