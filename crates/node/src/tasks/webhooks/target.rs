//! Checks the URL and the addresses of a webhook's receiver.
//!
//! Clouds serve the credentials of a machine at link-local and some other addresses. A webhook must
//! not reach these, so a host is refused if any of its addresses is among them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use http::Uri;
use url::{Host, ParseError, Position, Url};

/// The error for a host that a webhook must not reach.
pub(super) const FORBIDDEN: &str =
    "cannot have a link-local address, or the host of a cloud's metadata service";

/// Metadata services outside the link-local ranges.
const METADATA_V4: [Ipv4Addr; 4] = [
    // Alibaba Cloud, Volcengine, the WireServer of Azure, Oracle Cloud Classic.
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(100, 96, 0, 96),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
const METADATA_V6: [Ipv6Addr; 7] = [
    // AWS for machines and for pods, Google Cloud, Oracle Cloud, Alibaba Cloud, Scaleway, Akamai.
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe),
    Ipv6Addr::new(0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200),
    Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42),
    Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1),
];
/// Their names, which a proxy may resolve although the node cannot.
const METADATA_NAMES: [&str; 5] = [
    "metadata.google.internal",
    "metadata.goog",
    "metadata.tencentyun.com",
    "instance-data",
    "instance-data.ec2.internal",
];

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
        const NO_PORT: &str = "must have a port from 1 to 65535";
        // `Url` reads a host as resolvers do, so `0xa9fe0001` is an address. But it rewrites a path
        // as browsers do, and the receiver must get that as it was stored.
        let uri: Uri = url.parse().map_err(|_| EXPECTED)?;
        let url = Url::parse(url).map_err(|error| match error {
            ParseError::InvalidPort => NO_PORT,
            ParseError::RelativeUrlWithoutBase | ParseError::EmptyHost => EXPECTED,
            _ => "must have a valid host name or address",
        })?;
        let is_encrypted = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(EXPECTED),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err("cannot have a user or a password: the receiver can check the signature");
        }
        let host = match url.host().ok_or(EXPECTED)? {
            Host::Domain(name) if !METADATA_NAMES.contains(&name.trim_end_matches('.')) => name.to_owned(),
            Host::Ipv4(address) if !is_forbidden(address.into()) => address.to_string(),
            Host::Ipv6(address) if !is_forbidden(address.into()) => address.to_string(),
            _ => return Err(FORBIDDEN),
        };
        Ok(Self {
            is_encrypted,
            host,
            port: url
                .port_or_known_default()
                .filter(|port| *port > 0)
                .ok_or(NO_PORT)?,
            authority: url[Position::BeforeHost..Position::AfterPort].to_owned(),
            path: match uri.query() {
                Some(query) => format!("{}?{query}", uri.path()),
                None => uri.path().to_owned(),
            },
        })
    }
}

/// Whether a webhook may connect to the addresses that a name resolves to. Clouds serve the
/// credentials of a machine at some addresses, so one of these refuses the name.
pub(super) fn are_allowed(resolved: &[SocketAddr]) -> bool {
    !resolved.iter().any(|address| is_forbidden(address.ip()))
}

fn is_forbidden(address: IpAddr) -> bool {
    let address = match address {
        IpAddr::V4(address) => return address.is_link_local() || METADATA_V4.contains(&address),
        IpAddr::V6(address) => address,
    };
    let leads_to = match address.segments() {
        // Compatible, mapped, translated, and NAT64.
        [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0, 0, 0, 0, 0xffff, 0, ..] | [0x64, 0xff9b, ..] => {
            Some(address.to_bits() as u32)
        }
        // 6to4.
        [0x2002, ..] => Some((address.to_bits() >> 80) as u32),
        _ => None,
    };
    address.is_unicast_link_local()
        || METADATA_V6.contains(&address)
        || leads_to.is_some_and(|bits| is_forbidden(Ipv4Addr::from_bits(bits).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_addresses_are_refused_in_every_form() {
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
            "fd00:ec2::23",
            "fd20:ce::254",
            "100.100.100.200",
            "168.63.129.16",
            "192.0.0.192",
            "::ffff:100.100.100.200",
            "::ffff:0:169.254.169.254",
            "2002:a9fe:a9fe::1",
        ] {
            assert!(!allowed(&[address]), "{address}");
            assert!(!allowed(&["192.0.2.1", address]), "{address}");
        }
        assert!(allowed(&[
            "127.0.0.1",
            "::1",
            "10.0.0.1",
            "169.253.0.1",
            "100.100.100.201",
            "fd00:42::1",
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
            "http:example.com",
            "http:///example.com",
            "http://example.com\\a",
            "https://[fe80::1%25eth0]/",
        ] {
            assert!(parts(url).is_err(), "{url}");
        }
    }

    #[test]
    fn the_receiver_gets_the_path_as_it_was_stored() {
        for (url, authority, path) in [
            ("HTTPS://Example.com:443/A/../b/%2e", "example.com", "/A/../b/%2e"),
            (
                "http://my_host:81//a\\{b}|?c='%2F'&d=[@]",
                "my_host:81",
                "//a\\{b}|?c='%2F'&d=[@]",
            ),
            ("http://[::1]:81", "[::1]:81", "/"),
            ("http://127.1/", "127.0.0.1", "/"),
        ] {
            let target = Target::parse(url).unwrap();
            assert_eq!((&*target.authority, &*target.path), (authority, path));
        }
    }

    #[test]
    fn a_metadata_host_is_refused_in_every_spelling() {
        for host in [
            "169.254.169.254",
            "169.254.169.254.",
            "169.254.43518",
            "2852039166",
            "0xA9FEA9FE",
            "0251.0376.0251.0376",
            "100.100.100.200",
            "[fe80::1]",
            "[FD00:EC2:0::254]",
            "[::ffff:169.254.169.254]",
            "[::ffff:a9fe:a9fe]",
            "Metadata.Google.Internal.",
            "instance-data:80",
        ] {
            let problem = Target::parse(&format!("https://{host}/")).err();
            assert_eq!(problem, Some(FORBIDDEN), "{host}");
        }
        for host in [
            "169.253.169.254",
            "169.254.169.254.example.com",
            "metadata.example",
        ] {
            assert!(Target::parse(&format!("https://{host}/")).is_ok(), "{host}");
        }
    }
}
