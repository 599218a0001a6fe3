//! Finds ports whose configured protocol differs from the service's declaration. Clients follow the
//! declaration.

use causeway_model::{PortSet, Protocol, ServiceName, ServicePort};

/// Stable reason code.
pub const REASON: &str = "protocol-differs";

/// Describes each port whose `claimed` protocol differs from the `declared` one. TCP ports use
/// protocol detection, so HTTP and gRPC match them.
pub fn differences(service: &ServiceName, claimed: &PortSet, declared: &PortSet) -> Vec<String> {
    let clause = |port: ServicePort| {
        let claimed = port.protocol;
        let declared = declared.protocol(port.key())?;
        let fits = claimed == declared || (declared == Protocol::Tcp && claimed.may_carry_http());
        let port = port.port;
        (!fits).then(|| {
            format!("service {service} declares port {port} as {declared}, not as {claimed}")
        })
    };
    claimed.as_declared(declared).iter().filter_map(clause).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(list: &[&str]) -> PortSet {
        list.iter().map(|port| port.parse().unwrap()).collect::<Vec<_>>().try_into().unwrap()
    }

    #[test]
    fn both_protocols_are_named_where_they_differ() {
        let service = "pay.shop".parse().unwrap();
        let declared = ports(&["80/http", "81", "82/opaque", "53/udp"]);
        let of = |claimed: &[&str]| differences(&service, &ports(claimed), &declared);
        assert_eq!(of(&["80/grpc"]), ["service pay.shop declares port 80 as http, not as grpc"]);
        assert_eq!(of(&["80/opaque", "81/opaque"]).len(), 2);
        // A port without a protocol uses the declared one, and an undeclared port is not a
        // mismatch.
        let none: [&str; 0] = [];
        assert_eq!(of(&["80", "81/http", "82", "53/udp", "90/grpc"]), none);
    }
}
