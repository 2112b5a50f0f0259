//! The directory of an operator, in which the commands of the docs run as they are written.
//!
//! Only places differ: hosts become loopback, ports free ones, and `/etc/brama` this directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use brama_harness::ports::Port;
use brama_harness::processes::command;
use brama_harness::spec::ElectionTimeout;

use crate::support::{
    COMMAND_TIMEOUT, CommandOutput, eventually, run_with_timeout, send_signal, wait_for_exit,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The code blocks of one language in a page of docs/operate, each with its heading.
pub(crate) fn all_blocks(page: &str, language: &str) -> Vec<(String, String)> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/operate")
        .join(page);
    let text = fs::read_to_string(path).unwrap();
    let (mut lines, mut heading, mut found) = (text.lines().map(str::trim), "", Vec::new());
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        } else if let Some(kind) = line.strip_prefix("```") {
            let code: Vec<_> = lines.by_ref().take_while(|line| *line != "```").collect();
            if kind == language {
                found.push((heading.to_owned(), code.join("\n") + "\n"));
            }
        }
    }
    found
}

/// All blocks below a heading. A test fails if the docs get one that it does not know.
#[track_caller]
pub(crate) fn blocks<const N: usize>(page: &str, heading: &str, language: &str) -> [String; N] {
    let below = all_blocks(page, language)
        .into_iter()
        .filter(|(found, _)| found == heading);
    below
        .map(|(_, code)| code)
        .collect::<Vec<_>>()
        .try_into()
        .expect(heading)
}

/// Dropping it ends its processes.
pub(crate) struct Site {
    folder: tempfile::TempDir,
    /// For clients and for nodes, of the nodes 1 to 4.
    ports: [[Port; 2]; 4],
    processes: BTreeMap<String, Child>,
    /// For the nodes that start from now on. With the default, node 1 leads until it hands over.
    pub(crate) election_timeout: ElectionTimeout,
    /// The nodes that start from now on multiply the timers of requests by this.
    pub(crate) timer_factor: u32,
}

impl Site {
    pub(crate) fn empty() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            ports: [(); 4].map(|()| [(); 2].map(|()| Port::reserve().unwrap())),
            processes: BTreeMap::new(),
            election_timeout: ElectionTimeout::Long,
            timer_factor: 1,
        }
    }

    /// The files of `brama init` for nodes on this machine, as it writes them.
    pub(crate) fn init_with_backups(nodes: usize) -> Self {
        let site = Self::empty();
        site.sh(&format!(
            "brama init . --host {}",
            vec!["127.0.0.1"; nodes].join(",")
        ));
        site
    }

    /// The same without the section `[backup]`, so that only the test writes backups.
    pub(crate) fn init(nodes: usize) -> Self {
        let site = Self::init_with_backups(nodes);
        site.sh(r"sed -i '/^\[backup\]/,/^$/d' node*.toml");
        site
    }

    /// Three nodes that are ready.
    pub(crate) fn started() -> Self {
        let mut site = Self::init(3);
        site.start(&[1, 2, 3]);
        site
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn edit_config(&self, id: usize, edit: impl FnOnce(&str) -> String) {
        let name = format!("node{id}.toml");
        self.write(&name, &edit(&self.read(&name)));
    }

    /// Removes `[security]`, the last section.
    pub(crate) fn remove_security(&self, id: usize) {
        self.edit_config(id, |text| text.split_once("[security]").unwrap().0.to_owned());
    }

    /// Where a node listens for clients.
    pub(crate) fn address(&self, id: usize) -> String {
        self.ports[id - 1][0].address().to_string()
    }

    pub(crate) fn endpoints(&self) -> String {
        [1, 2, 3].map(|id| self.address(id)).join(",")
    }

    /// Replaces the places in a text of the docs.
    pub(crate) fn localize(&self, text: &str) -> String {
        let mut text = text.replace("/etc/brama", self.folder.path().to_str().unwrap());
        for (id, ports) in (1..).zip(&self.ports) {
            for (kind, port) in ports.iter().enumerate() {
                for written in [
                    format!("db{id}.internal:74{kind}1"),
                    format!("127.0.0.1:74{kind}{id}"),
                ] {
                    text = text.replace(&written, &port.address().to_string());
                }
            }
        }
        text.replace(
            "brama.example.com:7401",
            &self.address(1).replace("127.0.0.1", "localhost"),
        )
    }

    /// A shell with the variables that `brama init` prints.
    fn shell(&self, script: &str) -> Command {
        let binaries = Path::new(env!("CARGO_BIN_EXE_brama")).parent().unwrap().display();
        let mut shell = command(Path::new("bash"));
        shell
            .args(["-euo", "pipefail", "-c", &self.localize(script)])
            .current_dir(self.folder.path())
            .env(
                "PATH",
                format!("{binaries}:{}:/usr/sbin", std::env::var("PATH").unwrap()),
            )
            .envs([
                ("no_proxy", "*"),
                ("TIMER_FACTOR", &self.timer_factor.to_string()),
                ("BRAMA_TIMEOUT", COMMAND_TIMEOUT),
                ("BRAMA_ENDPOINTS", &self.endpoints()),
            ]);
        if fs::metadata(self.path("admin.token")).is_ok() {
            shell.envs([("BRAMA_CA", "ca.crt"), ("BRAMA_TOKEN_FILE", "admin.token")]);
        }
        shell
    }

    #[track_caller]
    pub(crate) fn try_sh(&self, script: &str) -> CommandOutput {
        CommandOutput::of(&[script], &run_with_timeout(&mut self.shell(script), TIMEOUT))
    }

    /// Runs commands that must succeed.
    #[track_caller]
    pub(crate) fn sh(&self, script: &str) -> CommandOutput {
        self.try_sh(script).expect(0)
    }

    /// Runs a command that must end with this code, and say this on standard error.
    #[track_caller]
    pub(crate) fn says(&self, script: &str, code: i32, text: &str) {
        let done = self.try_sh(script);
        assert!(done.code == code && done.err.contains(text), "{text}: {done:?}");
    }

    /// Repeats commands until they succeed.
    pub(crate) fn until(&self, script: &str) {
        println!("waiting for: {script}");
        eventually(|| (self.try_sh(script).code == 0).then_some(()));
    }

    /// Whether a program is installed. If not, the test counts as skipped.
    pub(crate) fn has(&self, program: &str) -> bool {
        let is_there = self.try_sh(&format!("command -v {program}")).code == 0;
        if !is_there {
            brama_harness::skip(&format!("{program} is missing"));
        }
        is_there
    }

    /// Starts a program whose output goes to `<name>.log`.
    pub(crate) fn spawn(&mut self, name: &str, program: &str) {
        let log = File::create(self.path(&format!("{name}.log"))).unwrap();
        let mut shell = self.shell(&format!("exec {program}"));
        shell.stdout(log.try_clone().unwrap()).stderr(log);
        assert!(
            self.processes
                .insert(name.to_owned(), shell.spawn().unwrap())
                .is_none()
        );
    }

    pub(crate) fn pid(&self, name: &str) -> u32 {
        self.processes[name].id()
    }

    pub(crate) fn wait_for_log(&self, name: &str, text: &str) {
        println!("waiting for {name} to say: {text}");
        eventually(|| self.read(&format!("{name}.log")).contains(text).then_some(()));
    }

    /// The nodes that start from now on can elect a leader, as a restored cluster of several must.
    /// The leader can then change at any time.
    pub(crate) fn allow_elections(&mut self) {
        self.election_timeout = ElectionTimeout::Short;
    }

    /// Starts a node, and does not wait for it.
    pub(crate) fn serve(&mut self, id: usize) {
        self.edit_config(id, |text| {
            self.localize(&text.replace("0.0.0.0", &format!("db{id}.internal")))
        });
        let mut command = format!("brama serve --config node{id}.toml");
        for (key, value) in self.election_timeout.settings() {
            command += &format!(" --set raft.{key}={value}");
        }
        self.spawn(&format!("node{id}"), &command);
    }

    /// Starts nodes, and waits until they are ready.
    pub(crate) fn start(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.serve(*id));
        for id in ids {
            self.wait_for_log(&format!("node{id}"), "started");
            self.wait_for_log(&format!("node{id}"), "ready: the state is recovered");
        }
    }

    /// Ends a process with a signal, such as "TERM".
    pub(crate) fn end(&mut self, name: &str, signal: &str) {
        let mut process = self.processes.remove(name).unwrap();
        send_signal(&process, signal);
        wait_for_exit(&mut process, TIMEOUT);
    }

    /// Waits for the end of a process.
    pub(crate) fn output_of(&mut self, name: &str) -> String {
        wait_for_exit(self.processes.get_mut(name).unwrap(), TIMEOUT);
        self.read(&format!("{name}.log"))
    }

    /// Waits for the end of a process, and returns its exit code.
    pub(crate) fn exit_code_of(&mut self, name: &str) -> Option<i32> {
        wait_for_exit(self.processes.get_mut(name).unwrap(), TIMEOUT).code()
    }

    pub(crate) fn restart(&mut self, id: usize) {
        self.end(&format!("node{id}"), "TERM");
        self.start(&[id]);
    }

    /// Runs commands that change the files of these nodes, and waits until they use them.
    pub(crate) fn change_files(&self, ids: &[usize], script: &str) {
        let reloads = |id| {
            self.read(&format!("node{id}.log"))
                .matches("use the new certificates")
                .count()
        };
        let before: Vec<_> = ids.iter().map(reloads).collect();
        self.sh(script);
        for (id, before) in ids.iter().zip(before) {
            self.hang_up(*id);
            eventually(|| (reloads(id) > before).then_some(()));
        }
    }

    /// Lets a node read its files now.
    pub(crate) fn hang_up(&self, id: usize) {
        self.signal(id, "HUP");
    }

    pub(crate) fn signal(&self, id: usize, signal: &str) {
        send_signal(&self.processes[&format!("node{id}")], signal);
    }

    /// Creates `<name>.crt` and `<name>.key` with openssl. `ca`: the name of its issuer's files.
    pub(crate) fn openssl_leaf(&self, name: &str, ca: &str, usages: &str, names: &str) {
        self.sh(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=leaf -days 90 \
             -CA {ca}.crt -CAkey {ca}.key -keyout {name}.key -out {name}.crt -addext basicConstraints=CA:false \
             -addext extendedKeyUsage={usages} -addext subjectAltName={names}"
        ));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for (name, process) in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
            if std::thread::panicking() {
                let log =
                    fs::read_to_string(self.folder.path().join(format!("{name}.log"))).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                eprintln!(
                    "-- {name}\n{}",
                    lines[lines.len().saturating_sub(10)..].join("\n")
                );
            }
        }
    }
}
