//! Error hints for standard types, whose parse errors do not describe the expected format.

use std::any::TypeId;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The hint for `T`, if it is one of the standard types.
pub(super) fn type_hint<T: 'static>() -> Option<&'static str> {
    let rules = [
        (TypeId::of::<bool>(), "expected true or false"),
        (TypeId::of::<u8>(), "expected an integer from 0 to 255"),
        (TypeId::of::<u16>(), "expected an integer from 0 to 65535"),
        (TypeId::of::<u32>(), "expected an integer from 0 to 4294967295"),
        (TypeId::of::<u64>(), "expected a non-negative integer"),
        (TypeId::of::<usize>(), "expected a non-negative integer"),
        (TypeId::of::<i32>(), "expected an integer"),
        (TypeId::of::<i64>(), "expected an integer"),
        (TypeId::of::<f64>(), "expected a number"),
        (
            TypeId::of::<SocketAddr>(),
            "expected IP:PORT, with an IPv6 address in brackets: 0.0.0.0:7443 or [::]:7443",
        ),
        (TypeId::of::<IpAddr>(), "expected an IP address"),
        (TypeId::of::<Ipv4Addr>(), "expected an IPv4 address"),
        (TypeId::of::<Ipv6Addr>(), "expected an IPv6 address"),
    ];
    let wanted = TypeId::of::<T>();
    rules.iter().find(|(id, _)| *id == wanted).map(|(_, rule)| *rule)
}
