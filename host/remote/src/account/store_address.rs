//! Where an object store is: a scheme, a host and a port, and nothing after them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The address of an object store. Different spellings of one address compare equal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreAddress {
    pub secure: bool,
    /// In lower case. An IPv6 address is in brackets.
    pub host: String,
    pub port: u16,
}

const fn default_port(secure: bool) -> u16 {
    if secure { 443 } else { 80 }
}

impl StoreAddress {
    /// Amazon's own store in a region.
    pub fn of_region(region: &str) -> Self {
        Self { secure: true, host: format!("s3.{region}.amazonaws.com"), port: default_port(true) }
    }

    /// Parses `https://host:port`. An error never quotes the text, because someone may have put a secret in it.
    ///
    /// A general URL parser would accept more, and would rewrite hosts such as `127.1`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const SHAPE: &str = "must be `https://` and a host, with a port if it is not 443, and nothing else";
        let (secure, rest) = match (text.strip_prefix("https://"), text.strip_prefix("http://")) {
            (Some(rest), _) => (true, rest),
            (None, Some(rest)) => (false, rest),
            (None, None) => return Err(SHAPE),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match rest.rsplit_once(':') {
            // Without a port, the last colon of an IPv6 address is inside its brackets.
            Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
            _ => (rest, None),
        };
        let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = match inner {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')),
        };
        if !is_host {
            return Err(SHAPE);
        }
        let port = match port.map(str::parse) {
            None => default_port(secure),
            Some(Ok(port)) if port != 0 => port,
            Some(_) => return Err(SHAPE),
        };
        let address = Self { secure, host: host.to_ascii_lowercase(), port };
        if !address.secure && !address.is_this_machine() {
            return Err(
                "must begin with `https://`; `http://` is allowed only for a store on this machine, because it is not encrypted",
            );
        }
        Ok(address)
    }

    /// The host without brackets.
    pub(crate) fn bare_host(&self) -> &str {
        self.host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(&self.host)
    }

    /// The value of the `Host` header, which the request's signature covers.
    pub(crate) fn authority(&self) -> String {
        if self.port == default_port(self.secure) { self.host.clone() } else { format!("{}:{}", self.host, self.port) }
    }

    fn is_this_machine(&self) -> bool {
        waybill_tls::is_loopback(&self.host)
    }
}

impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.secure { "https" } else { "http" }, self.authority())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_store_address_are_normalized() {
        for (text, address) in [
            ("https://Store.Example", "https://store.example"),
            ("https://store.example:443/", "https://store.example"),
            ("https://store.example:9000", "https://store.example:9000"),
            ("https://[2001:db8::1]", "https://[2001:db8::1]"),
            ("http://127.0.0.1:9000", "http://127.0.0.1:9000"),
            ("http://[::1]:80", "http://[::1]"),
        ] {
            assert_eq!(StoreAddress::parse(text).map(|address| address.to_string()), Ok(address.to_owned()));
        }
        assert_eq!(StoreAddress::of_region("eu-west-1").to_string(), "https://s3.eu-west-1.amazonaws.com");
        for text in [
            "store.example",
            "https://",
            "https://store.example/bucket",
            "https://user:secret@store.example",
            "https://store.example:0",
            "https://store.example:x",
            "https://store.example?x",
            "http://store.example",
            "http://10.0.0.1:9000",
            "http://[2001:db8::1]:9000",
        ] {
            assert!(StoreAddress::parse(text).is_err(), "{text}");
        }
    }
}
