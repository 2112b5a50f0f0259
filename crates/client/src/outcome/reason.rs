//! Makes the text of a failure from the error of a call. [`crate::outcome::secrets`] makes the
//! reason from that.

use std::error::Error;
use std::fmt::{Display, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Causes of one error. A chain of causes may have no end.
pub(super) const MAX_CAUSES: usize = 16;
/// The bytes that most texts of errors fit into, so that they need only one allocation.
pub(super) const USUAL_TEXT: usize = 128;

/// The text of an error. Errors such as `anyhow::Error` add their causes to it.
pub(crate) fn of_text<E: Display + ?Sized>(error: &E) -> String {
    or_type::<E>(|| {
        let mut text = String::with_capacity(USUAL_TEXT);
        write!(text, "{error:#}").ok()?;
        Some(text)
    })
}

/// The text of an error and its causes.
pub(crate) fn of_error<E: Error + ?Sized>(error: &E) -> String {
    or_type::<E>(|| {
        let mut text = String::new();
        write!(text, "{error}").ok()?;
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        for cause in causes.take(MAX_CAUSES) {
            let cause = cause.to_string();
            // Many errors have the text of their cause in their own.
            if !text.ends_with(&cause) {
                text.push_str(": ");
                text.push_str(&cause);
            }
        }
        Some(text)
    })
}

/// The name of the type replaces the text of an error whose `Display` fails or panics.
fn or_type<E: ?Sized>(text: impl FnOnce() -> Option<String>) -> String {
    let text = catch("Display", text).flatten();
    text.unwrap_or_else(|| std::any::type_name::<E>().to_owned())
}

/// Runs code of the program. `None`: it has panicked.
pub(crate) fn catch<T>(function: &str, run: impl FnOnce() -> T) -> Option<T> {
    let result = catch_unwind(AssertUnwindSafe(run)).ok();
    if result.is_none() {
        tracing::error!(
            function,
            "a function of the program has panicked; the client continues"
        );
    }
    result
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Failed {
        text: &'static str,
        #[source]
        cause: Option<io::Error>,
    }

    #[test]
    fn a_reason_has_the_causes_once() {
        let refused = || Some(io::Error::other("refused by http://bank/"));
        let error = Failed {
            text: "could not pay",
            cause: refused(),
        };
        assert_eq!(of_error(&error), "could not pay: refused by http://bank/");
        assert_eq!(of_text(&error), "could not pay");
        let error = anyhow::Error::from(error).context("no dinner");
        let expected = "no dinner: could not pay: refused by http://bank/";
        assert_eq!(of_text(&error), expected);
        assert_eq!(of_error(&*error), expected);

        let repeats = Failed {
            text: "failed: timeout",
            cause: Some(io::Error::other("timeout")),
        };
        assert_eq!(of_error(&repeats), "failed: timeout");
    }
}
