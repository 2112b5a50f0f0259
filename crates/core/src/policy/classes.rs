//! Finds the rule for a class of failures, which can be that of a range of HTTP statuses.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The names of the rules for all statuses from 400 to 499, and from 500 to 599.
const RANGES: [&str; 2] = ["4xx", "5xx"];

/// The entry that applies to a class: that of its name, or else that of its range of statuses.
/// `has_ranges`: see [`FeatureLevel::has_status_ranges`](crate::FeatureLevel::has_status_ranges).
pub fn class_entry<'a, K: Borrow<str> + Ord, V>(
    rules: &'a BTreeMap<K, V>,
    class: &str,
    has_ranges: bool,
) -> Option<(&'a K, &'a V)> {
    rules.get_key_value(class).or_else(|| match class.as_bytes() {
        [first @ (b'4' | b'5'), b'0'..=b'9', b'0'..=b'9'] if has_ranges => {
            rules.get_key_value(RANGES[usize::from(first - b'4')])
        }
        _ => None,
    })
}

/// Whether the name of a rule seems to mean several classes, although it matches only itself.
pub(super) fn looks_like_pattern(name: &str) -> bool {
    let is_of_statuses = name.starts_with(|first: char| first.is_ascii_digit())
        && name
            .chars()
            .all(|c| c.is_ascii_digit() || "xX_-–.,|/+ ".contains(c))
        && !name.bytes().all(|byte| byte.is_ascii_digit());
    let is_comparison = name.starts_with(['<', '>']) && name.ends_with(|last: char| last.is_ascii_digit());
    (is_of_statuses || is_comparison || name.contains(['*', '?', '\\', '|']) || name.contains("[0-"))
        && !RANGES.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_name_comes_before_its_range() {
        let rules = BTreeMap::from([("4xx", 1), ("429", 2), ("5xx", 3)]);
        let found = |class, has_ranges| class_entry(&rules, class, has_ranges).map(|(name, _)| *name);
        for (class, name) in [
            ("400", "4xx"),
            ("499", "4xx"),
            ("429", "429"),
            ("503", "5xx"),
            ("4xx", "4xx"),
        ] {
            assert_eq!(found(class, true), Some(name));
        }
        for class in ["399", "600", "40", "4000", "40x", "4XX", "timeout", ""] {
            assert_eq!(found(class, true), None, "{class}");
        }
        assert_eq!((found("404", false), found("4xx", false)), (None, Some("4xx")));
    }

    #[test]
    fn patterns_are_told_from_names() {
        for name in [
            "4XX", "40x", "3xx", "400-499", "4*", "4..", "500+", ">=500", "401,403", "*Error", "5\\d\\d",
        ] {
            assert!(looks_like_pattern(name), "{name}");
        }
        for name in [
            "4xx",
            "5xx",
            "404",
            "timeout",
            "23P01",
            "java.io.IOException",
            "NOT_FOUND",
        ] {
            assert!(!looks_like_pattern(name), "{name}");
        }
    }
}
