//! Scripts and dashboards written for the last release work with this build: commands, flags,
//! exit codes, JSON, configuration keys, health checks and metrics.
//!
//! That release has a folder in `tests/released`. Its `transcript.txt` contains commands and HTTP
//! requests with the responses of the release, and its `*.toml` files are valid configurations. New
//! fields, flags, keys and metrics are allowed; missing or changed ones are errors.
//!
//! Each run writes the responses to `target/tmp/COMMIT.txt`. `scripts/release` records a new
//! transcript that way, for the folder that it names in `BRAMA_RECORDED_RELEASE`.
//!
//! The transcripts cover the exit codes 0 to 5, 9 and 12. The tests in `commands.rs` cover 6 to 8,
//! and those in `security` cover 10 and 11.

mod piped;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::compare::differences;
use crate::support::{CommandOutput, DevCluster, brama, http, run_with_timeout, send_signal, wait_for_exit};
use brama_harness::ports::Port;
use brama_harness::processes::TRUSTED_NETWORK;
use serde_json::Value;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// How long the state of a node may take to match the transcript.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// `restore` asks its members whether they serve, and another cluster can have this address.
const DEFAULT_PEER: &str = "127.0.0.1:7411";
/// The beginnings of the commands that show what a node learns a moment after a change.
const OF_NODES: [&str; 6] = [
    "GET ",
    "HTTP GET ",
    "brama cluster status",
    "brama audit",
    "brama clients",
    "brama incidents",
];

#[test]
fn commands_and_http_requests_respond_as_in_the_last_release() {
    let recorded = std::env::var_os("BRAMA_RECORDED_RELEASE");
    check_transcript(&recorded.map_or_else(last_release, PathBuf::from));
}

fn check_transcript(release: &Path) {
    let transcript = fs::read_to_string(release.join("transcript.txt")).expect("a transcript");
    let comments: String = transcript
        .lines()
        .take_while(|line| line.starts_with('#'))
        .flat_map(|line| [line, "\n"])
        .collect();
    let mut session = Session::start(release);
    let mut new_transcript = comments;
    let mut errors = Vec::new();
    for entry in transcript.split("\n$ ").skip(1) {
        let (command, expected) = entry.split_once('\n').unwrap_or((entry, ""));
        let expected: Vec<_> = expected.lines().filter(|line| !line.is_empty()).collect();
        let response = session.respond(command, &expected);
        new_transcript += &format!("\n$ {command}\n");
        new_transcript.extend(response.iter().flat_map(|line| [line, "\n"]));
        let missing = missing(&expected, &response).into_iter();
        errors.extend(missing.map(|line| format!("$ {command}\n    {line}")));
    }
    let path = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join(release.file_name().expect("a name"))
        .with_extension("txt");
    fs::write(path, new_transcript).expect("written");
    assert!(errors.is_empty(), "{}:\n{}", release.display(), errors.join("\n"));
    session.check_health();
}

#[test]
fn every_configuration_key_works_in_files_in_the_environment_and_in_flags() {
    let release = last_release();
    let files = fs::read_dir(&release)
        .expect("readable")
        .map(|entry| entry.expect("an entry").path());
    let files: Vec<_> = files
        .filter(|file| file.extension().is_some_and(|end| end == "toml"))
        .collect();
    assert!(!files.is_empty(), "{}", release.display());
    for file in files {
        let all = settings(&[], &[("BRAMA_CONFIG".to_owned(), file.display().to_string())]);
        let origin = format!("file {}", file.display());
        let set: BTreeMap<_, _> = all.into_iter().filter(|(_, (_, from))| *from == origin).collect();
        assert!(!set.is_empty(), "{origin}");

        let variable = |key: &str| format!("BRAMA_{}", key.replace('.', "__").to_uppercase());
        let variables: Vec<_> = set
            .iter()
            .map(|(key, (value, _))| (variable(key), value.clone()))
            .collect();
        let by_variable = settings(&[], &variables);
        let pairs: Vec<_> = set
            .iter()
            .map(|(key, (value, _))| format!("--set={key}={value}"))
            .collect();
        let by_flag = settings(&pairs, &[]);
        for (key, (value, _)) in &set {
            let expected = (value.clone(), format!("environment {}", variable(key)));
            assert_eq!(by_variable[key], expected, "{key}");
            assert_eq!(
                by_flag[key],
                (value.clone(), format!("flag --set {key}")),
                "{key}"
            );
        }
    }
}

#[test]
fn configurations_with_security_are_valid() {
    let run = |folder: &Path, arguments: &[&str]| {
        let output = run_with_timeout(brama().args(arguments).current_dir(folder), COMMAND_TIMEOUT);
        CommandOutput::of(arguments, &output).expect(0);
    };
    let file = last_release().join("secured/node1.toml");
    let parent = tempfile::tempdir().expect("a folder");
    run(parent.path(), &["init"]);
    let folder = parent.path().join("brama");
    // The certificate for the client port.
    for end in ["crt", "key"] {
        fs::copy(
            folder.join(format!("node2.{end}")),
            folder.join(format!("public.{end}")),
        )
        .expect("copied");
    }
    fs::copy(file, folder.join("node1.toml")).expect("copied");
    run(&folder, &["config", "check", "--config", "node1.toml"]);
}

/// The value and the origin of each setting, by key.
fn settings(flags: &[String], environment: &[(String, String)]) -> BTreeMap<String, (String, String)> {
    let mut process = brama();
    process
        .args(["config", "show", "--json"])
        .args(flags)
        .envs([TRUSTED_NETWORK])
        .envs(environment.iter().cloned());
    let output = run_with_timeout(&mut process, COMMAND_TIMEOUT);
    let output = CommandOutput::of(&["config", "show"], &output).expect(0);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let lines = output.json_lines().into_iter();
    lines
        .map(|line| (text(&line["key"]), (text(&line["value"]), text(&line["origin"]))))
        .collect()
}

/// A temporary cluster, and the values in its responses.
struct Session {
    folder: PathBuf,
    cluster: DevCluster,
    /// The newest value of each field. Later commands refer to it as `$field`.
    values: BTreeMap<String, String>,
    /// Has the files that commands write.
    files: tempfile::TempDir,
    /// Replaces [`DEFAULT_PEER`] in commands.
    peer: Port,
}

impl Session {
    fn start(release: &Path) -> Self {
        let files = tempfile::tempdir().expect("a folder");
        let paths = [
            "backup_file",
            "restored_dir",
            "backup_copy",
            "empty_dir",
            "cluster_dir",
        ];
        let paths = paths.map(|name| (name.to_owned(), files.path().join(name).display().to_string()));
        let mut values = BTreeMap::from(paths);
        values.insert("receiver_url".to_owned(), start_receiver());
        values.insert("backup_dir".to_owned(), files.path().display().to_string());
        // The transcripts need three nodes: they list the members and transfer leadership.
        // A short interval, because some metrics appear only after the first comparison.
        let cluster = DevCluster::start(&["--log-level", "error", "--set", "raft.compare_interval=1s"]);
        // A method has metrics from its first call on. The transcripts expect this one.
        cluster.run(&["list", "--kept"]).expect(0);
        Self {
            folder: release.to_owned(),
            cluster,
            values,
            files,
            peer: Port::reserve().expect("a port"),
        }
    }

    /// Runs a command of the transcript. If it shows the state of nodes, which can take a moment to
    /// change, it is repeated until the response matches.
    fn respond(&mut self, command: &str, expected: &[&str]) -> Vec<String> {
        let end = Instant::now() + NODE_TIMEOUT;
        loop {
            let response = match command.split_once(' ') {
                Some(("GET", path)) => self.page(path),
                Some(("HTTP", request)) => self.call(request),
                _ => self.run(command),
            };
            let shows_nodes = OF_NODES.iter().any(|start| command.starts_with(start));
            if !shows_nodes || missing(expected, &response).is_empty() || Instant::now() > end {
                return response;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn output_of(&self, command: &str) -> CommandOutput {
        let expand = |word: &str| match word.strip_prefix('$') {
            Some(field) => self.values[field].clone(),
            None => word.replace(DEFAULT_PEER, &self.peer.address().to_string()),
        };
        let mut process = brama();
        process
            .args(command.split_whitespace().skip(1).map(expand))
            .current_dir(&self.folder)
            .env("BRAMA_ENDPOINTS", self.cluster.endpoints.join(","))
            .env("BRAMA_TIMEOUT", "30s");
        // That file has no `[security]`, and listens on all addresses.
        process.envs(command.ends_with("configuration.toml").then_some(TRUSTED_NETWORK));
        if command.starts_with("brama try-backup $") {
            run_until_ready(command, &mut process)
        } else {
            CommandOutput::of(&[command], &run_with_timeout(&mut process, COMMAND_TIMEOUT))
        }
    }

    fn run(&mut self, command: &str) -> Vec<String> {
        if command == "brama dev --json" {
            return vec![self.cluster.ready.to_string()];
        }
        let output = self.output_of(command);
        let mut lines = Vec::new();
        if output.code != 0 {
            lines.push(format!("? {}", output.code));
        }
        if command.ends_with("--help") {
            lines.push(flags(&output.out));
        } else if command.contains("--json") {
            for mut line in output.json_lines() {
                remove_callers(&mut line);
                self.remember(&line);
                self.remove_local_texts(&mut line);
                lines.push(line.to_string());
            }
        }
        lines
    }

    /// Sends `METHOD PATH [BODY]` to the first node. Returns the status and the body.
    fn call(&self, request: &str) -> Vec<String> {
        let mut words = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let body = body.replace("$receiver_url", &self.values["receiver_url"]);
        let (status, body) = http::request(&self.cluster.endpoints[0], method, path, &body);
        let mut body: Value = serde_json::from_str(&body).expect("JSON");
        remove_callers(&mut body);
        self.remove_local_texts(&mut body);
        if status >= 400 {
            // Texts for people can change.
            body.as_object_mut()
                .expect("a problem")
                .retain(|key, _| ["status", "type", "reason"].contains(&key.as_str()));
        }
        vec![format!("status {status}"), body.to_string()]
    }

    /// Empties what differs between runs: temporary paths, the secrets of webhooks, and the token
    /// of `try-backup`. Removes `stale`, which depends on the load of the machine.
    fn remove_local_texts(&self, value: &mut Value) {
        match value {
            Value::Array(values) => values.iter_mut().for_each(|value| self.remove_local_texts(value)),
            Value::Object(fields) => {
                fields.remove("stale");
                fields
                    .values_mut()
                    .for_each(|value| self.remove_local_texts(value));
            }
            Value::String(text) if text.starts_with("whsec_") => text.truncate("whsec_".len()),
            Value::String(text) if text.starts_with("brama_owner_") => text.truncate("brama_owner_".len()),
            Value::String(text) if Path::new(text).starts_with(self.files.path()) => text.clear(),
            _ => {}
        }
    }

    fn remember(&mut self, response: &Value) {
        for (field, value) in response.as_object().into_iter().flatten() {
            match value {
                Value::String(text) => drop(self.values.insert(field.clone(), text.clone())),
                Value::Number(number) => drop(self.values.insert(field.clone(), number.to_string())),
                Value::Array(values) => values.iter().for_each(|value| self.remember(value)),
                other => self.remember(other),
            }
        }
    }

    /// The lines of an HTTP response of the first node. `/metrics` combines those of all nodes.
    fn page(&self, path: &str) -> Vec<String> {
        let pages = self
            .cluster
            .endpoints
            .iter()
            .map(|endpoint| http::request(endpoint, "GET", path, "").1);
        match path {
            "/openapi.json" => routes(&pages.take(1).collect::<String>()),
            "/metrics" | "/metrics/circuits" => metrics(&pages.collect::<String>()),
            _ => pages
                .take(1)
                .flat_map(|page| page.lines().map(str::to_owned).collect::<Vec<_>>())
                .collect(),
        }
    }

    /// Checks `grpc.health.v1` for the node and for each service.
    fn check_health(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let address = format!("http://{}", self.cluster.endpoints[0]);
            let channel = tonic::transport::Endpoint::new(address).expect("an address");
            let mut health = HealthClient::new(channel.connect().await.expect("connected"));
            for service in ["", "brama.v1.Circuits", "brama.v1.Cluster", "brama.v1.Events"] {
                let request = tonic_health::pb::HealthCheckRequest {
                    service: service.to_owned(),
                };
                let response = health.check(request).await.expect(service).into_inner();
                assert_eq!(response.status(), ServingStatus::Serving, "{service:?}");
            }
        });
    }
}

/// Runs a command that serves until it gets a signal. Stops it after its first line.
fn run_until_ready(command: &str, process: &mut Command) -> CommandOutput {
    let mut process = process.stdout(Stdio::piped()).spawn().expect("brama starts");
    let mut stdout = BufReader::new(process.stdout.take().expect("a pipe"));
    let mut out = String::new();
    stdout.read_line(&mut out).expect("a line");
    send_signal(&process, "TERM");
    let status = wait_for_exit(&mut process, COMMAND_TIMEOUT);
    CommandOutput {
        command: command.to_owned(),
        code: status.code().expect("an exit code"),
        out,
        err: String::new(),
    }
}

/// Starts a server that accepts every message of a webhook. Returns its URL.
fn start_receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Errors show in the response of `webhook test`.
            let _ = stream.read(&mut [0; 1]);
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
            let _ = io::copy(&mut stream, &mut io::sink());
        }
    });
    url
}

/// Describes what a response lacks. It may have additional lines.
fn missing(expected: &[&str], response: &[String]) -> Vec<String> {
    let first_word = |line: &str| line.split(' ').next().map(str::to_owned);
    let missing_in_line = |expected: &&str| {
        let candidates = response.iter().map(|line| {
            let starts_differently = first_word(expected) != first_word(line);
            (missing_parts(expected, line), starts_differently)
        });
        let closest =
            candidates.min_by_key(|(missing, starts_differently)| (missing.len(), *starts_differently));
        let (missing, _) = closest.unwrap_or_else(|| (vec!["the response is empty".to_owned()], true));
        let line: String = expected.chars().take(40).collect();
        (!missing.is_empty()).then(|| format!("{line}..: {}", missing.join("; ")))
    };
    let is_new_code = |line: &&String| line.starts_with("? ") && !expected.contains(&line.as_str());
    let code = response
        .iter()
        .filter(is_new_code)
        .map(|code| format!("exit code: {code}"));
    expected.iter().filter_map(missing_in_line).chain(code).collect()
}

/// The JSON fields or words of the expected line that the other line does not have.
fn missing_parts(expected: &str, line: &str) -> Vec<String> {
    if let (Ok(mut expected), Ok(line)) = (
        serde_json::from_str::<Value>(expected),
        serde_json::from_str(line),
    ) {
        // An upgrade step of the changelog: from feature level 15, the subtype is the type.
        if let Some(subtype) = expected.pointer("/event/subtype").cloned() {
            expected["event"]["type"] = subtype;
        }
        return differences(&expected, &line, has_same_format);
    }
    let words: BTreeSet<_> = line.split(' ').collect();
    let missing = expected.split(' ').filter(|word| !words.contains(word));
    missing.map(|word| format!("{word} is missing")).collect()
}

/// Whether a script that reads the old value can read the new one. Texts without digits, such as
/// `half_open`, must be equal. Times, addresses and ids contain digits, and may differ in these.
fn has_same_format(old: &Value, new: &Value) -> bool {
    // A node measures which of these two conditions a circuit has, so they depend on the time.
    let is_measured = |value: &Value| value == "healthy" || value == "failing";
    match (old, new) {
        _ if is_measured(old) => is_measured(new),
        (Value::String(old), Value::String(new)) => text_format(old) == text_format(new),
        (Value::Number(old), Value::Number(new)) => old.is_f64() == new.is_f64(),
        _ => old == new,
    }
}

/// Replaces numbers by 0: "127.0.0.1:7401" becomes "0.0.0.0:0".
fn text_format(text: &str) -> String {
    if text.len() >= 16 && text.chars().all(|c| c.is_ascii_hexdigit()) {
        return format!("{} hexadecimal digits", text.len());
    }
    let mut form = String::new();
    for c in text.chars() {
        if !c.is_ascii_digit() {
            form.push(c);
        } else if !form.ends_with('0') {
            form.push('0');
        }
    }
    form
}

/// The flags in a help text, as one line.
fn flags(help: &str) -> String {
    let words = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let flags: BTreeSet<_> = words
        .filter(|word| word.len() > 1 && word.starts_with('-'))
        .collect();
    flags.into_iter().collect::<Vec<_>>().join(" ")
}

/// One line for each metric: its name, type and labels. Label values with digits are left out.
fn metrics(pages: &str) -> Vec<String> {
    let mut types = BTreeMap::new();
    let mut labels = BTreeSet::new();
    for line in pages.lines() {
        if let Some(announced) = line.strip_prefix("# TYPE ") {
            types.extend(announced.split_once(' '));
        }
        let Some((sample, pairs)) = line.split_once('{').filter(|_| !line.starts_with('#')) else {
            continue;
        };
        let parts = ["_bucket", "_sum", "_count"];
        let family = parts.iter().find_map(|part| sample.strip_suffix(part));
        let name = family.filter(|name| types.contains_key(name)).unwrap_or(sample);
        for pair in pairs.split('}').next().unwrap_or_default().split(',') {
            let (label, value) = pair.split_once('=').expect("a label");
            let is_word = !value.contains(|c: char| c.is_ascii_digit());
            let value = if is_word { value.trim_matches('"') } else { "" };
            if label != "le" {
                labels.insert((name, format!(" {label}={value}")));
            }
        }
    }
    let of = |name: &str| -> String {
        let labels = labels.iter().filter(|(of, _)| *of == name);
        labels.map(|(_, label)| label.as_str()).collect()
    };
    types
        .iter()
        .map(|(name, kind)| format!("{name} {kind}{}", of(name)))
        .collect()
}

/// One line for each route of an OpenAPI document: its method, path and parameters.
fn routes(document: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(document).expect("JSON");
    let mut lines = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, route) in methods.as_object().expect("methods") {
            let parameters = route["parameters"].as_array().into_iter().flatten();
            let names = parameters.filter_map(|parameter| parameter["name"].as_str());
            lines.push(names.fold(format!("{method}:{path}"), |line, name| line + " " + name));
        }
    }
    lines
}

/// Empties the names of the user and the host that run the test.
fn remove_callers(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(remove_callers),
        Value::Object(fields) => {
            if fields
                .get("origin")
                .and_then(Value::as_str)
                .is_some_and(|origin| origin.starts_with("brama"))
            {
                fields.extend(["actor", "origin"].map(|key| (key.to_owned(), "".into())));
            }
            fields.values_mut().for_each(remove_callers);
        }
        _ => {}
    }
}

/// The folder of the last release.
fn last_release() -> PathBuf {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let table = fs::read_to_string(all.join("releases.txt")).expect("the table");
    let commit = table.lines().last().and_then(|row| row.split_whitespace().nth(1));
    let folder = all.join(commit.expect("a commit"));
    folder.canonicalize().expect("the folder of the release")
}
