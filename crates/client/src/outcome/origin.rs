//! Tells an error's text, which stays in this process, from a reason that the program states.
//!
//! A [`Classified`](crate::Classified) has room only for a text. So the thread remembers the origin
//! of the last text that the client has made from an error.

use std::any::type_name;
use std::cell::Cell;
use std::error::Error;
use std::hash::BuildHasher;

use brama_core::Name;
use rustc_hash::FxBuildHasher;

use crate::outcome::facts::debug_text;
use crate::outcome::reason::{MAX_CAUSES, catch};

/// The bytes of `Debug` in which the name of a type or a variant must end.
const MAX_NAME_BYTES: usize = 64;
/// With these names, `Debug` says nothing about an error. The last three are those of `io::Error`.
const GENERAL_NAMES: [&str; 4] = ["Error", "Custom", "Kind", "Os"];

thread_local! {
    static OF_LAST_TEXT: Cell<Option<(Fingerprint, Origin)>> = const { Cell::new(None) };
}

/// The error that a text comes from, as far as the client has seen it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) error_type: Option<&'static str>,
    /// The name of the innermost cause: its type or its variant.
    pub(crate) cause: Option<Name>,
    /// What the system says in a cause that the text lacks, such as `ConnectionRefused`.
    pub(crate) system_code: Option<Name>,
}

/// Shows whether code of the program has changed a text, without a copy of that text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    pub(crate) fn of(text: &str) -> Self {
        Self(FxBuildHasher.hash_one(text))
    }
}

impl Origin {
    /// `text`: that of the error and its causes.
    pub(crate) fn of<E: Error + ?Sized>(error: &E, text: &str) -> Self {
        let fields = catch("source", || {
            let causes = std::iter::successors(error.source(), |&cause| cause.source());
            match causes.take(MAX_CAUSES).last() {
                Some(innermost) => debug_text(innermost, MAX_NAME_BYTES),
                None => debug_text(error, MAX_NAME_BYTES),
            }
        });
        // An error can show its message as its `Debug`.
        let says_more = |name: &&str| !GENERAL_NAMES.contains(name) && !text.contains(name);
        Self {
            error_type: Some(type_name::<E>()),
            cause: fields
                .as_deref()
                .and_then(leading_name)
                .filter(says_more)
                .map(Name::new),
            system_code: None,
        }
    }

    /// For the failure that gets this text.
    pub(crate) fn remember(self, text: &str) {
        let _ = OF_LAST_TEXT.try_with(|last| last.set(Some((Fingerprint::of(text), self))));
    }

    /// `None`: this thread has not just made the text from an error.
    pub(crate) fn take(text: Fingerprint) -> Option<Self> {
        let (last, origin) = OF_LAST_TEXT.try_with(Cell::take).ok()??;
        (last == text).then_some(origin)
    }
}

/// The name with which a derived `Debug` begins.
fn leading_name(fields: &str) -> Option<&str> {
    let rest = fields.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric());
    let has_ended = rest.starts_with('(') || rest.starts_with(" {");
    let is_whole = has_ended || (rest.is_empty() && fields.len() < MAX_NAME_BYTES);
    let name = fields.strip_suffix(rest)?;
    (is_whole && name.starts_with(|first: char| first.is_ascii_uppercase())).then_some(name)
}
