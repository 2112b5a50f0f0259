//! The other end of a connection, and the client behind it if it is a proxy.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use ipnet::IpNet;

use brama_server::Remote;
use brama_tls::Identity;

use super::unprotected::ConnectionMarks;

/// Whose connection it is. Dropped when the connection ends.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(super) from: IpAddr,
    /// From its certificate.
    pub(super) identity: Option<Identity>,
    pub(super) is_encrypted: bool,
    pub(super) marks: ConnectionMarks,
}

impl From<Remote> for Peer {
    fn from(remote: Remote) -> Self {
        Self {
            from: remote.address,
            identity: remote.identity,
            is_encrypted: remote.is_encrypted,
            marks: ConnectionMarks::default(),
        }
    }
}

impl Peer {
    /// The address of the client that has sent a request.
    ///
    /// Each proxy appends the address of its own client to `X-Forwarded-For`. So the list is read
    /// from its end, up to the first address that is no trusted proxy. The rest may be invented.
    pub(super) fn client_address(&self, headers: &HeaderMap, trusted: &[IpNet]) -> IpAddr {
        let is_trusted = |address: IpAddr| trusted.iter().any(|proxies| proxies.contains(&address));
        let mut client = self.from;
        if !is_trusted(client) {
            return client;
        }
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        for address in entries.map_while(parse_address) {
            client = address;
            if !is_trusted(client) {
                break;
            }
        }
        client
    }
}

/// Some proxies add the port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let address = text
        .parse()
        .or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip()));
    Some(address.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_name_their_clients() {
        let trusted = ["10.0.0.0/24".parse().unwrap()];
        for (from, lines, expected) in [
            ("192.0.2.9", &["192.0.2.1"][..], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.66, 192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.66", "192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &["é, 192.0.2.1:4711"], "192.0.2.1"),
            (
                "10.0.0.1",
                &["[2001:db8::1]:4711, ::ffff:10.0.0.2"],
                "2001:db8::1",
            ),
            ("10.0.0.1", &["192.0.2.66, unknown"], "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.as_bytes().try_into().unwrap());
            }
            let peer = Peer::from(Remote {
                address: from.parse().unwrap(),
                identity: None,
                is_encrypted: true,
            });
            assert_eq!(
                peer.client_address(&headers, &trusted).to_string(),
                expected,
                "{lines:?}"
            );
            assert_eq!(peer.client_address(&headers, &[]).to_string(), from);
        }
    }
}
