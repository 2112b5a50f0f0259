//! The address of an endpoint, and the addresses of its name.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::Uri;

use super::tls::Credentials;
use crate::types::error::Error;

const MAX_ADDRESSES: usize = 32;

/// Checks an endpoint: `host:port` or `http://host:port`, or `https://` if connections are
/// encrypted.
pub(super) fn parse(text: &str, credentials: &Credentials) -> Result<Uri, Error> {
    let invalid = || Error::InvalidEndpoint {
        endpoint: text.to_owned(),
    };
    // The text can come from a list with spaces, such as `a:1, b:1`.
    let text = text.trim();
    let url = match text.strip_prefix("https://") {
        // The connection itself is encrypted, below HTTP.
        Some(address) if credentials.encrypts() => format!("http://{address}"),
        _ if text.contains("://") => text.to_owned(),
        _ => format!("http://{text}"),
    };
    let uri: Uri = url.parse().map_err(|_| invalid())?;
    if uri.port_u16().is_none() || uri.scheme_str() != Some("http") {
        return Err(invalid());
    }
    credentials.check(&uri)?;
    Ok(uri)
}

/// The addresses that the host of `uri` has now, see [`ordered`].
pub(super) async fn resolve(uri: &Uri, rotation: usize) -> io::Result<Vec<SocketAddr>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or_default();
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let found = tokio::net::lookup_host((host, port)).await?;
    Ok(ordered(found.collect(), rotation))
}

/// Gives equal sets of addresses an equal order, although DNS servers change it. Addresses of the
/// IP version that the system prefers come first, rotated so that clients spread over them.
fn ordered(mut addresses: Vec<SocketAddr>, rotation: usize) -> Vec<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    addresses.sort_by_key(|address| (address.is_ipv6() != prefers_ipv6, *address));
    addresses.dedup();
    let preferred = addresses.partition_point(|address| address.is_ipv6() == prefers_ipv6);
    addresses[..preferred].rotate_left(rotation % preferred.max(1));
    addresses.truncate(MAX_ADDRESSES);
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_an_answer_does_not_matter() {
        let [a, b, c] = ["127.0.0.1:1", "127.0.0.2:1", "[::1]:1"].map(|text| text.parse().unwrap());
        assert_eq!(ordered(vec![b, c, a, b], 0), [a, b, c]);
        assert_eq!(ordered(vec![a, c, b], 3), [b, a, c]);
        assert_eq!(ordered(vec![c, b, a], 3), [c, a, b]);
        assert!(ordered(Vec::new(), 1).is_empty());
    }
}
