//! The listeners of a proxy, what each of them serves, and the connections of their callers.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use brama_client::CircuitName;
use tokio::net::TcpStream;
use tokio::task::{Id, JoinSet};
use tokio::time::Instant;

use crate::caller::connection::{self, Handle};
use crate::caller::{Current, Shared};
use crate::limits::DRAIN_IDLE;
use crate::listener::Listener;
use crate::metrics::Shown;
use crate::problem::{Kind, Problem};

#[derive(Default)]
pub(crate) struct Ports {
    /// In the order of the settings. After them come those without a listener, until they are idle.
    pub(crate) ports: Vec<Port>,
    pub(crate) admin: Option<Arc<Listener>>,
    /// The sockets of the service manager that nothing uses. Their callers must not wait in vain.
    pub(crate) unused: Vec<Arc<Listener>>,
    pub(crate) drain_timeout: Duration,
    /// The most connections of all ports together.
    pub(crate) max_connections: usize,
    /// What a reload has replaced, while connections still have it.
    replaced: Vec<Arc<Shared>>,
    /// The listener that is asked first, so that a busy one starves no other.
    next: usize,
    /// Wakes the task that accepts connections.
    waker: Option<Waker>,
}

/// The address of a dependency.
pub(crate) struct Port {
    /// `None`: it accepts no more connections.
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) current: Arc<Current>,
    tasks: JoinSet<()>,
    connections: HashMap<Id, Handle>,
}

/// A new connection that is left to the server.
pub(crate) enum Accepted {
    /// A port serves it, or it is closed.
    Done,
    Refused(TcpStream, Problem),
    Admin(TcpStream),
}

impl Ports {
    /// Serves these dependencies from now on. The running requests of all others finish.
    pub(crate) fn replace(&mut self, dependencies: Vec<(Arc<Listener>, Arc<Shared>)>) {
        let mut others = std::mem::take(&mut self.ports);
        for (listener, dependency) in dependencies {
            let is_same = |port: &Port| {
                port.listener
                    .as_ref()
                    .is_some_and(|own| Arc::ptr_eq(own, &listener))
            };
            let port = match others.iter().position(is_same).map(|at| others.swap_remove(at)) {
                Some(port) => {
                    self.replaced.push(port.current.swap(dependency));
                    port
                }
                None => Port {
                    listener: Some(listener),
                    current: Arc::new(Current::new(dependency)),
                    tasks: JoinSet::new(),
                    connections: HashMap::new(),
                },
            };
            self.ports.push(port);
        }
        for mut port in others {
            port.listener = None;
            port.current.load().stopping.cancel();
            self.ports.push(port);
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(crate) fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        self.waker = Some(cx.waker().clone());
        if let Some(Poll::Ready(accepted)) = self.admin.as_ref().map(|admin| admin.socket.poll_accept(cx)) {
            return Poll::Ready(accepted.map(|(stream, _)| Accepted::Admin(stream)));
        }
        let count = self.ports.len();
        for at in (self.next..self.next + count).map(|at| at % count) {
            let listener = self.ports[at].listener.as_ref();
            if let Some(Poll::Ready(accepted)) = listener.map(|listener| listener.socket.poll_accept(cx)) {
                self.next = at + 1;
                return Poll::Ready(accepted.map(|(stream, _)| self.serve(at, stream)));
            }
        }
        let mut unused = self.unused.iter().map(|listener| listener.socket.poll_accept(cx));
        let accepted = unused.find(Poll::is_ready).unwrap_or(Poll::Pending);
        accepted.map_ok(|_| Accepted::Done)
    }

    fn serve(&mut self, at: usize, stream: TcpStream) -> Accepted {
        self.ports[at].forget_ended();
        if self.count() >= self.max_connections {
            self.ports.iter_mut().for_each(Port::forget_ended);
        }
        let dependency = self.ports[at].current.load();
        let (own, all) = (dependency.settings.max_connections, self.max_connections);
        let full = if self.ports[at].connections.len() >= own {
            Some((own, at..at + 1))
        } else {
            (self.count() >= all).then_some((all, 0..self.ports.len()))
        };
        if let Some((limit, ports)) = full
            && !close_longest_idle(&mut self.ports[ports])
        {
            let full =
                Kind::TooManyConnections.because(format!("the proxy has its limit of {limit} connections"));
            dependency.metrics.count_error(full.kind);
            return Accepted::Refused(stream, full);
        }
        let port = &mut self.ports[at];
        let handle = connection::spawn(stream, port.current.clone(), &mut port.tasks);
        port.connections.insert(handle.task.id(), handle);
        Accepted::Done
    }

    fn count(&self) -> usize {
        self.ports.iter().map(|port| port.connections.len()).sum()
    }

    /// The tasks of all connections of callers.
    pub(crate) fn connections(&self) -> impl Iterator<Item = Id> {
        self.ports
            .iter()
            .flat_map(|port| port.connections.keys().copied())
    }

    /// Ready when the connections of these tasks have ended.
    pub(crate) fn poll_ended(&mut self, tasks: &mut Vec<Id>, cx: &mut Context<'_>) -> Poll<()> {
        for port in &mut self.ports {
            while let Poll::Ready(Some(ended)) = port.tasks.poll_join_next_with_id(cx) {
                port.connections
                    .remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
        }
        while let Some(last) = tasks.last() {
            if self.ports.iter().any(|port| port.connections.contains_key(last)) {
                return Poll::Pending;
            }
            tasks.pop();
        }
        Poll::Ready(())
    }

    /// Closes the connections of these tasks, and returns how many were open.
    pub(crate) fn cut(&self, tasks: &[Id]) -> usize {
        let ports = self.ports.iter();
        let open = ports.flat_map(|port| tasks.iter().filter_map(|task| port.connections.get(task)));
        open.map(|connection| connection.task.abort()).count()
    }

    pub(crate) fn tidy(&mut self) {
        for port in &mut self.ports {
            port.forget_ended();
            port.current.load().pool.close_expired();
        }
        let is_stopping = self
            .ports
            .iter()
            .all(|port| port.current.load().stopping.is_cancelled());
        self.ports
            .retain(|port| is_stopping || port.listener.is_some() || !port.tasks.is_empty());
        self.replaced.retain(|dependency| {
            dependency.pool.close_expired();
            Arc::strong_count(dependency) > 1
        });
    }

    pub(crate) fn circuits(&self) -> BTreeMap<CircuitName, Shown> {
        let mut circuits = BTreeMap::new();
        for port in &self.ports {
            for route in port.current.load().routes() {
                let shown = circuits
                    .entry(route.guard.circuit.name().clone())
                    .or_insert_with(|| Shown {
                        metrics: route.metrics.clone(),
                        is_refused: false,
                    });
                shown.is_refused |= route.guard.circuit.is_refused();
            }
        }
        circuits
    }
}

impl Port {
    fn forget_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.connections
                .remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
        }
    }
}

/// Returns whether there was one. A connection that has just become idle stays: its next request
/// can be on its way, and that caller would not know whether it was sent.
fn close_longest_idle(ports: &mut [Port]) -> bool {
    let idle = ports.iter().enumerate().flat_map(|(at, port)| {
        (port.connections.iter())
            .filter_map(move |(id, connection)| Some((connection.idle_since()?, at, *id)))
    });
    let longest = idle.min_by_key(|(since, ..)| *since);
    let longest = longest.filter(|(since, ..)| *since + DRAIN_IDLE <= Instant::now());
    let removed = longest.and_then(|(_, at, id)| ports[at].connections.remove(&id));
    removed.map(|connection| connection.task.abort()).is_some()
}
