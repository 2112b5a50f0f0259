//! A socket that listens: the proxy's own, or one that its service manager has passed.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use crate::settings::StartError;

const BACKLOG: u32 = 4096;

pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) address: SocketAddr,
    /// Whether the service manager keeps it open, also while no proxy runs.
    pub(crate) is_inherited: bool,
}

impl Listener {
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, StartError> {
        let bind = || -> io::Result<Self> {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok(Self {
                address: socket.local_addr()?,
                socket: socket.listen(BACKLOG)?,
                is_inherited: false,
            })
        };
        bind().map_err(|source| StartError::Listen { address, source })
    }

    pub(crate) fn inherit(socket: std::net::TcpListener) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            address: socket.local_addr()?,
            socket: TcpListener::from_std(socket)?,
            is_inherited: true,
        })
    }
}
