//! Finds the valid name that a wrong one may stand for.

/// Names are compared up to this number of letters.
const MAX_LETTERS: usize = 64;
/// From this similarity on, a name is probably misspelled.
const SIMILAR: f64 = 0.8;

/// "; did you mean max_attempts?". Empty if there are no names.
pub(crate) fn advice<'a>(wrong: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    let wrong = letters(wrong);
    let rated = names
        .into_iter()
        .map(|name| (similarity(&wrong, &letters(name)), name));
    // Of equally good names, the first.
    match rated.min_by(|a, b| b.0.total_cmp(&a.0)) {
        Some((similarity, name)) if similarity >= SIMILAR => format!("; did you mean {name}?"),
        Some((_, name)) => format!("; the nearest valid name is {name}"),
        None => String::new(),
    }
}

/// The letters and digits of a name. They are equal for `maxAttempts`, `max-attempts` and
/// `MAX_ATTEMPTS`.
fn letters(name: &str) -> String {
    let letters = name.chars().filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase).take(MAX_LETTERS).collect()
}

/// 0 to 1. A slip of the finger counts most, then a part of the name such as `jitter`.
fn similarity(wrong: &str, name: &str) -> f64 {
    let edits = strsim::normalized_damerau_levenshtein(wrong, name);
    let is_part = wrong.len() >= 4 && name.contains(wrong) || name.len() >= 4 && wrong.contains(name);
    if strsim::damerau_levenshtein(wrong, name) <= 1 + name.len() / 8 {
        0.9 + edits / 10.0
    } else if is_part {
        SIMILAR + edits / 10.0
    } else {
        (edits + strsim::jaro_winkler(wrong, name)) / 2.0
    }
}
