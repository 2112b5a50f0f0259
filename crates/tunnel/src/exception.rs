//! Parses and matches the entries of a `no_proxy` list.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// Hosts that are reached without the proxy.
///
/// An entry is `*`, a domain with its subdomains (`example.com` or `.example.com`), only the
/// subdomains (`*.example.com`), an IP address, or a range. A domain or an address can have a port.
#[derive(Clone, Debug)]
pub struct Exception {
    text: String,
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Clone, Debug)]
enum Hosts {
    All,
    Range(IpNet),
    /// The end of a name in lower case, beginning with a dot.
    Suffix {
        suffix: String,
        includes_domain: bool,
    },
}

/// An entry has none of the forms of an [`Exception`].
#[derive(Debug, thiserror::Error)]
#[error("not a domain such as example.com, an address, or a range such as 10.0.0.0/8")]
pub struct InvalidException;

impl Exception {
    /// Whether this entry covers a destination. `host` is a name, or an address without brackets.
    pub fn covers(&self, host: &str, port: u16) -> bool {
        let has_host = match (&self.hosts, host.parse::<IpAddr>()) {
            (Hosts::All, _) => true,
            (Hosts::Range(range), Ok(address)) => range.contains(&address.to_canonical()),
            (
                Hosts::Suffix {
                    suffix,
                    includes_domain,
                },
                Err(_),
            ) => {
                let name = host.trim_end_matches('.').to_ascii_lowercase();
                name.ends_with(suffix) || (*includes_domain && suffix.strip_prefix('.') == Some(&name))
            }
            _ => false,
        };
        has_host && self.port.is_none_or(|own| own == port)
    }
}

impl Hosts {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let address = bare.unwrap_or(text).parse::<IpAddr>();
        if let Ok(range) = address.map(IpNet::from).or_else(|_| text.parse()) {
            return Some(Self::Range(range));
        }
        let starred = text.strip_prefix("*.");
        let domain = starred.unwrap_or(text).trim_matches('.');
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        (!domain.is_empty() && domain.chars().all(is_allowed)).then(|| Self::Suffix {
            suffix: format!(".{}", domain.to_ascii_lowercase()),
            includes_domain: starred.is_none(),
        })
    }
}

impl FromStr for Exception {
    type Err = InvalidException;

    fn from_str(text: &str) -> Result<Self, InvalidException> {
        let with_port = || {
            let (hosts, port) = text.rsplit_once(':')?;
            Some((Hosts::parse(hosts)?, Some(port.parse().ok()?)))
        };
        let plain = Hosts::parse(text).map(|hosts| (hosts, None));
        let (hosts, port) = plain.or_else(with_port).ok_or(InvalidException)?;
        Ok(Self {
            text: text.to_owned(),
            hosts,
            port,
        })
    }
}

/// The entry as it was written.
impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_covers_its_hosts_and_no_others() {
        for (entry, covered, others) in [
            ("*", "a 10.0.0.1", ""),
            (
                "Bank.example",
                "bank.example a.BANK.example.",
                "xbank.example bank.example.com",
            ),
            (".bank.example", "bank.example a.b.bank.example", "example"),
            ("*.bank.example", "api.bank.example", "bank.example"),
            ("bank.example:443", "api.bank.example", "other.example"),
            ("bank.example:8443", "", "bank.example"),
            ("10.0.0.0/8", "10.1.2.3 ::ffff:10.1.2.3", "11.0.0.1 10.example"),
            ("10.0.0.1:443", "10.0.0.1", "10.0.0.10"),
            ("0.1", "", "10.0.0.1"),
            ("fd00::443", "fd00:0::443", "fd00::"),
            ("[fd00::1]:443", "fd00::1", "fd00::2"),
            ("[fd00::1]:80", "", "fd00::1"),
        ] {
            let exception: Exception = entry.parse().unwrap();
            for (hosts, expected) in [(covered, true), (others, false)] {
                for host in hosts.split_whitespace() {
                    assert_eq!(exception.covers(host, 443), expected, "{entry} {host}");
                }
            }
        }
        for entry in ["", ".", "a b", "a*", "a:b", "http://a", "10.0.0.0/33"] {
            assert!(entry.parse::<Exception>().is_err(), "{entry}");
        }
    }
}
