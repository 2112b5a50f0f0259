//! Recognizes errors that say nothing about the dependency: the rejection by another circuit, and
//! mistakes of the caller.
//!
//! A guarded call knows only that its error implements `Display`. A dependency can send the same
//! text as a rejection has. So the rejection itself says that it is being displayed, through any
//! wrapper that shows it.

use std::cell::Cell;

/// How the errors of reqwest, http and hyper describe a request that the caller has made wrong.
const MISTAKES: [&str; 4] = [
    "builder error",
    "failed to parse header value",
    "invalid HTTP header name",
    "error from user's Body stream",
];

thread_local! {
    static SHOWS_NOT_MADE: Cell<bool> = const { Cell::new(false) };
}

/// The `Display` of a [`NotMade`](crate::NotMade) calls this.
pub(crate) fn on_not_made_displayed() {
    SHOWS_NOT_MADE.set(true);
}

/// The text that `display` makes of an error. `None`: the error is not that of the dependency.
pub(crate) fn text_if_blamed(display: impl FnOnce() -> String) -> Option<String> {
    SHOWS_NOT_MADE.set(false);
    let text = display();
    (!SHOWS_NOT_MADE.get() && !text.split(": ").any(is_by_caller)).then_some(text)
}

/// `part`: the text of one error in a chain of causes.
fn is_by_caller(part: &str) -> bool {
    let without_url = part.split_once(" for url (").map_or(part, |(text, _)| text);
    // The `JoinError` of a task that was aborted.
    let task = part
        .strip_prefix("task ")
        .and_then(|rest| rest.strip_suffix(" was cancelled"));
    MISTAKES.contains(&without_url) || task.is_some_and(|id| id.parse::<u64>().is_ok())
}
