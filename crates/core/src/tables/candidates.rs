//! Finds the names that a selector can match in an ordered map, without reading all the others.

use std::ops::Bound;

use imbl::OrdMap;

use crate::selector::Selector;
use crate::types::ids::CircuitName;

/// A search of the map costs about as much as reading so many names. So small scopes are read.
/// The steps of bulk commands depend on it: it changes only with a feature level.
const MISSES_BEFORE_SEARCH: usize = 4;

/// How the scopes that a selector can match are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Walk {
    /// As bulk commands do below feature level 14.
    WholeScopes,
    /// Of each scope, little more than the identifiers that can match.
    Identifiers,
}

/// The entries whose names the selector can match, in their order: only those after `after`, if it
/// is set. They need not match, and each one takes a short time to find.
pub(crate) fn candidates<'a, V>(
    map: &'a OrdMap<CircuitName, V>,
    selector: &Selector,
    after: Option<&CircuitName>,
    walk: Walk,
) -> impl Iterator<Item = (&'a CircuitName, &'a V)> {
    let mut entries = map.range((selector.start_after(after), Bound::Unbounded));
    let (mut scope, mut misses) = (None, 0);
    std::iter::from_fn(move || {
        let (name, value) = entries.next().filter(|(name, _)| !selector.is_past(name))?;
        if walk == Walk::Identifiers && selector.is_outside_identifiers(name) {
            let is_same_scope = scope.replace(&name.scope) == Some(&name.scope);
            misses = if is_same_scope { misses + 1 } else { 1 };
            if misses == MISSES_BEFORE_SEARCH {
                entries = map.range(selector.next_possible(name)..);
                misses = 0;
            }
        }
        Some((name, value))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::selector::Pattern;

    fn name((scope, identifier): &(Option<String>, String)) -> CircuitName {
        CircuitName::new(scope.as_deref(), identifier).expect("a name")
    }

    proptest! {
        #[test]
        fn no_matching_name_is_skipped(
            scope in proptest::option::of("[ab*]{0,2}"),
            identifier in proptest::option::of("[abc*]{0,3}"),
            names in proptest::collection::vec((proptest::option::of("[ab]{1,2}"), "[abc]{1,3}"), 0..200),
            after in proptest::option::of((proptest::option::of("[ab]{1,2}"), "[abc]{1,3}")),
        ) {
            let selector = Selector {
                scope: scope.as_deref().map(Pattern::new),
                identifier: identifier.as_deref().map(Pattern::new),
                ..Selector::default()
            };
            let map: OrdMap<CircuitName, ()> = names.iter().map(|each| (name(each), ())).collect();
            let after = after.as_ref().map(name);
            let matches = |name: &&CircuitName| selector.matches_name(name);
            for walk in [Walk::WholeScopes, Walk::Identifiers] {
                let found = candidates(&map, &selector, after.as_ref(), walk).map(|(name, ())| name);
                let expected = map.keys().filter(|name| Some(*name) > after.as_ref());
                prop_assert!(found.filter(matches).eq(expected.filter(matches)));
            }
        }
    }

    #[test]
    fn one_identifier_is_found_among_few_names_of_each_scope() {
        let scopes = [None, Some("shop".to_owned()), Some("web".to_owned())];
        let of_scope = |scope: Option<String>| (0..1000).map(move |n| (scope.clone(), format!("{n:03}")));
        let names = scopes.into_iter().flat_map(of_scope);
        let map: OrdMap<CircuitName, ()> = names.map(|each| (name(&each), ())).collect();
        for pattern in ["500", "500*"] {
            let selector = Selector {
                identifier: Some(pattern.into()),
                ..Selector::default()
            };
            let read = |walk| candidates(&map, &selector, None, walk).count();
            assert_eq!(read(Walk::Identifiers), 3 * (2 * MISSES_BEFORE_SEARCH + 1));
            assert_eq!(read(Walk::WholeScopes), 3000);
        }
    }
}
