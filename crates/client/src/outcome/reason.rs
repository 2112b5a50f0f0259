//! Makes the reason of a failure from the error of a call.
//!
//! The cluster sends reasons to the whole fleet, so URLs lose what can be a secret
//! ([`crate::outcome::url_secrets`]). A reason that the program writes itself is sent as it is.

use std::error::Error;
use std::fmt::Display;

use crate::outcome::url_secrets;

/// Causes of one error. A chain of causes may have no end.
const MAX_CAUSES: usize = 16;

/// The text of an error. Errors such as `anyhow::Error` add their causes to it.
pub(crate) fn of_text(error: &(impl Display + ?Sized)) -> String {
    url_secrets::removed(&format!("{error:#}"))
}

/// The text of an error and its causes.
pub(crate) fn of_error(error: &(impl Error + ?Sized)) -> String {
    let mut text = error.to_string();
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    for cause in causes.take(MAX_CAUSES) {
        let cause = cause.to_string();
        // Many errors have the text of their cause in their own.
        if !text.ends_with(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    url_secrets::removed(&text)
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
    fn a_reason_has_the_causes_once_and_no_secrets() {
        let refused = || Some(io::Error::other("refused by http://a:b@bank/?key=1"));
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
