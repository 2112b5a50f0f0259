//! Prints a line for each step of the scenario and, on a terminal, a status line below them.

use std::io::{IsTerminal, Write};
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colour {
    Bold,
    Dim,
    Red,
    Green,
    Yellow,
    Cyan,
}

pub(crate) struct Terminal {
    started: Instant,
    /// Whether standard output is a terminal.
    interactive: bool,
    colours: bool,
    status: String,
}

impl Terminal {
    pub(crate) fn new() -> Self {
        let interactive = std::io::stdout().is_terminal();
        let colours = interactive && std::env::var_os("NO_COLOR").is_none();
        Self {
            started: Instant::now(),
            interactive,
            colours,
            status: String::new(),
        }
    }

    pub(crate) fn has_status_line(&self) -> bool {
        self.interactive
    }

    /// Returns the text in this colour, or unchanged if colours are off.
    pub(crate) fn paint(&self, colour: Colour, text: &str) -> String {
        let code = match colour {
            Colour::Bold => "1",
            Colour::Dim => "2",
            Colour::Red => "31",
            Colour::Green => "32",
            Colour::Yellow => "33",
            Colour::Cyan => "36",
        };
        if self.colours {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }

    /// Prints the title of a scenario, and the lines that introduce it.
    pub(crate) fn print_title(&self, title: &str, lines: &[&str]) {
        self.print_heading(title);
        for line in lines {
            self.print(format!("  {line}").trim_end());
        }
        self.print("");
    }

    pub(crate) fn print_heading(&self, text: &str) {
        self.print(&format!("\n  {}", self.paint(Colour::Bold, text)));
    }

    /// Prints a step of the scenario, with the time since the start.
    pub(crate) fn print_step(&self, colour: Colour, symbol: char, text: &str) {
        let time = format!("{:5.1}s ", self.started.elapsed().as_secs_f64());
        self.print_after(&time, colour, symbol, text);
    }

    /// Prints a text after a symbol.
    pub(crate) fn print_item(&self, colour: Colour, symbol: char, text: &str) {
        self.print_after("", colour, symbol, text);
    }

    /// On a terminal, a long text continues below its first word.
    fn print_after(&self, margin: &str, colour: Colour, symbol: char, text: &str) {
        let indent = margin.len() + 5;
        let lines = match self.columns() {
            Some(columns) => wrap(text, columns.saturating_sub(indent)),
            None => vec![text.to_owned()],
        };
        let text = lines.join(&format!("\n{:indent$}", ""));
        let (margin, symbol) = (
            self.paint(Colour::Dim, margin),
            self.paint(colour, &symbol.to_string()),
        );
        self.print(&format!("  {margin}{symbol}  {text}"));
    }

    /// The width of the terminal; `None` if the output is no terminal, or has no known width.
    fn columns(&self) -> Option<usize> {
        let (columns, _) = self.interactive.then(crossterm::terminal::size)?.ok()?;
        (columns > 0).then_some(columns.into())
    }

    /// Prints a line above the status line.
    pub(crate) fn print(&self, text: &str) {
        if self.interactive && !self.status.is_empty() {
            self.write(&format!("\r\x1b[2K{text}\n{}", self.status));
        } else {
            self.write(&format!("{text}\n"));
        }
    }

    pub(crate) fn set_status(&mut self, text: String) {
        if self.interactive {
            // A line that wraps cannot be overwritten, so the terminal cuts this one off instead.
            self.status = format!("\x1b[?7l{text}\x1b[?7h");
            self.write(&format!("\r\x1b[2K{}", self.status));
        }
    }

    pub(crate) fn clear_status(&mut self) {
        if self.interactive && !self.status.is_empty() {
            self.status.clear();
            self.write("\r\x1b[2K");
        }
    }

    /// Ignores errors: the checks continue even if standard output is closed.
    fn write(&self, text: &str) {
        let mut out = std::io::stdout().lock();
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.clear_status();
    }
}

/// Splits a text into lines of at most `width` characters. A longer word gets a line of its own.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
