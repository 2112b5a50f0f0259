//! A proxy in the test's runtime, and both ends of its connections.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use brama_client::{CircuitName, Client, ClientBuilder, Failure};
use brama_harness::within;
use brama_proxy::{Config, Environment, Proxy, Reloader, Settings};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(100);
pub(crate) const IDLE: Duration = Duration::from_secs(600);
pub(crate) const GET: &str = "GET / HTTP/1.1\nHost: localhost\n\n";
pub(crate) const OK: &str = "HTTP/1.1 200 OK\nContent-Length: 2\n\nok";
pub(crate) const CHUNKED: &str = "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n";
pub(crate) const EVENTS: &str =
    "HTTP/1.1 200 OK\nContent-Type: text/event-stream\nTransfer-Encoding: chunked\n\n";

pub(crate) struct Test {
    pub(crate) address: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) upstream: TcpListener,
    pub(crate) client: Client,
    /// What the proxy has reported to its client.
    pub(crate) failures: Arc<Mutex<Vec<Failure>>>,
    pub(crate) stop: CancellationToken,
    pub(crate) cut: CancellationToken,
    pub(crate) running: JoinHandle<()>,
    /// Those with which the proxy has started.
    pub(crate) settings: Settings,
    pub(crate) reloader: Reloader,
    _clock: mpsc::Sender<()>,
}

/// One end of a connection. In its texts, `\n` stands for CRLF.
pub(crate) struct Peer<S = TcpStream>(pub(crate) BufReader<S>);

pub(crate) fn settings(upstream: &str) -> Settings {
    let circuit = CircuitName::new(Some("shop"), "bank").unwrap();
    Settings {
        idle_timeout: IDLE,
        max_connections: 64,
        ..Settings::new(circuit, ANY_PORT, upstream.parse().unwrap(), TIMEOUT)
    }
}

pub(crate) fn config(dependencies: Vec<Settings>) -> Config {
    Config {
        dependencies,
        admin_listen: Some(ANY_PORT),
        drain_timeout: IDLE,
    }
}

pub(crate) fn standalone() -> ClientBuilder {
    Client::builder().standalone(true)
}

/// Moves a paused clock, and lets the proxy act.
pub(crate) async fn pass(time: Duration) {
    tokio::time::advance(time).await;
    tokio::task::yield_now().await;
}

impl Test {
    pub(crate) async fn start() -> Self {
        Self::with(standalone(), |_| {}).await
    }

    pub(crate) async fn with(client: ClientBuilder, change: impl FnOnce(&mut Settings)) -> Self {
        Self::before(TcpListener::bind("127.0.0.1:0").await.unwrap(), client, change).await
    }

    pub(crate) async fn before(
        upstream: TcpListener,
        client: ClientBuilder,
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        Self::inside(Environment::default(), upstream, client, change).await
    }

    pub(crate) async fn inside(
        environment: Environment,
        upstream: TcpListener,
        client: ClientBuilder,
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        // A blocking task keeps a paused clock from jumping. If it ends, the test's waits expire.
        let (clock, ended) = mpsc::channel();
        tokio::task::spawn_blocking(move || ended.recv_timeout(2 * brama_harness::TIMEOUT));
        let failures = Arc::<Mutex<Vec<Failure>>>::default();
        let seen = failures.clone();
        let client = client.describe_failure(move |_, failure| {
            seen.lock().push(failure.clone());
            failure
        });
        let client = client.connect_lazy().unwrap();
        let mut settings = settings(&format!("http://{}", upstream.local_addr().unwrap()));
        change(&mut settings);
        let started = Proxy::start(config(vec![settings.clone()]), environment, client.clone());
        let (proxy, reloader) = started.await.unwrap();
        let (stop, cut) = (CancellationToken::new(), CancellationToken::new());
        Self {
            address: proxy.addresses()[0],
            admin: proxy.admin_address().unwrap(),
            running: tokio::spawn(proxy.run(stop.clone().cancelled_owned(), cut.clone().cancelled_owned())),
            upstream,
            client,
            failures,
            stop,
            cut,
            settings,
            reloader,
            _clock: clock,
        }
    }

    pub(crate) fn host(&self) -> String {
        self.upstream.local_addr().unwrap().to_string()
    }

    /// A caller that has sent this text.
    pub(crate) async fn call(&self, request: &str) -> Peer {
        let mut caller = Peer::of(TcpStream::connect(self.address).await.unwrap());
        caller.send(request).await;
        caller
    }

    pub(crate) async fn accept(&self) -> Peer {
        Peer::of(within("a connection", self.upstream.accept()).await.unwrap().0)
    }

    /// Whether the proxy has opened a connection that the test has not accepted.
    pub(crate) fn has_connection(&self) -> bool {
        socket2::SockRef::from(&self.upstream).accept().is_ok()
    }

    /// The caller, and a new connection of the upstream that has read the head.
    pub(crate) async fn begin(&self, request: &str) -> (Peer, Peer) {
        let (caller, mut upstream) = (self.call(request).await, self.accept().await);
        upstream.head().await;
        (caller, upstream)
    }

    pub(crate) async fn admin_page(&self, path: &str) -> String {
        let mut reader = Peer::of(TcpStream::connect(self.admin).await.unwrap());
        reader.send(&format!("GET {path} HTTP/1.0\n\n")).await;
        reader.rest().await
    }

    /// Waits until a metric has this value. `label` follows those of the circuit.
    pub(crate) async fn await_metric(&self, name: &str, label: &str, value: usize) {
        let line = format!("brama_proxy_{name}{{circuit=\"bank\",scope=\"shop\"{label}}} {value}\n");
        let began = Instant::now();
        loop {
            let page = self.admin_page("/metrics").await;
            if page.contains(&line) {
                return;
            }
            assert!(began.elapsed() < brama_harness::TIMEOUT, "no {line} in {page}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until so many calls have ended as successes, as failures, and as ignored.
    pub(crate) async fn await_outcomes(&self, counts: [usize; 3]) {
        for (outcome, count) in ["success", "failure", "ignored"].into_iter().zip(counts) {
            self.await_metric("calls_total", &format!(",outcome=\"{outcome}\""), count)
                .await;
        }
        assert_eq!(self.failures.lock().len(), counts[1]);
    }

    /// The class of the last failure, or an empty text.
    pub(crate) fn last_class(&self) -> String {
        let failure = self.failures.lock().last().cloned().unwrap();
        failure.class.unwrap_or_default().to_string()
    }
}

impl Peer {
    pub(crate) fn of(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    /// Sends bytes until the connection takes no more.
    pub(crate) async fn fill(&self) -> usize {
        let (mut sent, mut refusals) = (0, 0);
        while refusals < 50 {
            match self.0.get_ref().try_write(&[b'x'; 65536]) {
                Ok(written) => (sent, refusals) = (sent + written, 0),
                Err(_) => {
                    refusals += 1;
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
            tokio::task::yield_now().await;
        }
        sent
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Peer<S> {
    pub(crate) async fn send(&mut self, text: &str) {
        self.send_bytes(text.replace('\n', "\r\n").as_bytes()).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        within("a write", self.0.write_all(bytes)).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Reads up to the end of this text.
    pub(crate) async fn until(&mut self, end: &str) -> String {
        let (mut bytes, end) = (Vec::new(), end.replace('\n', "\r\n"));
        while !bytes.ends_with(end.as_bytes()) {
            let read = within(
                &end,
                self.0.read_until(*end.as_bytes().last().unwrap(), &mut bytes),
            )
            .await;
            assert!(
                read.is_ok_and(|read| read > 0),
                "{end:?} is not in {:?}",
                text(&bytes)
            );
        }
        text(&bytes)
    }

    pub(crate) async fn head(&mut self) -> String {
        self.until("\n\n").await
    }

    /// Reads a message that has a length.
    pub(crate) async fn message(&mut self) -> String {
        let head = self.head().await;
        let mut body = vec![0; header(&head, "content-length").unwrap().parse().unwrap()];
        within("a body", self.0.read_exact(&mut body)).await.unwrap();
        head + &text(&body)
    }

    /// Reads until the connection is closed properly.
    pub(crate) async fn rest(&mut self) -> String {
        self.try_rest().await.unwrap()
    }

    pub(crate) async fn try_rest(&mut self) -> std::io::Result<String> {
        let mut bytes = Vec::new();
        within("the end", self.0.read_to_end(&mut bytes)).await?;
        Ok(text(&bytes))
    }

    /// Reads an error of the proxy, and returns its status and its code.
    pub(crate) async fn error(&mut self) -> String {
        let response = self.message().await;
        let code = header(&response, "brama-error").unwrap_or_else(|| panic!("{response}"));
        for name in [
            "brama-rejected",
            "retry-after",
            "x-should-retry",
            "stripe-should-retry",
        ] {
            assert_eq!(
                header(&response, name),
                None,
                "only a rejection says that nothing was sent"
            );
        }
        let error = &json(&response)["error"];
        assert!(error["code"] == code && error["message"].as_str().unwrap().contains(' '));
        format!("{} {code}", &response[9..12])
    }
}

/// Each byte becomes one character.
fn text(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| char::from(*byte))
        .collect::<String>()
        .replace("\r\n", "\n")
}

pub(crate) fn header<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = message
        .lines()
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.split_once(": "));
    headers
        .find(|(own, _)| own.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

pub(crate) fn json(message: &str) -> serde_json::Value {
    serde_json::from_str(message.split_once("\n\n").unwrap().1).unwrap()
}

/// The lines of a head in alphabetical order, without the date.
pub(crate) fn sorted(head: &str) -> String {
    let mut lines: Vec<_> = head
        .lines()
        .skip(1)
        .filter(|line| !line.is_empty() && !line.starts_with("Date"))
        .collect();
    lines.sort_unstable();
    lines.join("|")
}
