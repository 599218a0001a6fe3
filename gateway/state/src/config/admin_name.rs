//! `--admin-name`: an address at which operators reach the admin API.

use causeway_model::{HostPort, ParseError};
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// `HOST[:PORT]`. The port defaults to the admin API's listen port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminName {
    /// The port is only meaningful if `has_port` is set.
    addr: HostPort,
    has_port: bool,
}

impl AdminName {
    /// The full address, given that the admin API listens on `port`.
    pub fn addr(&self, port: u16) -> HostPort {
        let addr = self.addr.clone();
        if self.has_port { addr } else { addr.with_port(port) }
    }
}

impl FromStr for AdminName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let refused = |rule| ParseError::new("admin name", text, rule);
        let given = match text.parse::<Ipv6Addr>() {
            Ok(_) => None,
            Err(_) => text.parse::<HostPort>().ok(),
        };
        let has_port = given.is_some();
        let host = || {
            if text.parse::<Ipv6Addr>().is_ok() {
                format!("[{text}]:1")
            } else {
                format!("{text}:1")
            }
        };
        let addr = given.or_else(|| host().parse().ok());
        let addr = addr.ok_or_else(|| {
            refused("expected HOST or HOST:PORT, for example gw1.iad.example.org")
        })?;
        if addr.is_unspecified() {
            return Err(refused("expected a name or address that operators can reach"));
        }
        Ok(Self { addr, has_port })
    }
}

impl fmt::Display for AdminName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_port { self.addr.fmt(f) } else { f.write_str(self.addr.host()) }
    }
}

causeway_runtime::serialize_as_text!(AdminName);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_defaults_to_the_admin_api_port() {
        for (text, shown, addr) in [
            ("gw1.example.org", "gw1.example.org", "gw1.example.org:7444"),
            ("gw1.example.org:443", "gw1.example.org:443", "gw1.example.org:443"),
            ("10.0.0.1", "10.0.0.1", "10.0.0.1:7444"),
            ("2001:db8::1", "2001:db8::1", "[2001:db8::1]:7444"),
            ("[2001:db8::1]", "2001:db8::1", "[2001:db8::1]:7444"),
            ("[2001:db8::1]:443", "[2001:db8::1]:443", "[2001:db8::1]:443"),
        ] {
            let name: AdminName = text.parse().unwrap();
            assert_eq!(
                (name.to_string(), name.addr(7444).to_string()),
                (shown.into(), addr.into())
            );
            assert_eq!(name.to_string().parse(), Ok(name));
        }
        for bad in ["", "a b", "gw:0", "gw:x", "https://gw", "0.0.0.0", "[::]:7444"] {
            assert!(bad.parse::<AdminName>().is_err(), "{bad}");
        }
    }
}
