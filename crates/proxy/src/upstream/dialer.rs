//! Opens a TCP connection to the first address of a host that answers, as in RFC 8305.
//!
//! Unlike the connector of hyper-util, it remembers silent addresses and shares slow lookups.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// An address has this long before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(250);
/// An address that has lost despite its head start is tried last for this long.
const SILENT_FOR: Duration = Duration::from_secs(30);
/// Connections share a running lookup up to this age. So a name that hangs takes few of the threads
/// that all dependencies need, and a lost query delays few connections.
const SHARED_LOOKUP: Duration = Duration::from_secs(1);

/// It serves one host.
pub(super) struct Dialer {
    head_start: Duration,
    lookup: Mutex<Option<Lookup>>,
    /// The addresses to try last, each with the end of that.
    silent: Mutex<Vec<(SocketAddr, Instant)>>,
}

struct Lookup {
    began: Instant,
    task: AbortHandle,
    addresses: Shared<BoxFuture<'static, Result<Vec<SocketAddr>, Arc<io::Error>>>>,
}

impl Dialer {
    /// `timeout`: the shortest time that a call has.
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            head_start: HEAD_START.min(timeout / 4),
            lookup: Mutex::default(),
            silent: Mutex::default(),
        }
    }

    /// The caller limits the time.
    pub(super) async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = match host.parse::<IpAddr>() {
            Ok(ip) => TcpStream::connect((ip, port)).await?,
            Err(_) => {
                self.race(self.resolve(host, port).await?, TcpStream::connect)
                    .await?
            }
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let addresses = {
            let mut lookup = self.lookup.lock();
            lookup.take_if(|it| it.task.is_finished() || it.began.elapsed() >= SHARED_LOOKUP);
            let begin = || Lookup::begin(host.to_owned(), port);
            lookup.get_or_insert_with(begin).addresses.clone()
        };
        addresses
            .await
            .map_err(|error| io::Error::new(error.kind(), error))
    }

    /// No attempt ends because another begins, so a lone slow address has all the time.
    async fn race<T, F>(&self, addresses: Vec<SocketAddr>, connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let (order, mut begun) = (self.in_order(addresses), 0);
        let (mut attempts, mut first_error) = (FuturesUnordered::new(), None);
        loop {
            if let Some(address) = order.get(begun) {
                attempts.push(connect(*address).map(move |result| (begun, result)));
                begun += 1;
            }
            tokio::select! {
                biased;
                ended = attempts.next() => match ended {
                    Some((at, Ok(stream))) => {
                        let (mut silent, until) = (self.silent.lock(), Instant::now() + SILENT_FOR);
                        silent.retain(|(address, _)| !order[..=at].contains(address));
                        silent.extend(order[..at].iter().map(|address| (*address, until)));
                        return Ok(stream);
                    }
                    Some((_, Err(error))) => _ = first_error.get_or_insert(error),
                    None => return Err(first_error.unwrap_or_else(|| io::Error::other("its name has no address"))),
                },
                () = sleep(self.head_start), if begun < order.len() => {}
            }
        }
    }

    /// IPv6 and IPv4 take turns, because often a whole family is silent.
    fn in_order(&self, addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let (mut silent, now) = (self.silent.lock(), Instant::now());
        silent.retain(|(_, until)| now < *until);
        let mut turns = [0, 0];
        let mut rank = |address: &SocketAddr| {
            let turn = &mut turns[usize::from(address.is_ipv6())];
            *turn += 1;
            (silent.iter().any(|(known, _)| known == address), *turn)
        };
        let mut ranked: Vec<_> = addresses
            .into_iter()
            .map(|address| (rank(&address), address))
            .collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, address)| address).collect()
    }
}

impl Lookup {
    fn begin(host: String, port: u16) -> Self {
        let task = tokio::task::spawn_blocking(move || (host, port).to_socket_addrs());
        Self {
            began: Instant::now(),
            task: task.abort_handle(),
            addresses: async { Ok(task.await.map_err(io::Error::from)??.collect()) }
                .boxed()
                .shared(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The port of an address is the time of its answer in ms. Port 1 refuses.
    async fn race(dialer: &Dialer, addresses: &str) -> (Option<u16>, u128) {
        let (addresses, began) = (addresses.split(' ').map(|it| it.parse().unwrap()), Instant::now());
        let connect = async |address: SocketAddr| {
            sleep(Duration::from_millis(address.port().into())).await;
            match address.port() {
                1 => Err(io::ErrorKind::ConnectionRefused.into()),
                port => Ok(port),
            }
        };
        let winner = dialer.race(addresses.collect(), connect).await;
        (winner.ok(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_address_that_answers_wins() {
        for (addresses, expected) in [
            ("127.0.0.1:60000 127.0.0.1:10", (Some(10), 260)),
            ("127.0.0.1:1 127.0.0.1:10", (Some(10), 11)),
            ("127.0.0.1:20 127.0.0.1:10", (Some(20), 20)),
            ("127.0.0.1:8000 127.0.0.1:1", (Some(8000), 8000)),
            (
                "[::1]:60000 [::1]:60001 [::1]:60002 127.0.0.1:10",
                (Some(10), 260),
            ),
            ("127.0.0.1:1 127.0.0.2:1", (None, 2)),
        ] {
            let dialer = Dialer::new(Duration::from_secs(9));
            assert_eq!(race(&dialer, addresses).await, expected, "{addresses}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_one_connection_and_gets_another_chance() {
        let (dialer, addresses) = (
            Dialer::new(Duration::from_millis(200)),
            "127.0.0.1:60000 127.0.0.1:10",
        );
        assert_eq!(race(&dialer, addresses).await.1, 60);
        assert_eq!(race(&dialer, addresses).await.1, 10);
        sleep(SILENT_FOR).await;
        assert_eq!(race(&dialer, addresses).await.1, 60);
    }
}
