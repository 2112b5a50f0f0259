//! The checks at the end of a scenario, which decide the exit code of the demo.

use crate::terminal::{Colour, Terminal};

#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(crate) passed: bool,
    pub(crate) text: String,
}

/// Prints each check, and the number of those that have failed.
pub(crate) fn print(terminal: &Terminal, checks: &[Check]) {
    for check in checks {
        match check.passed {
            true => terminal.print_item(Colour::Green, '✓', &check.text),
            false => terminal.print_item(Colour::Red, '✗', &check.text),
        }
    }
    terminal.print("");
    let total = checks.len();
    let failed = checks.iter().filter(|check| !check.passed).count();
    terminal.print(&match failed {
        0 => terminal.paint(Colour::Bold, &format!("  all {total} checks passed")),
        _ => terminal.paint(Colour::Red, &format!("  {failed} of {total} checks failed")),
    });
}
