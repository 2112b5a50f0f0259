//! `brama top`: the nodes, and the circuits that are not closed, on a screen that is kept up to
//! date.

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::time::Duration;

use brama_proto::v1;
use clap::Args;
use comfy_table::{ContentArrangement, Table};
use crossterm::style::{Color, PrintStyledContent, StyledContent, Stylize as _};
use crossterm::terminal::ClearType;
use crossterm::{cursor, execute, queue, terminal};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, try_join3};
use tokio::sync::mpsc;
use unicode_width::UnicodeWidthChar as _;

use super::connection::Connection;
use super::format;
use crate::exit::{CommandError, CommandResult};
use crate::unicode;

/// The pause between two updates.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of lines that the keys for pages scroll.
const PAGE: usize = 10;
/// The largest page of circuits.
const MAX_CIRCUITS: u32 = 1000;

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
        let Overview { head, circuits } = Overview::load(&args).await?;
        let mut out = io::stdout().lock();
        for line in head.iter().chain(circuits.iter().map(|circuit| &circuit.line)) {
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
    let mut update: LocalBoxFuture<'_, _> = Overview::load(args).boxed_local();
    loop {
        tokio::select! {
            result = &mut update => {
                match result {
                    Ok(overview) => (screen.overview, screen.problem) = (overview, None),
                    Err(error) => screen.problem = error.message,
                }
                let next = async {
                    tokio::time::sleep(INTERVAL).await;
                    Overview::load(args).await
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

/// What the command shows, as lines.
#[derive(Default)]
struct Overview {
    /// The cluster, its nodes, and the names of the columns for circuits.
    head: Vec<String>,
    circuits: Vec<CircuitLine>,
}

struct CircuitLine {
    line: String,
    state: v1::State,
}

impl Overview {
    async fn load(args: &Top) -> Result<Self, CommandError> {
        let unhealthy = v1::ListRequest {
            scope: args.scope.clone(),
            states: vec![v1::State::Open.into(), v1::State::HalfOpen.into()],
            page_size: MAX_CIRCUITS,
            ..Default::default()
        };
        let modes = [v1::Mode::ForcedClosed, v1::Mode::MetricsOnly];
        let closed_by_mode = v1::ListRequest {
            states: vec![v1::State::Closed.into()],
            selector: Some(v1::Selector {
                modes: modes.map(Into::into).into(),
                ..Default::default()
            }),
            ..unhealthy.clone()
        };
        let connection = &args.connection;
        let (nodes, mut circuits, closed) = try_join3(
            connection.call(v1::ListNodesRequest {}),
            connection.call(unhealthy),
            connection.call(closed_by_mode),
        )
        .await?;
        // Older nodes do not know selectors, and return all closed circuits.
        let mut with_mode = closed.circuits;
        with_mode.retain(|circuit| circuit.mode.is_some());
        if !with_mode.is_empty() && circuits.next_page_token.is_empty() {
            circuits.next_page_token = closed.next_page_token;
        }
        circuits.circuits.extend(with_mode);
        Ok(Self::new(&nodes.nodes, &circuits))
    }

    fn new(nodes: &[v1::Node], page: &v1::ListResponse) -> Self {
        let mut head = vec![summary(nodes), String::new()];
        head.extend(format::table_lines(&nodes_table(nodes)));
        head.push(String::new());
        let more = if page.next_page_token.is_empty() {
            ""
        } else {
            "more than "
        };
        let count = format::count(page.circuits.len() as u64, "circuit");
        if page.circuits.is_empty() {
            head.push("no circuit is open or half-open".to_owned());
            return Self {
                head,
                circuits: Vec::new(),
            };
        }
        let has_closed = page
            .circuits
            .iter()
            .any(|circuit| circuit.state() == v1::State::Closed);
        let kinds = if has_closed {
            "open, half-open or with a mode"
        } else {
            "open or half-open"
        };
        head.push(format!("{more}{count} {kinds}:"));
        let table = circuits_table(page);
        let mut lines = format::table_lines(&table);
        head.extend(lines.next());
        let states = page.circuits.iter().map(v1::Circuit::state);
        let circuits = lines.zip(states).map(|(line, state)| CircuitLine { line, state });
        let mut circuits: Vec<_> = circuits.collect();
        // Stable: the circuits of each state stay sorted by name.
        circuits.sort_by_key(|circuit| match circuit.state {
            v1::State::Open => 0,
            v1::State::HalfOpen => 1,
            _ => 2,
        });
        Self { head, circuits }
    }
}

fn summary(nodes: &[v1::Node]) -> String {
    let mut statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let Some(known) = statuses
        .clone()
        .max_by_key(|status| (status.has_quorum, status.term))
    else {
        return "no node responds".to_owned();
    };
    let leader = match statuses.find(|status| status.role() == v1::Role::Leader && status.has_quorum) {
        Some(leader) => format!(
            "node {} is the leader",
            leader.header.as_ref().map_or(0, |header| header.node_id)
        ),
        None => "no leader".to_owned(),
    };
    format!(
        "cluster {}: {leader}, {}, {}",
        unicode::escape_text(&known.cluster_name),
        format::count(known.circuits, "circuit"),
        format::count(known.sessions, "session")
    )
}

fn nodes_table(nodes: &[v1::Node]) -> Table {
    let mut table = format::table([
        "NODE",
        "CLIENTS",
        "ROLE",
        "BEHIND",
        "DISK",
        "SUBSCRIBERS",
        "VERSION",
    ]);
    table.set_content_arrangement(ContentArrangement::Disabled);
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let committed = statuses.map(|status| status.committed_index).max().unwrap_or(0);
    for node in nodes {
        let address = unicode::escape_text(&node.client_address).into_owned();
        let mut row = vec![node.node_id.to_string(), address];
        match &node.status {
            Some(status) => row.extend([
                super::cluster::role(status.role()).to_owned(),
                committed.saturating_sub(status.applied_index).to_string(),
                disk(status.disk()).to_owned(),
                status.subscribers.to_string(),
                status.version.clone(),
            ]),
            None => row.push(unicode::escape_text(node.problem()).into_owned()),
        }
        table.add_row(row);
    }
    table
}

fn circuits_table(page: &v1::ListResponse) -> Table {
    let now = format::cluster_time(page.header.as_ref());
    let mut table = format::table(["CIRCUIT", "STATE", "LAST REASON"]);
    table.set_content_arrangement(ContentArrangement::Disabled);
    for circuit in &page.circuits {
        table.add_row([
            format::circuit_name(circuit.name.as_ref()),
            format::circuit_state(circuit, now),
            match &circuit.mode {
                Some(mode) => format::mode_origin(mode, now),
                None => unicode::escape_text(circuit.last_reason()).into_owned(),
            },
        ]);
    }
    table
}

fn disk(disk: v1::Disk) -> &'static str {
    match disk {
        v1::Disk::Ok => "ok",
        v1::Disk::Low => "almost full",
        v1::Disk::Slow => "no response",
        v1::Disk::Full => "full",
        _ => "-",
    }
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
        let circuits = &self.overview.circuits;
        self.scrolled = self.scrolled.min(circuits.len().saturating_sub(1));
        let plain = |line: &str| line.to_owned().stylize();
        let problem = self.problem.as_ref().map(|problem| {
            let text = format!("not up to date: {}", unicode::escape_text(problem));
            text.with(Color::Red)
        });
        let help = "q: quit, arrow keys: scroll".to_owned().with(Color::DarkGrey);
        let lines = [problem.unwrap_or(help)]
            .into_iter()
            .chain(self.overview.head.iter().map(|line| plain(line)))
            .chain(
                circuits
                    .iter()
                    .skip(self.scrolled)
                    .map(|circuit| match circuit.state {
                        v1::State::Open => circuit.line.clone().with(Color::Red),
                        _ => circuit.line.clone().with(Color::Yellow),
                    }),
            );
        // Written at once, so that the screen does not flicker.
        let mut frame = Vec::new();
        for (row, line) in (0..height).zip(lines) {
            let text = StyledContent::new(
                *line.style(),
                cut(line.content(), usize::from(width).saturating_sub(1)),
            );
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
}
