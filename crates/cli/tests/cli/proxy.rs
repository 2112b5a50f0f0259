//! The process of `brama proxy`: its start, its signals, its log and its memory. The tests of
//! `brama-proxy` cover HTTP.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

use brama_harness::TIMEOUT;

use crate::support::{OneNode, brama, client, eventually, run_with_timeout, send_signal, wait_for_exit};

/// Dropping it kills the process.
pub(crate) struct Sidecar {
    process: Child,
    pub(crate) address: String,
    pub(crate) upstream: TcpListener,
}

type Peer = BufReader<TcpStream>;

impl Sidecar {
    pub(crate) fn start(mut command: Command) -> Self {
        let upstream = TcpListener::bind("127.0.0.1:0").expect("a port");
        upstream.set_nonblocking(true).expect("a listener");
        let url = format!("http://{}", upstream.local_addr().expect("an address"));
        command
            .args([
                "proxy",
                "bank",
                "--scope=shop",
                "--listen=127.0.0.1:0",
                "--upstream",
                &url,
            ])
            .args(["--timeout=10m", "--drain-timeout=10m"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = command.spawn().expect("brama starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("a pipe"))
            .read_line(&mut line)
            .expect("a line");
        let address = line
            .trim()
            .strip_prefix("listening on http://")
            .expect("an address");
        Self {
            address: address.to_owned(),
            process,
            upstream,
        }
    }

    fn standalone() -> Self {
        let mut command = brama();
        command.env("BRAMA_STANDALONE", "true");
        Self::start(command)
    }

    /// The caller, and the connection of the upstream that has read the head.
    fn begin(&self, length: u64) -> (Peer, Peer) {
        let mut caller = peer(TcpStream::connect(&self.address).expect("a connection"));
        let head = format!(
            "PUT /secret?secret HTTP/1.1\r\nHost: localhost\r\nKey: secret\r\nContent-Length: {length}\r\n\r\n"
        );
        caller.get_mut().write_all(head.as_bytes()).expect("sent");
        let mut upstream = peer(eventually(|| self.upstream.accept().ok()).0);
        read_head(&mut upstream);
        (caller, upstream)
    }

    /// Sends SIGTERM, and waits until the proxy accepts no connection.
    fn stop(&self) {
        send_signal(&self.process, "TERM");
        eventually(|| TcpStream::connect(&self.address).err());
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

fn peer(stream: TcpStream) -> Peer {
    stream.set_nonblocking(false).expect("a socket");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    BufReader::new(stream)
}

/// Returns the first line.
fn read_head(peer: &mut Peer) -> String {
    let lines = peer.lines().map(|line| line.expect("a line"));
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    head.into_iter().next().unwrap_or_default()
}

#[test]
fn after_sigterm_running_requests_finish_and_are_reported_without_secrets() {
    let node = OneNode::start("");
    let mut sidecar = Sidecar::start(client(&node.endpoints));
    let calls = [("200 OK", sidecar.begin(0)), ("500 secret", sidecar.begin(0))];
    send_signal(&sidecar.process, "HUP");
    sidecar.stop();
    for (status, (mut caller, mut upstream)) in calls {
        write!(
            upstream.get_mut(),
            "HTTP/1.1 {status}\r\nContent-Length: 6\r\n\r\nsecret"
        )
        .expect("sent");
        let response = io::read_to_string(&mut caller).expect("a response");
        assert!(
            response.contains(status) && response.ends_with("secret"),
            "{response}"
        );
    }
    assert_eq!(wait_for_exit(&mut sidecar.process, TIMEOUT).code(), Some(0));
    let status = node.run(&["status", "bank", "--scope=shop", "--json"]).expect(0);
    let totals = &status.json()["circuit"]["totals"];
    assert!(
        totals["successes"] == 1 && totals["failures"] == 1,
        "{}",
        status.out
    );
    let log = io::read_to_string(sidecar.process.stderr.take().expect("a pipe")).expect("a log");
    assert!(log.contains("stopping") && !(log + &status.out).contains("secret"));
}

#[test]
fn a_second_signal_cuts_running_requests() {
    let mut sidecar = Sidecar::standalone();
    let (mut caller, _upstream) = sidecar.begin(0);
    sidecar.stop();
    send_signal(&sidecar.process, "INT");
    assert_eq!(wait_for_exit(&mut sidecar.process, TIMEOUT).code(), Some(0));
    assert_eq!(read_head(&mut caller), "");
}

#[test]
fn a_wrong_start_says_what_to_do() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let in_use = format!(
        "--timeout=1s --listen={}",
        taken.local_addr().expect("an address")
    );
    for (flags, is_standalone, code, text) in [
        ("--listen=127.0.0.1:0", "true", 2, "--timeout"),
        ("--timeout=1s --listen=0.0.0.0:0", "true", 2, "--allow-remote"),
        ("--timeout=1s --listen=127.0.0.1:0", "false", 2, "BRAMA_ENDPOINTS"),
        (&in_use, "true", 1, "cannot listen"),
    ] {
        let mut command = brama();
        command
            .args(["proxy", "bank", "--upstream=http://127.0.0.1:1"])
            .args(flags.split(' '));
        let output = run_with_timeout(command.env("BRAMA_STANDALONE", is_standalone), TIMEOUT);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && error.contains(text),
            "{error}"
        );
    }
}

#[cfg(target_os = "linux")]
#[test]
fn large_bodies_pass_in_both_directions_with_little_memory() {
    use brama_harness::process_stats::peak_bytes;

    let (sidecar, length) = (
        Sidecar::standalone(),
        brama_harness::size::size(128 << 20, 1 << 30),
    );
    let peak = || peak_bytes(&[sidecar.process.id()])[0];
    let before = peak();
    let (mut caller, mut upstream) = sidecar.begin(length);
    write!(
        upstream.get_mut(),
        "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"
    )
    .expect("sent");
    read_head(&mut caller);
    std::thread::scope(|scope| {
        for peer in [caller, upstream] {
            let mut writer = peer.get_ref().try_clone().expect("a socket");
            scope.spawn(move || {
                (0..length >> 16).for_each(|_| writer.write_all(&[7; 1 << 16]).expect("sent"))
            });
            scope.spawn(move || {
                assert_eq!(
                    io::copy(&mut peer.take(length), &mut io::sink()).ok(),
                    Some(length)
                )
            });
        }
    });
    assert!(peak() - before < 30 << 20, "from {before} to {} bytes", peak());
}
