//! Free ports on loopback.
//!
//! A port must stay free from its choice until the node listens, and while the node is stopped. So
//! all ports are outside the range that systems choose from for outgoing connections, and each is
//! reserved with a UDP socket of the same number. Nodes only use TCP. Other tests, also in other
//! processes, see the UDP socket and choose another port.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

/// The first port. The last one is below the default ports (7401), and below those of
/// `brama dev --free-ports` (from 10,000), which knows nothing of the reservations.
const FIRST: u16 = 2_000;
/// The number of ports.
const COUNT: u16 = 5_000;

/// A port that no other test uses until this is dropped.
#[derive(Debug)]
pub struct Port {
    reservation: UdpSocket,
}

impl Port {
    /// Reserves a random free port.
    ///
    /// # Errors
    /// If there is none.
    pub fn reserve() -> io::Result<Self> {
        let mut attempts = 0;
        loop {
            let random = RandomState::new().hash_one(attempts) % u64::from(COUNT);
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, FIRST + random as u16));
            attempts += 1;
            let reserved = UdpSocket::bind(address).and_then(|reservation| {
                // A child that another thread starts has a copy of the trial until its `exec`. One
                // that can be reused and does not listen keeps no node from the port.
                let trial = tokio::net::TcpSocket::new_v4()?;
                trial.set_reuseaddr(true)?;
                trial.bind(address)?;
                Ok(Self { reservation })
            });
            if reserved.is_ok() || attempts == 1000 {
                return reserved;
            }
        }
    }

    /// The address on loopback.
    ///
    /// # Panics
    /// Never: the reservation has an address.
    pub fn address(&self) -> SocketAddr {
        self.reservation
            .local_addr()
            .expect("a bound socket has an address")
    }
}
