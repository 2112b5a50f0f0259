//! Ends a tool quietly when the reader of its output has gone, as in `scripts/bench cases | head`.
//!
//! The demo does not depend on the harness, and includes this file with `#[path]`.

use std::panic::{self, AssertUnwindSafe};
use std::process::{ExitCode, Termination};
use std::sync::atomic::{AtomicBool, Ordering};

/// The exit code that a shell shows after SIGPIPE. With 0, a check that was cut short would pass.
const EXIT_CODE: u8 = 141;

/// Runs `main`. If `println!` finds its pipe closed, returns 141 and prints no error.
///
/// The stack still unwinds, so the tool ends its processes and removes its files.
pub fn end_quietly<T: Termination>(main: impl FnOnce() -> T) -> ExitCode {
    static IS_CLOSED: AtomicBool = AtomicBool::new(false);
    let usual_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let message = info.payload_as_str().unwrap_or_default();
        if message.starts_with("failed printing to std") && message.contains("Broken pipe") {
            IS_CLOSED.store(true, Ordering::Relaxed);
        } else if !IS_CLOSED.load(Ordering::Relaxed) {
            usual_hook(info);
        }
    }));
    match panic::catch_unwind(AssertUnwindSafe(main)) {
        _ if IS_CLOSED.load(Ordering::Relaxed) => ExitCode::from(EXIT_CODE),
        Ok(result) => result.report(),
        Err(payload) => panic::resume_unwind(payload),
    }
}
