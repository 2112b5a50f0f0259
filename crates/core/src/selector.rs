//! Selects circuits by scope, identifier, metadata, state, mode, condition and idle time.

use std::fmt;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::feature_level::FeatureLevel;
use crate::status::condition::Condition;
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::{CircuitName, Name};
use crate::types::metadata::Metadata;

/// Conditions for circuits. All of them must be met, and those that are not set always are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// The scope. An empty pattern selects circuits without a scope.
    pub scope: Option<Pattern>,
    /// The identifier.
    pub identifier: Option<Pattern>,
    /// Keys of the metadata, and their values. At most 8.
    pub metadata: Vec<(Name, Pattern)>,
    /// The state that clients obey is one of these. Empty: any.
    pub states: Vec<StateName>,
    /// The mode is one of these. Empty: any.
    pub modes: Vec<Mode>,
    /// The [replicated](Condition::replicated) condition is one of these. Empty: any. Only for
    /// lists and bulk commands, like `idle_ms`. Both need feature level 11.
    #[serde(with = "crate::feature_level::since_11")]
    pub conditions: Vec<Condition>,
    /// Nobody has used the circuit for at least this many milliseconds.
    #[serde(with = "crate::feature_level::since_11")]
    pub idle_ms: u64,
    /// The cleanup removes the circuit once it is idle: it has no mode, and is neither opened by
    /// hand nor open without an end. Only for lists and bulk commands. It needs feature level 12.
    #[serde(with = "crate::feature_level::since_12")]
    pub removable: bool,
}

/// A text in which `*` stands for any characters, also for none. `\*` stands for `*`, and `\\` for
/// `\`.
///
/// The time of a comparison is proportional to the length of the texts, for every pattern.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pattern {
    /// What is between the wildcards.
    parts: Vec<Name>,
}

impl Pattern {
    /// Parses a pattern.
    pub fn new(pattern: &str) -> Self {
        let mut parts = vec![String::new()];
        let mut rest = pattern.chars();
        while let Some(next) = rest.next() {
            let is_first = parts.len() == 1;
            let Some(part) = parts.last_mut() else { break };
            match next {
                // Several wildcards in a row are one.
                '*' if part.is_empty() && !is_first => {}
                '*' => parts.push(String::new()),
                '\\' if rest.as_str().starts_with(['*', '\\']) => part.extend(rest.next()),
                other => part.push(other),
            }
        }
        Self {
            parts: parts.into_iter().map(Name::from).collect(),
        }
    }

    /// A pattern that matches only this text.
    pub fn exact(text: &str) -> Self {
        Self {
            parts: vec![Name::new(text)],
        }
    }

    /// A pattern that matches all texts with this start.
    pub(crate) fn starting_with(text: &str) -> Self {
        Self {
            parts: vec![Name::new(text), Name::default()],
        }
    }

    /// Whether the pattern matches the whole text.
    pub fn matches(&self, text: &str) -> bool {
        let Some((first, rest)) = self.parts.split_first() else {
            return text.is_empty();
        };
        let Some((last, between)) = rest.split_last() else {
            return text == first;
        };
        let inner = text.strip_prefix(&**first);
        let Some(inner) = inner.and_then(|inner| inner.strip_suffix(&**last)) else {
            return false;
        };
        // The first occurrence of each part leaves the most for the others.
        let end = between
            .iter()
            .try_fold(inner, |text, part| Some(text.split_once(&**part)?.1));
        end.is_some()
    }

    /// Whether it matches a single text, or all texts with a prefix.
    pub(crate) fn is_name_or_prefix(&self) -> bool {
        match &self.parts[..] {
            [_] => true,
            [_, end] => end.is_empty(),
            _ => false,
        }
    }

    /// Whether this name or prefix matches all texts that `other` matches.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        match self.wildcards() {
            0 => self == other,
            _ => other.prefix().starts_with(self.prefix()) && *other != Self::exact(""),
        }
    }

    pub(crate) fn wildcards(&self) -> usize {
        self.parts.len().saturating_sub(1)
    }

    /// The number of bytes, without wildcards.
    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    /// The start of all texts that match.
    pub(crate) fn prefix(&self) -> &str {
        self.parts.first().map_or("", |part| part)
    }

    /// Whether no text that matches comes after this one in the order of texts.
    fn is_past(&self, text: &str) -> bool {
        let prefix = self.prefix();
        text > prefix && (self.wildcards() == 0 || !text.starts_with(prefix))
    }
}

impl From<&str> for Pattern {
    fn from(pattern: &str) -> Self {
        Self::new(pattern)
    }
}

impl fmt::Display for Pattern {
    /// The pattern from which [`Pattern::new`] creates the same one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, part) in self.parts.iter().enumerate() {
            if i > 0 {
                f.write_str("*")?;
            }
            f.write_str(&part.replace('\\', "\\\\").replace('*', "\\*"))?;
        }
        Ok(())
    }
}

impl Selector {
    /// Whether it has the fields that only lists and bulk commands accept.
    pub fn has_condition_or_idle_time(&self) -> bool {
        !self.conditions.is_empty() || self.idle_ms > 0 || self.removable
    }

    /// The lowest feature level whose nodes know all its fields. Older ones select too much.
    pub fn needs(&self) -> FeatureLevel {
        if self.removable {
            FeatureLevel::TWELFTH
        } else if self.has_condition_or_idle_time() {
            FeatureLevel::ELEVENTH
        } else {
            FeatureLevel::FIRST
        }
    }

    /// Whether the conditions for scope and identifier are met.
    pub fn matches_name(&self, name: &CircuitName) -> bool {
        let scope = name.scope.as_deref().unwrap_or_default();
        self.scope.as_ref().is_none_or(|pattern| {
            pattern.matches(scope) && (name.scope.is_some() || *pattern == Pattern::exact(""))
        }) && self
            .identifier
            .as_ref()
            .is_none_or(|pattern| pattern.matches(&name.identifier))
    }

    /// The only name that can match. `None`: several can.
    pub fn only_name(&self) -> Option<CircuitName> {
        let is_exact = |pattern: &Option<Pattern>| pattern.as_ref().is_some_and(|each| each.wildcards() == 0);
        self.first_name()
            .filter(|_| is_exact(&self.scope) && is_exact(&self.identifier))
    }

    /// Whether the conditions for metadata are met.
    pub fn matches_metadata(&self, metadata: &Metadata) -> bool {
        let holds = |(key, pattern): &(Name, Pattern)| {
            let value = metadata.get(key);
            value.is_some_and(|value| pattern.matches(value))
        };
        self.metadata.iter().all(holds)
    }

    /// Whether the conditions for state and mode are met.
    pub fn matches_state(&self, state: StateName, mode: Mode) -> bool {
        (self.states.is_empty() || self.states.contains(&state))
            && (self.modes.is_empty() || self.modes.contains(&mode))
    }

    /// Where the names begin that can match, and that come after `after`.
    pub(crate) fn start_after(&self, after: Option<&CircuitName>) -> Bound<CircuitName> {
        match (self.first_name(), after) {
            (Some(first), after) if after.is_none_or(|after| *after < first) => Bound::Included(first),
            (_, Some(after)) => Bound::Excluded(after.clone()),
            (_, None) => Bound::Unbounded,
        }
    }

    /// No name before this one matches. `None`: the first names can match.
    pub(crate) fn first_name(&self) -> Option<CircuitName> {
        let scope = self.scope.as_ref()?;
        let is_exact = scope.wildcards() == 0;
        let identifier = self.identifier.as_ref().filter(|_| is_exact);
        Some(CircuitName {
            scope: (*scope != Pattern::exact("")).then(|| Name::new(scope.prefix())),
            identifier: Name::new(identifier.map_or("", Pattern::prefix)),
        })
    }

    /// Whether the identifier comes before or after all those that match.
    pub(crate) fn is_outside_identifiers(&self, name: &CircuitName) -> bool {
        let identifier = &*name.identifier;
        (self.identifier.as_ref())
            .is_some_and(|pattern| identifier < pattern.prefix() || pattern.is_past(identifier))
    }

    /// For a name [outside](Self::is_outside_identifiers): a later one before which none matches.
    pub(crate) fn next_possible(&self, name: &CircuitName) -> CircuitName {
        let prefix = self.identifier.as_ref().map_or("", Pattern::prefix);
        let scope = match &*name.identifier < prefix {
            true => name.scope.clone(),
            // The lowest text after the scope.
            false => Some([name.scope.as_deref().unwrap_or_default(), "\0"].concat().into()),
        };
        CircuitName {
            scope,
            identifier: Name::new(prefix),
        }
    }

    /// Whether no name after this one matches.
    pub(crate) fn is_past(&self, name: &CircuitName) -> bool {
        let Some(scope) = &self.scope else {
            return false;
        };
        let found = name.scope.as_deref().unwrap_or_default();
        let is_exact = scope.wildcards() == 0 && scope.prefix() == found;
        scope.is_past(found)
            || (is_exact
                && self
                    .identifier
                    .as_ref()
                    .is_some_and(|identifier| identifier.is_past(&name.identifier)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_wildcard_stands_for_any_characters() {
        for (pattern, matching, others) in [
            ("", &[""][..], &["a"][..]),
            ("*", &["", "a", "*"], &[]),
            ("pay", &["pay"], &["payments", "", "Pay"]),
            ("pay*", &["pay", "payments"], &["pa", "xpay"]),
            ("*pay", &["pay", "repay"], &["pays"]),
            ("a*a", &["aa", "aba"], &["a", "ab"]),
            ("a*b*c", &["abc", "axbxc", "abbc"], &["acb", "ac"]),
            ("a*b*bc", &["abbc", "abxbc"], &["abc"]),
            (r"a\*", &["a*"], &["a", "ab", r"a\"]),
            (r"a\\*", &[r"a\", r"a\b"], &["a*"]),
            (r"\a", &[r"\a"], &["a"]),
        ] {
            let parsed = Pattern::new(pattern);
            for text in matching {
                assert!(parsed.matches(text), "{pattern:?} must match {text:?}");
            }
            for text in others {
                assert!(!parsed.matches(text), "{pattern:?} must not match {text:?}");
            }
        }
    }

    /// Tries every length for the first wildcard.
    fn matches_slowly(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|n| matches_slowly(rest, &text[n..])),
            Some((first, rest)) => text.first() == Some(first) && matches_slowly(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn matches_what_a_search_of_all_possibilities_finds(pattern in "[ab*]{0,8}", text in "[ab]{0,9}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            let expected = matches_slowly(&chars(&pattern), &chars(&text));
            prop_assert_eq!(Pattern::new(&pattern).matches(&text), expected);
        }

        #[test]
        fn a_displayed_pattern_is_parsed_again(pattern in r"[ab*\\]{0,9}", text in r"[ab*\\]{0,9}") {
            let parsed = Pattern::new(&pattern);
            prop_assert_eq!(Pattern::new(&parsed.to_string()), parsed);
            prop_assert_eq!(Pattern::new(&Pattern::exact(&text).to_string()), Pattern::exact(&text));
            prop_assert!(Pattern::exact(&text).matches(&text));
        }

        /// The names of a cluster are examined only in this range.
        #[test]
        fn all_matching_names_are_in_the_range(
            scope in proptest::option::of("[ab*]{0,3}"),
            identifier in proptest::option::of("[ab*]{0,3}"),
            names in proptest::collection::btree_set((proptest::option::of("[ab]{1,3}"), "[ab]{1,3}"), 1..30),
        ) {
            let selector = Selector {
                scope: scope.as_deref().map(Pattern::new),
                identifier: identifier.as_deref().map(Pattern::new),
                ..Selector::default()
            };
            let names: Vec<_> = names
                .iter()
                .map(|(scope, identifier)| CircuitName::new(scope.as_deref(), identifier).expect("a name"))
                .collect();
            let matching = names.iter().filter(|name| selector.matches_name(name));
            let in_range = names
                .iter()
                .filter(|name| selector.first_name().is_none_or(|first| first <= **name))
                .take_while(|name| !selector.is_past(name))
                .filter(|name| selector.matches_name(name));
            prop_assert!(in_range.eq(matching));
        }
    }

    #[test]
    fn only_an_empty_pattern_selects_circuits_without_a_scope() {
        let name = |scope| CircuitName::new(scope, "a").expect("a name");
        let matches = |pattern: &str, scope| {
            let selector = Selector {
                scope: Some(pattern.into()),
                ..Selector::default()
            };
            selector.matches_name(&name(scope))
        };
        assert!(matches("", None) && !matches("", Some("shop")));
        assert!(matches("*", Some("shop")) && !matches("*", None));
        assert!(Selector::default().matches_name(&name(None)));
    }
}
