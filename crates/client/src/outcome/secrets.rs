//! Makes the reason that the fleet may read from a text, as "Reasons" in docs/internals/protocol.md
//! says.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use brama_core::limits::MAX_REASON_BYTES;
use brama_core::types::text::cut;
use regex_lite::{Captures, Regex};

use crate::outcome::url_secrets;

/// Only this much of a line is read.
const MAX_LINE_BYTES: usize = 2048;

/// Names for parts of the [`LABELS`]. A part may use those after it.
const PARTS: [(&str, &str); 7] = [
    (
        "KEY",
        "password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key",
    ),
    ("HEADER", "authorization|cookie"),
    ("FIELD", "auth|bearer|credentials?|userinfo|query"),
    (
        "CLOSED",
        r#"(?:b|~c|Some)?(?:QUOTED|[\[{(](?:QUOTED|[^\]})"'])*[\]})]?)"#,
    ),
    ("QUOTED", r#""(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?"#),
    ("BARE", r#"[^ ]*[^ )\]}>.,;:'"\\]"#),
    ("IS", r#"(?:\\?["'])? *(?:=>|=|:) *"#),
];

/// Group 1 is a label. What follows it in the match is a secret, except for group 2.
const LABELS: [&str; 6] = [
    r"(Command )'(?:.*'( (?:returned|timed out|died) )|.*)",
    r"(Command failed: |\[SQL: |\[parameters: |input_value=).+",
    r#"(?i)((?:KEY|HEADER|FIELD)(?:IS|["'], *)|:bearer, *|header value:? |Headers\.\w+: )CLOSED"#,
    r"(?i)((?:HEADER)IS)(?:\*\*\*|[^ ].*)",
    r#"(?i)/token["']?: |(?:KEY)::|((?:KEY)IS)(?:\*\*\*|BARE)"#,
    r"(?i)((?:\bbearer|--password|--token) +)(?:\*\*\*|CLOSED|BARE)",
];

/// Each label has one of these words. Most lines have none, and need no regular expression.
const LABEL_WORDS: [&str; 16] = [
    "command ",
    "[sql",
    "[parameters",
    "input_value",
    "pass",
    "pwd",
    "secret",
    "token",
    "key",
    "auth",
    "cookie",
    "bearer",
    "credential",
    "userinfo",
    "query",
    "header",
];

static EXPRESSIONS: LazyLock<[Regex; 6]> = LazyLock::new(|| {
    LABELS.map(|label| {
        let expand = |label: String, (name, part): &(&str, &str)| label.replace(name, &format!("(?:{part})"));
        Regex::new(&PARTS.iter().fold(label.to_owned(), expand)).expect("the expressions are valid")
    })
});

/// The reason of a failure. Most reasons are never reported, so secrets are removed at the report.
#[derive(Clone, Debug)]
pub(crate) enum Reason {
    /// The fleet may read it.
    Public(Arc<str>),
    /// A short text of the program, which can have secrets.
    Private(Arc<str>),
}

impl Reason {
    /// `None`: the text is blank.
    pub(crate) fn of_text(text: &str) -> Option<Self> {
        if text.trim_ascii().is_empty() {
            None
        } else if text.len() > MAX_LINE_BYTES {
            Some(Self::Public(removed(text).into()))
        } else {
            Some(Self::Private(text.into()))
        }
    }

    /// The text that the fleet may read. `None`: nothing is left of it.
    pub(crate) fn into_public(self) -> Option<Arc<str>> {
        let text = match self {
            Self::Public(text) => text,
            Self::Private(text) => removed(&text).into(),
        };
        (!text.is_empty()).then_some(text)
    }
}

/// The reason, cut between two characters if it is too long.
pub(crate) fn fitting_reason(reason: &str) -> Arc<str> {
    Arc::from(cut(reason, MAX_REASON_BYTES))
}

/// The first line of `text` without secrets, in at most 1 KiB.
pub(crate) fn removed(text: &str) -> String {
    let mut reason = without_labelled(url_secrets::removed(&first_line(text)));
    reason.truncate(cut(&reason, MAX_REASON_BYTES).trim_end_matches(' ').len());
    reason
}

fn first_line(text: &str) -> String {
    let text = text.trim_start_matches([' ', '\t', '\r', '\n']);
    let line = text.split(['\r', '\n']).next().unwrap_or_default();
    let mut kept = cut(line, MAX_LINE_BYTES).replace(char::is_control, " ");
    if line.len() > MAX_LINE_BYTES {
        // The missing end of the last word may show that its beginning is a password.
        kept.truncate(kept.rfind(' ').unwrap_or(0));
        kept.push(' ');
    }
    kept
}

fn without_labelled(mut line: String) -> String {
    let lowercase = line.to_ascii_lowercase();
    if !LABEL_WORDS.iter().any(|word| lowercase.contains(word)) {
        return line;
    }
    let hide = |found: &Captures<'_>| match found.get(1) {
        Some(label) => format!(
            "{}***{}",
            label.as_str(),
            found.get(2).map_or("", |end| end.as_str())
        ),
        None => found[0].to_owned(),
    };
    for expression in &*EXPRESSIONS {
        if let Cow::Owned(cleaned) = expression.replace_all(&line, hide) {
            line = cleaned;
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_texts_of_the_conformance_suite_have_their_reasons() {
        #[derive(serde::Deserialize)]
        struct Vector {
            text: String,
            reason: String,
        }
        let vectors = include_str!("../../../../tests/conformance/reasons.json");
        let vectors: Vec<Vector> = serde_json::from_str(vectors).unwrap();
        assert!(vectors.len() > 50);
        for Vector { text, reason } in vectors {
            assert_eq!(removed(&text), reason, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(text in "([a/:?#@%25FfCc3 =;\"ż\\\\\\[\\]\n]|://|pwd|@tcp\\(){0,40}") {
            prop_assert!(!removed(&text).contains('\n'));
        }
    }
}
