//! Starts clusters and commands of the binary under test.

#![allow(dead_code, reason = "no test binary uses all of it")]

pub(crate) mod compare;
pub(crate) mod http;
pub(crate) mod proxy;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use brama_harness::processes::{Cluster, Options, command};
use brama_harness::spec::ElectionTimeout;

/// The binary `brama`, without the `BRAMA_` variables of the test's environment.
pub(crate) fn brama() -> Command {
    command(Path::new(env!("CARGO_BIN_EXE_brama")))
}

/// A cluster of `brama dev`. Dropping it stops the cluster.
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
        let mut process = brama()
            .args(["dev", "--free-ports", "--json"])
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
        let output = brama()
            .args(args)
            .env("BRAMA_ENDPOINTS", self.endpoints.join(","))
            .env("BRAMA_TIMEOUT", "20s")
            .output()
            .expect("brama runs");
        CommandOutput::of(args, &output)
    }

    /// Stops the cluster as Ctrl-C does, and waits for its end.
    pub(crate) fn interrupt(mut self) -> (ExitStatus, Duration) {
        let begin = Instant::now();
        send_signal(&self.process, "INT");
        (
            wait_for_exit(&mut self.process, Duration::from_secs(10)),
            begin.elapsed(),
        )
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // SIGTERM lets the process delete its data; SIGKILL would not.
        if matches!(self.process.try_wait(), Ok(None)) {
            send_signal(&self.process, "TERM");
            wait_for_exit(&mut self.process, Duration::from_secs(10));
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

/// Starts one node of a cluster of three. Without the others, it has no leader.
pub(crate) fn start_without_majority() -> Cluster {
    let cluster = Cluster::prepare(&three_nodes(""));
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    cluster
}

/// Repeats an attempt until it returns a value, for about 20 seconds.
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    for _ in 0..200 {
        if let Some(done) = attempt() {
            return done;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("no attempt succeeded in time");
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
