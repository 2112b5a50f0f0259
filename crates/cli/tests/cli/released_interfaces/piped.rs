//! Text in a pipe is an interface. `piped.txt` of a release has what each command prints.
//!
//! A table gains columns only at its end, a short answer gains no line, and a long one keeps its
//! lines in their order. Words with digits, and the others in [`VARYING`], can differ.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{NODE_TIMEOUT, Session, last_release};

/// The most lines of a short answer.
const SHORT: usize = 3;
/// These words depend on the time, or on an election.
const VARYING: [&str; 6] = ["-", "healthy", "failing", "leader", "follower", "now"];
/// These commands serve, ask a person, or print a file for another program.
const WITHOUT_TEXT: [&str; 7] = [
    "dev",
    "serve",
    "proxy",
    "try-backup",
    "recover",
    "completions",
    "man",
];
/// The commands that show what a node learns a moment after a change.
const OF_NODES: [&str; 7] = [
    "list",
    "top",
    "clients",
    "incidents",
    "audit",
    "cluster status",
    "webhook list",
];

/// With `BRAMA_RECORDED_RELEASE`, it also writes the output of new commands into the file.
#[test]
fn commands_print_as_in_the_last_release() {
    let recorded = std::env::var_os("BRAMA_RECORDED_RELEASE").map(PathBuf::from);
    let release = recorded.clone().unwrap_or_else(last_release);
    let file = fs::read_to_string(release.join("piped.txt")).expect("a recording");
    let (mut session, mut errors) = (Session::start(&release), Vec::new());
    let mut entries = file.split("\n$ ");
    let mut recording = entries.next().expect("a comment").to_owned();
    for entry in entries {
        let (command, expected) = entry.split_once('\n').unwrap_or((entry, ""));
        let is_new = recorded.is_some() && expected.trim().is_empty();
        let shows_nodes = OF_NODES
            .iter()
            .any(|name| command.starts_with(&format!("brama {name}")));
        let end = Instant::now() + if is_new { NODE_TIMEOUT / 10 } else { NODE_TIMEOUT };
        let mut text = session.piped(command);
        while shows_nodes && !keeps(expected, &text) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(100));
            text = session.piped(command);
        }
        if !is_new && !keeps(expected, &text) {
            errors.push(format!("$ {command}\n{expected}--- is now:\n{text}"));
        }
        recording += &format!("\n$ {command}\n{text}");
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    if recorded.is_some() {
        assert_has_each_command(&session, &file);
        fs::write(release.join("piped.txt"), recording).expect("written");
    }
}

fn assert_has_each_command(session: &Session, file: &str) {
    let help = session.output_of("brama --help").out;
    let names = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for name in names.filter(|name| name.starts_with(char::is_lowercase) && !WITHOUT_TEXT.contains(name)) {
        assert!(
            file.contains(&format!("\n$ brama {name}")),
            "piped.txt lacks `brama {name}`"
        );
    }
}

impl Session {
    /// What a command prints, without the names of this machine. HTTP and JSON only prepare others.
    fn piped(&mut self, command: &str) -> String {
        if command.starts_with("HTTP ") || command.ends_with("--json") {
            self.respond(command, &[]);
            return String::new();
        }
        let output = self.output_of(command);
        let hide = |text: String, path: &Path| text.replace(&*path.to_string_lossy(), "FOLDER");
        let text = hide(hide(output.out, self.files.path()), &self.folder);
        let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let text = text.replace(&format!("brama@{}", host.trim()), "brama@HOST");
        match output.code {
            0 if text.starts_with("whsec_") && text.lines().count() == 1 => "whsec_SECRET\n".to_owned(),
            0 => text,
            code => format!("{text}? {code}\n"),
        }
    }
}

/// The lines of a text as their cells, which two spaces separate.
fn shape(text: &str) -> Vec<Vec<String>> {
    let cell = |cell: &str| {
        let varies = |word: &str| word.contains(|c: char| c.is_ascii_digit()) || VARYING.contains(&word);
        let mut words: Vec<_> = cell
            .split_whitespace()
            .map(|word| if varies(word) { "*" } else { word })
            .collect();
        // A time has one word or several.
        words.dedup_by(|a, b| *a == "*" && *b == "*");
        words.join(" ")
    };
    let cells = |line: &str| {
        line.split("  ")
            .map(cell)
            .filter(|cell| !cell.is_empty())
            .collect()
    };
    text.trim_end().lines().map(cells).collect()
}

/// Whether a script that reads the old text can read the new one.
fn keeps(old: &str, new: &str) -> bool {
    let (old, new) = (shape(old), shape(new));
    let (mut lines, mut is_in_table) = (new.iter(), false);
    (old.len() > SHORT || old.len() == new.len())
        && old.iter().all(|cells| {
            let is_head = cells.len() > 1 && !cells.concat().contains(char::is_lowercase);
            is_in_table = is_head || (is_in_table && !cells.is_empty());
            lines.any(|line| line == cells || (is_in_table && line.starts_with(cells)))
        })
}

#[test]
fn only_a_last_column_and_a_line_of_a_long_answer_can_be_added() {
    let table = "NAME  STATE\npay   open for 3s\n";
    assert!(keeps(
        table,
        "NAME  STATE           CONDITION\npay   open for 1m 2s  down\n"
    ));
    assert!(!keeps(
        table,
        "NAME  CONDITION  STATE\npay   down       open for 3s\n"
    ));
    assert!(!keeps(table, "NAME\npay\n"));
    assert!(!keeps(
        "available: closed\n",
        "available: closed\ncondition: down\n"
    ));
    assert!(!keeps("available: closed\n", "available: closed  down\n"));
    assert!(keeps("a\nb\nc\nd\n", "a\nb\nnew\nc\nd\n") && !keeps("a\nb\nc\nd\n", "b\na\nc\nd\n"));
}
