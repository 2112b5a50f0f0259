//! The reason of a failure in a function behind `#[circuit_breaker]`.
//!
//! The macro does not know the type of the function's error, but the compiler does when it compiles
//! the function: `(&&&ErrorRef(error)).reason()` calls the first of these methods that the type
//! supports, because the compiler prefers methods that need fewer dereferences.

use std::error::Error;
use std::fmt::Display;
use std::ops::Deref;

use crate::outcome::classified::Classified;

/// The error of a guarded function.
#[derive(Clone, Copy, Debug)]
pub struct ErrorRef<'a, E>(pub &'a E);

/// The first choice: the text of the error and its causes.
pub trait ReasonOfError {
    /// What the error means, with its reason.
    fn reason(&self) -> Classified;
}

/// The second choice, for `Box<dyn Error>` and `anyhow::Error`.
pub trait ReasonOfPointer {
    /// What the error means, with its reason.
    fn reason(&self) -> Classified;
}

/// The last choice.
pub trait ReasonOfText {
    /// What the error means, with its reason.
    fn reason(&self) -> Classified;
}

impl<E: Error> ReasonOfError for &&ErrorRef<'_, E> {
    fn reason(&self) -> Classified {
        Classified::from_error(self.0)
    }
}

impl<E: Deref<Target: Error>> ReasonOfPointer for &ErrorRef<'_, E> {
    fn reason(&self) -> Classified {
        Classified::from_error(&**self.0)
    }
}

impl<E: Display> ReasonOfText for ErrorRef<'_, E> {
    fn reason(&self) -> Classified {
        Classified::of_text(self.0)
    }
}
