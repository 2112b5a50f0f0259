//! The tests of the last release that differ from today's, against the current client.
//!
//! `scripts/run-tests 2 :released_tests` takes them from the git history, and runs them.

#![allow(warnings, reason = "nobody can change the code of a release")]

#[path = "client/support/mod.rs"]
mod support;

include!(concat!(env!("CARGO_TARGET_TMPDIR"), "/released-tests/modules"));
