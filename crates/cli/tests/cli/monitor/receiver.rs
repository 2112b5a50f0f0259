//! A receiver of webhooks on loopback.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use serde_json::Value;

use crate::support::eventually;

/// What the receiver does with the next requests.
#[derive(Clone, Debug)]
pub(crate) enum Behaviour {
    /// Responds with this status line, and these headers after it.
    Respond(String),
    /// Responds with 413 to a body of more bytes than this, and else with 200.
    Limit(usize),
    /// Responds with this status line to a body with this text, and else with 202.
    Refuse(&'static str, &'static str),
    Hang,
    Stop,
}

#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    pub(crate) is_accepted: bool,
    pub(crate) at: Instant,
}

pub(crate) struct Receiver {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<(Behaviour, Vec<Received>)>>,
    thread: Option<JoinHandle<()>>,
}

pub(crate) fn status(line: &str) -> Behaviour {
    Behaviour::Respond(line.to_owned())
}

impl Received {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    fn read(stream: &TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let head = reader
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let headers: BTreeMap<_, _> = head
            .filter_map(|line| {
                line.split_once(": ")
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
            })
            .collect();
        let mut body = vec![0; headers.get("content-length")?.parse().unwrap()];
        reader.read_exact(&mut body).ok()?;
        Some(Self {
            headers,
            body: String::from_utf8(body).unwrap(),
            is_accepted: false,
            at: Instant::now(),
        })
    }
}

impl Receiver {
    pub(crate) fn start(behaviour: Behaviour) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new((behaviour, Vec::new())));
        let shared = state.clone();
        let thread = std::thread::spawn(move || {
            let mut hanging = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let request = Received::read(&stream);
                let (behaviour, received) = &mut *shared.lock().unwrap();
                let body = request.as_ref().map_or("", |request| &request.body);
                let behaviour = match *behaviour {
                    Behaviour::Limit(bytes) if body.len() > bytes => status("413 Too Large"),
                    Behaviour::Limit(_) => status("200 OK"),
                    Behaviour::Refuse(line, text) if body.contains(text) => status(line),
                    Behaviour::Refuse(..) => status("202 Accepted"),
                    _ => behaviour.clone(),
                };
                let is_accepted = matches!(&behaviour, Behaviour::Respond(line) if line.starts_with('2'));
                received.extend(request.map(|request| Received {
                    is_accepted,
                    ..request
                }));
                match behaviour {
                    // The sender may be gone.
                    Behaviour::Respond(line) => {
                        _ = write!(stream, "HTTP/1.1 {line}\r\nContent-Length: 8\r\n\r\ninternal")
                    }
                    Behaviour::Hang => hanging.push(stream),
                    _ => return,
                }
            }
        });
        Self {
            address,
            state,
            thread: Some(thread),
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/private-path", self.address)
    }

    pub(crate) fn set(&self, behaviour: Behaviour) {
        self.state.lock().unwrap().0 = behaviour;
    }

    pub(crate) fn received(&self) -> Vec<Received> {
        self.state.lock().unwrap().1.clone()
    }

    /// The bodies that it has accepted, without repetitions. Checks that an id always has the same
    /// body.
    pub(crate) fn accepted(&self) -> Vec<Value> {
        let mut bodies = BTreeMap::new();
        let mut accepted = Vec::new();
        for request in self.received() {
            let (body, is_known) = bodies
                .entry(request.headers["webhook-id"].clone())
                .or_insert((request.body.clone(), false));
            assert_eq!(*body, request.body);
            if request.is_accepted && !std::mem::replace(is_known, true) {
                accepted.push(request.json());
            }
        }
        accepted
    }

    pub(crate) fn wait_for(&self, is_wanted: impl Fn(&Received) -> bool) -> Received {
        eventually(|| self.received().into_iter().find(&is_wanted))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.set(Behaviour::Stop);
        drop(TcpStream::connect(self.address));
        self.thread.take().unwrap().join().unwrap();
    }
}
