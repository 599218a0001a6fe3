//! Normalizes next hop and source addresses, so that they compare equal.

use crate::udp::{canonical, map_to_family};
use std::net::SocketAddr;

/// Converts `addr` to the family of the socket at `local`, or returns `None` if that family cannot
/// reach it.
pub(super) fn to_socket(addr: SocketAddr, local: SocketAddr) -> Option<SocketAddr> {
    let plain = canonical(addr);
    if plain.is_ipv4() {
        return Some(map_to_family(plain, local));
    }
    local.is_ipv6().then(|| normalize_source(addr))
}

/// Clears the flow label, which may vary between packets from one sender.
#[inline]
pub(super) fn normalize_source(source: SocketAddr) -> SocketAddr {
    match source {
        SocketAddr::V6(mut addr) => {
            addr.set_flowinfo(0);
            addr.into()
        }
        v4 @ SocketAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddrV6;

    #[test]
    fn addresses_match_the_socket_s_family() {
        let v4: SocketAddr = "192.0.2.1:7443".parse().unwrap();
        let mapped: SocketAddr = "[::ffff:192.0.2.1]:7443".parse().unwrap();
        let v6: SocketAddr = "[2001:db8::1]:7443".parse().unwrap();
        for (addr, local, expected) in [
            (v4, v4, Some(v4)),
            (v4, v6, Some(mapped)),
            (mapped, v4, Some(v4)),
            (mapped, v6, Some(mapped)),
            (v6, v4, None),
            (v6, v6, Some(v6)),
        ] {
            assert_eq!(to_socket(addr, local), expected, "{addr} {local}");
        }
        let labelled = SocketAddrV6::new("2001:db8::1".parse().unwrap(), 7443, 5, 0).into();
        assert_eq!(normalize_source(labelled), v6);
    }
}
