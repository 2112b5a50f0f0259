//! Recognizes errors that say nothing about the dependency: the rejection by another circuit, and
//! mistakes of the caller.
//!
//! A guarded call knows only that its error implements `Display`. A dependency can send the same
//! text as a rejection has. So the rejection itself says that it is being displayed, through any
//! wrapper that shows it.

use crate::outcome::class;
use crate::outcome::search::causes;
use crate::types::displayed::NOT_MADE;

/// How the errors of reqwest, http and hyper describe a request that the caller has made wrong.
/// The last one is that of a semaphore of tokio, with which a process limits its own calls.
///
/// reqwest's `builder error for url (..)` is none of them: a redirect can cause it.
pub(super) const MISTAKES: [&str; 5] = [
    "builder error",
    "failed to parse header value",
    "invalid HTTP header name",
    "error from user's Body stream",
    "no permits available",
];

/// The text that `display` makes of an error. `None`: the error is not that of the dependency.
pub(crate) fn text_if_failure(display: impl FnOnce() -> String) -> Option<String> {
    NOT_MADE.set(None);
    let text = display();
    // After a status or a timeout, such a text can be the dependency's own.
    let is_mistake = causes(&text).any(is_by_caller) && class::of_reason(&text).is_none();
    (NOT_MADE.get().is_none() && !is_mistake).then_some(text)
}

/// Whether the error that this thread has just classified is the rejection by a half-open circuit.
pub(crate) fn take_half_open_rejection() -> bool {
    NOT_MADE.take() == Some(true)
}

/// `part`: the text of one error in a chain of causes.
fn is_by_caller(part: &str) -> bool {
    // The `JoinError` of a task that was aborted.
    let task = part
        .strip_prefix("task ")
        .and_then(|rest| rest.strip_suffix(" was cancelled"));
    MISTAKES.contains(&part) || task.is_some_and(|id| id.parse::<u64>().is_ok())
}
