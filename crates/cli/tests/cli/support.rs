//! Starts clusters and commands of the binary under test.

pub(crate) mod compare;
pub(crate) mod http;
pub(crate) mod wire;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use brama_harness::TIMEOUT;
use brama_harness::link::Link;
use brama_harness::processes::{Cluster, Options, command};
use brama_harness::spec::ElectionTimeout;
use tokio::runtime::Runtime;

/// The binary `brama`, without the `BRAMA_` variables of the test's environment.
/// `scripts/release` names that of a release in `BRAMA_RECORDED_BIN`.
pub(crate) fn brama() -> Command {
    let binary = std::env::var_os("BRAMA_RECORDED_BIN").unwrap_or(env!("CARGO_BIN_EXE_brama").into());
    command(Path::new(&binary))
}

/// The value of `BRAMA_TIMEOUT`. The default of the product is too short for a busy machine.
pub(crate) const COMMAND_TIMEOUT: &str = "30s";

/// The binary `brama`, for a client command against these nodes.
pub(crate) fn client(endpoints: &[String]) -> Command {
    let mut command = brama();
    command
        .env("BRAMA_ENDPOINTS", endpoints.join(","))
        .env("BRAMA_TIMEOUT", COMMAND_TIMEOUT);
    command
}

/// Runs a client command against these nodes.
pub(crate) fn try_run(endpoints: &[String], args: &[&str]) -> CommandOutput {
    CommandOutput::of(args, &client(endpoints).args(args).output().expect("brama runs"))
}

/// Runs a client command that must succeed.
#[track_caller]
pub(crate) fn run(endpoints: &[String], args: &[&str]) -> CommandOutput {
    try_run(endpoints, args).expect(0)
}

/// A cluster of one process. Dropping it kills the process.
pub(crate) struct OneNode {
    pub(crate) process: Cluster,
    /// Its `host:port`.
    pub(crate) endpoints: Vec<String>,
}

impl OneNode {
    /// Starts a node with this text of a configuration file, and waits until it is ready.
    pub(crate) fn start(file: &str) -> Self {
        let process = Cluster::start(&one_node(file));
        Self {
            endpoints: process.endpoints(),
            process,
        }
    }

    /// Runs a client command against the node.
    pub(crate) fn run(&self, args: &[&str]) -> CommandOutput {
        try_run(&self.endpoints, args)
    }

    /// A link to the node that loses each request with this text.
    pub(crate) fn link_that_loses(&self, text: &'static str) -> Link {
        static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));
        let _entered = RUNTIME.enter();
        let link = Link::to(self.process.node(0).spec.client);
        link.lose_requests_with(text);
        link
    }
}

/// The three nodes of `brama dev`, without elections. Dropping it stops the cluster.
pub(crate) struct DevCluster {
    process: Child,
    /// `host:port` of each node.
    pub(crate) endpoints: Vec<String>,
    /// The line that the command printed when the cluster was ready.
    pub(crate) ready: serde_json::Value,
}

impl DevCluster {
    /// Starts a cluster at free ports and waits until it is ready.
    pub(crate) fn start(options: &[&str]) -> Self {
        Self::start_in(&std::env::temp_dir(), options)
    }

    /// Starts a cluster that keeps its temporary data in this directory.
    pub(crate) fn start_in(directory: &Path, options: &[&str]) -> Self {
        let timeouts = ElectionTimeout::Long.settings().iter();
        let mut process = brama()
            .args(["dev", "--free-ports", "--json"])
            .args(timeouts.map(|(key, value)| format!("--set=raft.{key}={value}")))
            .args(options)
            .env("TMPDIR", directory)
            .stdout(Stdio::piped())
            .spawn()
            .expect("brama starts");
        let mut line = String::new();
        let stdout = process.stdout.take().expect("a pipe");
        BufReader::new(stdout).read_line(&mut line).expect("a line");
        let ready: serde_json::Value = serde_json::from_str(&line).expect("JSON once it is ready");
        let endpoints = ready["endpoints"]
            .as_str()
            .expect("endpoints")
            .split(',')
            .map(str::to_owned)
            .collect();
        Self {
            process,
            endpoints,
            ready,
        }
    }

    /// Runs a client command against the cluster.
    pub(crate) fn run(&self, args: &[&str]) -> CommandOutput {
        try_run(&self.endpoints, args)
    }

    /// Stops the cluster as Ctrl-C does, and waits for its end.
    pub(crate) fn interrupt(mut self) -> (ExitStatus, Duration) {
        let begin = Instant::now();
        send_signal(&self.process, "INT");
        (wait_for_exit(&mut self.process, TIMEOUT), begin.elapsed())
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // SIGTERM lets the process delete its data; SIGKILL would not.
        if matches!(self.process.try_wait(), Ok(None)) {
            send_signal(&self.process, "TERM");
            wait_for_exit(&mut self.process, TIMEOUT);
        }
    }
}

/// A cluster of three processes. `file` is the text of a configuration file for all of them.
pub(crate) fn three_nodes(file: &str) -> Options {
    Options {
        binary: env!("CARGO_BIN_EXE_brama").into(),
        nodes: 3,
        election_timeout: ElectionTimeout::Long,
        file: file.to_owned(),
        join: Vec::new(),
    }
}

/// A cluster of one process. `file` is the text of its configuration file.
pub(crate) fn one_node(file: &str) -> Options {
    Options {
        nodes: 1,
        ..three_nodes(file)
    }
}

/// As [`three_nodes`], for a test that kills the leader or a majority. The leader can change at any
/// time.
pub(crate) fn three_nodes_with_elections(file: &str) -> Options {
    Options {
        election_timeout: ElectionTimeout::Short,
        ..three_nodes(file)
    }
}

/// Starts one node of a cluster of three. Without the others, it has no leader.
pub(crate) fn start_without_majority() -> Cluster {
    let cluster = Cluster::prepare(&three_nodes(""));
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    cluster
}

/// Repeats an attempt until it returns a value, for [`TIMEOUT`].
#[track_caller]
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        let waited = begin.elapsed();
        if let Some(done) = attempt() {
            return done;
        }
        assert!(waited < TIMEOUT, "no attempt succeeded in time");
        // Most attempts start a process, so a long wait makes few of them.
        std::thread::sleep((waited / 4).clamp(Duration::from_millis(20), Duration::from_millis(500)));
    }
}

/// The output and the exit code of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) command: String,
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandOutput {
    pub(crate) fn of(args: &[&str], output: &Output) -> Self {
        Self {
            command: args.join(" "),
            code: output.status.code().expect("an exit code"),
            out: String::from_utf8(output.stdout.clone()).expect("UTF-8"),
            err: String::from_utf8(output.stderr.clone()).expect("UTF-8"),
        }
    }

    /// Checks the exit code.
    #[track_caller]
    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(
            self.code, code,
            "brama {}\n{}{}",
            self.command, self.out, self.err
        );
        self
    }

    /// The only line of the output, as JSON.
    #[track_caller]
    pub(crate) fn json(&self) -> serde_json::Value {
        let mut lines = self.json_lines();
        assert_eq!(lines.len(), 1, "brama {}: {}", self.command, self.out);
        lines.remove(0)
    }

    /// The lines of the output, as JSON.
    #[track_caller]
    pub(crate) fn json_lines(&self) -> Vec<serde_json::Value> {
        self.out
            .lines()
            .map(|line| serde_json::from_str(line).expect("each line is JSON"))
            .collect()
    }
}

/// Runs a command, and kills it after the timeout: it may wait for events forever.
#[track_caller]
pub(crate) fn run_with_timeout(command: &mut Command, timeout: Duration) -> Output {
    let [mut out, mut err] = [(), ()].map(|()| tempfile::tempfile().expect("a file"));
    let copy = |file: &File| file.try_clone().expect("a second handle");
    let mut process = command
        .stdout(copy(&out))
        .stderr(copy(&err))
        .spawn()
        .expect("it starts");
    let status = wait_for_exit(&mut process, timeout);
    let read = |file: &mut File| {
        let mut bytes = Vec::new();
        file.rewind().expect("a file");
        file.read_to_end(&mut bytes).expect("a file");
        bytes
    };
    Output {
        status,
        stdout: read(&mut out),
        stderr: read(&mut err),
    }
}

/// Sends a signal, such as "TERM".
pub(crate) fn send_signal(process: &Child, name: &str) {
    // The program `kill` is not on every machine.
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {}", process.id())])
        .status();
    assert!(status.expect("kill runs").success());
}

/// Waits for the end of a process. After the timeout, kills it and fails.
#[track_caller]
pub(crate) fn wait_for_exit(process: &mut Child, timeout: Duration) -> ExitStatus {
    let end = Instant::now() + timeout;
    while Instant::now() < end {
        if let Some(status) = process.try_wait().expect("a child") {
            return status;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    process.kill().expect("killed");
    process.wait().expect("gone");
    panic!("the process was still running after {timeout:?}");
}
