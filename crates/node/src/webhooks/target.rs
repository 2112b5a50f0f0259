//! Where a webhook may send to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use http::Uri;

/// The metadata service of AWS over IPv6, which is not link-local.
const AWS_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

/// The parts of a URL. It has no `Debug`, so that it cannot be logged.
pub(crate) struct Target {
    pub(super) is_encrypted: bool,
    /// Without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The value of the header `Host`.
    pub(super) authority: String,
    /// With the query.
    pub(super) path: String,
}

impl Target {
    /// Connects to nothing, and resolves no name.
    ///
    /// # Errors
    /// What is wrong with the URL, without any part of it.
    pub(crate) fn parse(url: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "must be a URL that begins with http:// or https://";
        let uri: Uri = url.parse().map_err(|_| EXPECTED)?;
        let (is_encrypted, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(EXPECTED),
        };
        let authority = uri
            .authority()
            .filter(|authority| !authority.host().is_empty())
            .ok_or(EXPECTED)?;
        if authority.as_str().contains('@') {
            return Err("cannot have a user or a password: the receiver can check the signature");
        }
        let port = match authority.port_u16() {
            Some(port @ 1..) => port,
            None if authority.as_str() == authority.host() => default_port,
            _ => return Err("must have a port from 1 to 65535"),
        };
        let host = authority.host().trim_matches(['[', ']']);
        if host.parse().is_ok_and(is_link_local) {
            return Err("cannot have a link-local address");
        }
        Ok(Self {
            is_encrypted,
            host: host.to_owned(),
            port,
            authority: authority.to_string(),
            path: match uri.query() {
                Some(query) => format!("{}?{query}", uri.path()),
                None => uri.path().to_owned(),
            },
        })
    }
}

/// Whether a webhook may connect to the addresses that a name resolves to. Clouds serve the
/// credentials of a machine at link-local addresses, so one of these refuses the name.
pub(super) fn are_allowed(resolved: &[SocketAddr]) -> bool {
    !resolved.iter().any(|address| is_link_local(address.ip()))
}

fn is_link_local(address: IpAddr) -> bool {
    let address = match address {
        IpAddr::V4(address) => return address.is_link_local(),
        IpAddr::V6(address) => address,
    };
    // These lead to the IPv4 address in their last 32 bits: mapped, compatible, and NAT64.
    let has_ipv4 = matches!(
        address.segments(),
        [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0x64, 0xff9b, ..]
    );
    address.is_unicast_link_local()
        || address == AWS_METADATA
        || (has_ipv4 && Ipv4Addr::from_bits(address.to_bits() as u32).is_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_refused_in_every_form() {
        let allowed = |addresses: &[&str]| {
            let resolved = addresses
                .iter()
                .map(|address| SocketAddr::new(address.parse().unwrap(), 80));
            are_allowed(&resolved.collect::<Vec<_>>())
        };
        for address in [
            "169.254.169.254",
            "169.254.0.1",
            "fe80::1",
            "febf::1",
            "::ffff:169.254.169.254",
            "::169.254.0.1",
            "64:ff9b::a9fe:a9fe",
            "fd00:ec2::254",
        ] {
            assert!(!allowed(&[address]), "{address}");
            assert!(!allowed(&["192.0.2.1", address]), "{address}");
        }
        assert!(allowed(&[
            "127.0.0.1",
            "::1",
            "10.0.0.1",
            "169.253.0.1",
            "2001:db8::a9fe:a9fe"
        ]));
    }

    #[test]
    fn urls_are_checked_and_split() {
        let parts = |url| {
            Target::parse(url).map(|target| (target.is_encrypted, target.host, target.port, target.path))
        };
        assert_eq!(
            parts("https://example.com?a=b#c"),
            Ok((true, "example.com".into(), 443, "/?a=b".into()))
        );
        assert_eq!(
            parts("http://[::1]:81/a/b"),
            Ok((false, "::1".into(), 81, "/a/b".into()))
        );
        for url in [
            "",
            "example.com",
            "file:///etc/passwd",
            "ftp://example.com",
            "http://",
            "http://:80",
            "http://a:b@example.com",
            "http://example.com:0",
            "http://example.com:65536",
            "http://example.com/a b",
            "http://169.254.169.254/",
            "http://[fe80::1]/",
        ] {
            assert!(parts(url).is_err(), "{url}");
        }
    }
}
