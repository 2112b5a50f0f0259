//! A proxy that breaks connections.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

/// A proxy that forwards the first request of each connection to a node, and closes the connection
/// instead of forwarding the second one. The first is a status request; the second, a change.
pub(crate) struct DroppingProxy {
    pub(crate) address: String,
}

impl DroppingProxy {
    pub(crate) fn before(node: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let node = node.to_owned();
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                let Ok(connection) = connection else { return };
                let node = node.clone();
                // Errors are expected: the proxy breaks connections.
                std::thread::spawn(move || drop(forward_first_request(&connection, &node)));
            }
        });
        Self { address }
    }
}

fn forward_first_request(mut client: &TcpStream, node: &str) -> std::io::Result<()> {
    let node = TcpStream::connect(node)?;
    let (mut responses, mut back) = (node.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut responses, &mut back));
    // HTTP/2: a preface of 24 bytes, then frames. Each has a header of 9 bytes with its length.
    let mut bytes = vec![0; 24];
    client.read_exact(&mut bytes)?;
    (&node).write_all(&bytes)?;
    loop {
        let mut header = [0; 9];
        client.read_exact(&mut header)?;
        let [a, b, c, kind, _, stream @ ..] = header;
        const HEADERS: u8 = 1;
        if kind == HEADERS && u32::from_be_bytes(stream) > 1 {
            std::thread::sleep(Duration::from_millis(100));
            client.shutdown(Shutdown::Both)?;
            return node.shutdown(Shutdown::Both);
        }
        bytes.resize(u32::from_be_bytes([0, a, b, c]) as usize, 0);
        client.read_exact(&mut bytes)?;
        (&node).write_all(&header)?;
        (&node).write_all(&bytes)?;
    }
}
