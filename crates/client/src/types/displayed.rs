//! Lets a rejection say that it is being displayed. A guarded call knows only that its error
//! implements `Display`, and recognizes a wrapped rejection in this way.

use std::cell::Cell;

thread_local! {
    /// Set if the last error was a [`NotMade`](crate::NotMade): whether its circuit was half-open.
    pub(crate) static NOT_MADE: Cell<Option<bool>> = const { Cell::new(None) };
}
