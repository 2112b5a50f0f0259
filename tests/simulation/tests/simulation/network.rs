//! A simulated network with TCP connections, delays, and links that can be cut.
//!
//! A cut link loses no data permanently: TCP sends it again when the link works, unless the
//! connection was closed in between. Data on one connection stays in order, but there is no order
//! between connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use brama_simulation::Ms;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};

use crate::sim::SimState;

type Link = (u64, u64);

/// The network. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Network {
    sim: Arc<SimState>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Packets in transit, sorted by their arrival and then by the order in which they were sent.
    in_transit: BTreeMap<(Ms, u64), (Link, Packet)>,
    /// Packets that arrived at a cut link.
    held: VecDeque<(Link, Packet)>,
    sent: u64,
    cut: BTreeSet<Link>,
    /// Links on which a firewall refuses new connections.
    refused: BTreeSet<Link>,
    /// The shortest and the longest delay of slow links.
    delays: BTreeMap<Link, (Ms, Ms)>,
    usual: (Ms, Ms),
    listeners: BTreeMap<u64, mpsc::UnboundedSender<Stream>>,
    /// Machines without power. They do not refuse connections, but stay silent.
    dark: BTreeSet<u64>,
    /// The ends of all open connections, to reset them.
    ends: Vec<(Link, std::sync::Weak<Mutex<End>>)>,
}

enum Packet {
    Connect(oneshot::Sender<Stream>),
    Connected(oneshot::Sender<Stream>, Stream),
    Refused(oneshot::Sender<Stream>),
    Data {
        to: Arc<Mutex<End>>,
        bytes: Bytes,
        from: Arc<Mutex<End>>,
    },
    Close(Arc<Mutex<End>>),
    Reset(Arc<Mutex<End>>),
}

/// One end of a connection, as the kernel manages it.
#[derive(Default)]
struct End {
    arrived: VecDeque<Bytes>,
    closed: bool,
    reset: bool,
    /// Whether the process has closed the socket.
    gone: bool,
    /// Data that is sent to this end does not arrive before this time.
    not_before: Ms,
    reader: Option<Waker>,
}

impl Network {
    pub(crate) fn new(sim: Arc<SimState>, usual: (Ms, Ms)) -> Self {
        let state = State {
            usual,
            ..State::default()
        };
        Self {
            sim,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Accepts connections to this node.
    pub(crate) fn listen(&self, node: u64) -> mpsc::UnboundedReceiver<Stream> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut state = self.state.lock();
        state.listeners.insert(node, sender);
        receiver
    }

    /// Stops accepting connections, because the process ends. `dark` means that the machine loses
    /// its power.
    pub(crate) fn down(&self, node: u64, dark: bool) {
        let mut state = self.state.lock();
        let listener = state.listeners.remove(&node);
        if dark {
            state.dark.insert(node);
        }
        drop(state);
        drop(listener);
    }

    /// Restores the power of the machine.
    pub(crate) fn up(&self, node: u64) {
        self.state.lock().dark.remove(&node);
    }

    pub(crate) fn connect(&self, from: u64, to: u64) -> oneshot::Receiver<Stream> {
        let (done, connected) = oneshot::channel();
        if !self.state.lock().refused.contains(&(from, to)) {
            self.send((from, to), Packet::Connect(done));
        }
        connected
    }

    /// Resets the connections between two nodes. Until [`Network::accept`], the firewall of the
    /// first one refuses its connections to the second one at once.
    pub(crate) fn refuse(&self, link: Link) {
        self.state.lock().refused.insert(link);
        self.reset(link.0, link.1);
    }

    pub(crate) fn accept(&self, link: Link) {
        self.state.lock().refused.remove(&link);
    }

    /// Stops all packets from one node to the other until [`Network::heal`].
    pub(crate) fn cut(&self, link: Link) {
        self.state.lock().cut.insert(link);
    }

    /// Ends a cut. The packets that were held back are sent again.
    pub(crate) fn heal(&self, link: Link) {
        let mut state = self.state.lock();
        if !state.cut.remove(&link) {
            return;
        }
        let (back, held) = std::mem::take(&mut state.held)
            .into_iter()
            .partition::<VecDeque<_>, _>(|(of, _)| *of == link);
        state.held = held;
        // TCP sends all held data again. Data that was sent later must arrive after it.
        let again = self.sim.now() + 1 + self.sim.draw(0..=200);
        let after = state.in_transit.extract_if(.., |_, (of, _)| *of == link);
        let after: Vec<_> = after.map(|((at, _), packet)| (at.max(again), packet)).collect();
        let back = back.into_iter().map(|packet| (again, packet));
        for (at, (link, packet)) in back.chain(after) {
            if let Packet::Data { to, .. } | Packet::Close(to) = &packet {
                let mut end = to.lock();
                end.not_before = end.not_before.max(at);
            }
            state.sent += 1;
            let sent = state.sent;
            state.in_transit.insert((at, sent), (link, packet));
        }
    }

    pub(crate) fn slow_down(&self, link: Link, delay: (Ms, Ms)) {
        self.state.lock().delays.insert(link, delay);
    }

    pub(crate) fn speed_up(&self, link: Link) {
        self.state.lock().delays.remove(&link);
    }

    /// Resets all connections between two nodes.
    pub(crate) fn reset(&self, a: u64, b: u64) {
        let mut ends = Vec::new();
        self.state.lock().ends.retain(|(link, end)| {
            let end = end.upgrade();
            if let Some(end) = &end
                && (*link == (a, b) || *link == (b, a))
            {
                ends.push(end.clone());
            }
            end.is_some()
        });
        for end in ends {
            reset(&end);
        }
    }

    fn send(&self, link: Link, packet: Packet) {
        let mut state = self.state.lock();
        let (least, most) = state.delays.get(&link).copied().unwrap_or(state.usual);
        let mut at = self.sim.now() + self.sim.draw(least..=most);
        if let Packet::Data { to, .. } | Packet::Close(to) = &packet {
            let mut end = to.lock();
            at = at.max(end.not_before);
            end.not_before = at;
        }
        state.sent += 1;
        let sent = state.sent;
        state.in_transit.insert((at, sent), (link, packet));
    }

    /// Delivers all packets that are due.
    pub(crate) fn deliver(&self) {
        loop {
            let (link, packet) = {
                let mut state = self.state.lock();
                let Some(first) = state.in_transit.first_entry() else {
                    return;
                };
                if first.key().0 > self.sim.now() {
                    return;
                }
                let (link, packet) = first.remove();
                if state.cut.contains(&link) {
                    state.held.push_back((link, packet));
                    continue;
                }
                (link, packet)
            };
            self.arrive(link, packet);
        }
    }

    fn arrive(&self, link: Link, packet: Packet) {
        let (from, to) = link;
        if self.state.lock().dark.contains(&to) {
            return self.lose(packet);
        }
        match packet {
            Packet::Connect(done) => {
                let listener = self.state.lock().listeners.get(&to).cloned();
                let (near, far) = self.pair(from, to);
                match listener {
                    Some(listener) if listener.send(far).is_ok() => {
                        self.send((to, from), Packet::Connected(done, near));
                    }
                    _ => self.send((to, from), Packet::Refused(done)),
                }
            }
            // The caller may have given up. Then the stream closes.
            Packet::Connected(done, stream) => drop(done.send(stream)),
            Packet::Refused(done) => drop(done),
            Packet::Data {
                to: end,
                bytes,
                from: back,
            } => {
                self.sim
                    .hash_numbers([self.sim.now(), from, to, bytes.len() as u64]);
                let mut end = end.lock();
                if end.gone {
                    drop(end);
                    self.send((to, from), Packet::Reset(back));
                } else if !end.reset {
                    end.arrived.push_back(bytes);
                    wake(end);
                }
            }
            Packet::Close(end) => {
                let mut end = end.lock();
                end.closed = true;
                wake(end);
            }
            Packet::Reset(end) => reset(&end),
        }
    }

    /// Drops a packet to a machine without power. A connection attempt fails after a long time.
    fn lose(&self, packet: Packet) {
        if let Packet::Connect(done) = packet {
            let mut state = self.state.lock();
            let later = self.sim.now() + 10_000;
            state.sent += 1;
            let sent = state.sent;
            state
                .in_transit
                .insert((later, sent), ((0, 0), Packet::Refused(done)));
        }
    }

    fn pair(&self, from: u64, to: u64) -> (Stream, Stream) {
        let ends = [Arc::default(), Arc::default()];
        let mut state = self.state.lock();
        state.ends.retain(|(_, end)| end.strong_count() > 0);
        for end in &ends {
            state.ends.push(((from, to), Arc::downgrade(end)));
        }
        drop(state);
        let [near, far] = ends;
        let stream = |link, mine: &Arc<Mutex<End>>, theirs: &Arc<Mutex<End>>| Stream {
            network: self.clone(),
            link,
            mine: mine.clone(),
            theirs: theirs.clone(),
            closed: false,
        };
        (stream((from, to), &near, &far), stream((to, from), &far, &near))
    }
}

fn wake(mut end: parking_lot::MutexGuard<'_, End>) {
    let reader = end.reader.take();
    drop(end);
    if let Some(reader) = reader {
        reader.wake();
    }
}

fn reset(end: &Mutex<End>) {
    let mut end = end.lock();
    end.reset = true;
    wake(end);
}

/// A connection, as a process uses it.
pub(crate) struct Stream {
    network: Network,
    /// From this end to the other one.
    link: Link,
    mine: Arc<Mutex<End>>,
    theirs: Arc<Mutex<End>>,
    closed: bool,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut mine = self.mine.lock();
        if mine.reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if let Some(bytes) = mine.arrived.front_mut() {
            let taken = bytes.split_to(bytes.len().min(buffer.remaining()));
            buffer.put_slice(&taken);
            if bytes.is_empty() {
                mine.arrived.pop_front();
            }
            return Poll::Ready(Ok(()));
        }
        if mine.closed {
            return Poll::Ready(Ok(()));
        }
        mine.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.closed || self.mine.lock().reset {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let packet = Packet::Data {
            to: self.theirs.clone(),
            bytes: Bytes::copy_from_slice(bytes),
            from: self.mine.clone(),
        };
        self.network.send(self.link, packet);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl Stream {
    fn close(&mut self) {
        if !std::mem::replace(&mut self.closed, true) {
            self.network.send(self.link, Packet::Close(self.theirs.clone()));
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.mine.lock().gone = true;
        // A machine without power cannot close its connections.
        let dark = self.network.state.lock().dark.contains(&self.link.0);
        if !dark {
            self.close();
        }
    }
}
