//! `brama top`: the nodes, and the circuits that are not closed or have calls, on a screen that is
//! kept up to date.

mod circuits;
mod nodes;
mod overview;

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::time::Duration;

use clap::Args;
use crossterm::style::{Color, PrintStyledContent, StyledContent, Stylize as _};
use crossterm::terminal::ClearType;
use crossterm::{cursor, execute, queue, terminal};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use self::circuits::Health;
use self::overview::Overview;
use super::connection::Connection;
use crate::exit::{CommandError, CommandResult};
use crate::unicode;

/// The pause between two updates.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of lines that the keys for pages scroll.
const PAGE: usize = 10;

/// `brama top ..`
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Only circuits with this scope, or "" for circuits without one
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
    /// Print everything once, and exit; the default if the output is not a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn top(args: Top) -> CommandResult {
    if args.connection.json {
        let error = CommandError::usage("`brama top` prints no JSON");
        return Err(error.with_hint("use `brama list --json` or `brama cluster status --json`"));
    }
    if args.once || !io::stdout().is_terminal() {
        let overview = Overview::load(&args, None).await?;
        let mut out = io::stdout().lock();
        let circuits = overview.circuits.iter().map(|circuit| &circuit.line);
        for line in overview.warnings.iter().chain(&overview.head).chain(circuits) {
            writeln!(out, "{line}")?;
        }
        return Ok(out.flush()?);
    }
    // Closed before an error is printed.
    let mut screen = Screen::open()?;
    run(&args, &mut screen).await
}

/// Updates the screen until the user ends the command.
async fn run(args: &Top, screen: &mut Screen) -> CommandResult {
    let mut keys = keys();
    let load = async || {
        // A long name must not push the figures and the reasons off the screen.
        let name_width = terminal::size().ok().map(|(width, _)| usize::from(width) / 3);
        Overview::load(args, name_width).await
    };
    let mut update: LocalBoxFuture<'_, _> = load().boxed_local();
    loop {
        tokio::select! {
            result = &mut update => {
                match result {
                    Ok(overview) => (screen.overview, screen.problem) = (overview, None),
                    Err(error) => screen.problem = error.message,
                }
                let next = async {
                    tokio::time::sleep(INTERVAL).await;
                    load().await
                };
                update = next.boxed_local();
            }
            key = keys.recv() => match key {
                Some(Key::End) | None => return Ok(()),
                Some(key) => screen.scroll(&key),
            },
        }
        screen.draw()?;
    }
}

/// A key that does something.
#[derive(Debug, PartialEq)]
enum Key {
    End,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
}

impl Key {
    /// The key that sends these bytes.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes {
            // Ctrl-C is a key here, not a signal. The last one is Escape.
            b"q" | b"\x03" | b"\x1b" => Some(Self::End),
            b"\x1b[A" => Some(Self::Up),
            b"\x1b[B" => Some(Self::Down),
            b"\x1b[5~" => Some(Self::PageUp),
            b"\x1b[6~" => Some(Self::PageDown),
            b"\x1b[H" | b"\x1b[1~" => Some(Self::Home),
            _ => None,
        }
    }
}

/// Reads keys from the terminal. The thread ends with the process: nothing else interrupts its
/// read.
fn keys() -> mpsc::Receiver<Key> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut bytes = [0; 16];
        while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
            if let Some(key) = Key::from_bytes(&bytes[..count])
                && sender.blocking_send(key).is_err()
            {
                break;
            }
        }
    });
    receiver
}

/// The terminal, whose former content comes back when this is dropped.
struct Screen {
    overview: Overview,
    /// Why the last update failed.
    problem: Option<String>,
    /// The number of circuits above the first visible one.
    scrolled: usize,
}

impl Screen {
    fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self {
            overview: Overview {
                head: vec!["connecting ..".to_owned()],
                ..Overview::default()
            },
            problem: None,
            scrolled: 0,
        };
        execute!(io::stdout(), terminal::EnterAlternateScreen, cursor::Hide)?;
        Ok(screen)
    }

    fn scroll(&mut self, key: &Key) {
        self.scrolled = match key {
            Key::Up => self.scrolled.saturating_sub(1),
            Key::Down => self.scrolled + 1,
            Key::PageUp => self.scrolled.saturating_sub(PAGE),
            Key::PageDown => self.scrolled + PAGE,
            Key::Home | Key::End => 0,
        };
    }

    fn draw(&mut self) -> io::Result<()> {
        let (width, height) = terminal::size()?;
        let width = usize::from(width).saturating_sub(1);
        let circuits = &self.overview.circuits;
        self.scrolled = self.scrolled.min(circuits.len().saturating_sub(1));
        let plain = |line: &str| line.to_owned().stylize();
        let problem = self.problem.as_ref().map(|problem| {
            let text = format!("not up to date: {}", unicode::escape_text(problem));
            text.with(Color::Red)
        });
        let help = "q: quit, arrow keys: scroll".to_owned().with(Color::DarkGrey);
        let warnings = self.overview.warnings.iter();
        let warnings = warnings.flat_map(|warning| wrapped(warning, width));
        let lines = [problem.unwrap_or(help)]
            .into_iter()
            .chain(warnings.map(|line| line.with(Color::Yellow)))
            .chain(self.overview.head.iter().map(|line| plain(line)))
            .chain(
                circuits
                    .iter()
                    .skip(self.scrolled)
                    .map(|circuit| match circuit.health {
                        Health::Open => circuit.line.clone().with(Color::Red),
                        Health::Good => plain(&circuit.line),
                        _ => circuit.line.clone().with(Color::Yellow),
                    }),
            );
        // Written at once, so that the screen does not flicker.
        let mut frame = Vec::new();
        for (row, line) in (0..height).zip(lines) {
            let text = StyledContent::new(*line.style(), cut(line.content(), width));
            queue!(frame, cursor::MoveTo(0, row), PrintStyledContent(text))?;
            queue!(frame, terminal::Clear(ClearType::UntilNewLine))?;
        }
        queue!(frame, terminal::Clear(ClearType::FromCursorDown))?;
        let mut out = io::stdout().lock();
        out.write_all(&frame)?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The process ends now, so there is no use in reporting an error.
        let _ = execute!(io::stdout(), cursor::Show, terminal::LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

/// The start of a line, as far as it fits into this number of columns.
fn cut(line: &str, width: usize) -> &str {
    let mut used = 0;
    let too_long = line.char_indices().find(|(_, letter)| {
        used += letter.width().unwrap_or(0);
        used > width
    });
    too_long.map_or(line, |(end, _)| &line[..end])
}

/// A text as lines of at most this width, as far as its words allow.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_at_the_width_of_the_terminal() {
        assert_eq!(cut("payment", 7), "payment");
        assert_eq!(cut("payment", 3), "pay");
        assert_eq!(cut("支付服务", 5), "支付");
        assert_eq!(cut("", 0), "");
    }

    #[test]
    fn warnings_continue_on_the_next_line() {
        let lines = wrapped("the certificate expires in 3 days", 15);
        assert_eq!(lines, ["the certificate", "expires in 3", "days"]);
    }
}
