//! `brama top`: the nodes, and the circuits that are not healthy or have calls, on a screen that is
//! kept up to date.

mod args;
mod nodes;
mod overview;

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::time::{Duration, Instant};

use brama_core::status::condition::Condition;
use crossterm::style::{Color, PrintStyledContent, StyledContent, Stylize as _};
use crossterm::terminal::ClearType;
use crossterm::{cursor, execute, queue, terminal};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;

pub(crate) use self::args::Top;
use self::overview::Overview;
use crate::exit::{CommandError, CommandResult};
use crate::output::format;
use crate::unicode;
use crate::wrapping::{cut, terminal_width, wrapped};

/// The pause between two updates.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of lines that the keys for pages scroll.
const PAGE: usize = 10;

pub(crate) async fn top(args: Top) -> CommandResult {
    if args.connection.json {
        let error = CommandError::usage("`brama top` prints no JSON");
        return Err(error.with_hint("use `brama list --json` or `brama cluster status --json`"));
    }
    if args.once || !io::stdout().is_terminal() {
        let overview = Overview::load(&args, terminal_width()).await?;
        let mut out = io::stdout().lock();
        let circuits = overview.circuits.iter().map(|circuit| &circuit.text);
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
    // The screen leaves its last column empty.
    let load = async || Overview::load(args, terminal_width().map(|width| width - 1)).await;
    let mut update: LocalBoxFuture<'_, _> = load().boxed_local();
    loop {
        tokio::select! {
            result = &mut update => {
                match result {
                    Ok(overview) => {
                        (screen.overview, screen.problem) = (overview, None);
                        screen.updated_at = Some(Instant::now());
                    }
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
    /// When the overview was read.
    updated_at: Option<Instant>,
    /// The number of lines of circuits above the first visible one.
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
            updated_at: None,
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
            let age = self.updated_at.map(|at| format::duration(at.elapsed()));
            let age = age.map(|age| format!(", this is how it was {age} ago"));
            let text = format!(
                "not up to date{}: {}",
                age.unwrap_or_default(),
                unicode::escape_text(problem)
            );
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
                    .map(|circuit| match circuit.condition {
                        Condition::Down => circuit.text.clone().with(Color::Red),
                        Condition::Healthy => plain(&circuit.text),
                        _ => circuit.text.clone().with(Color::Yellow),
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
