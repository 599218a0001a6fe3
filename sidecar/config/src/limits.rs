//! The `[limits]` table.

use causeway_runtime::config::setting::{duration, millis, secs, value};
use causeway_runtime::{ConfigDuration, ConfigSection, settings};

settings! {
    /// Resource limits and timeouts of a sidecar.
    #[derive(Eq)]
    pub struct SidecarLimits {
        /// Maximum concurrent TCP connections in each direction.
        ///
        /// Also limits connected peers.
        pub max_connections: u32 = value("N", 10_000).range(1, 1_000_000),
        /// Maximum connected peers per identity [default: half of max-connections].
        ///
        /// 1 to 1,000,000. All replicas of a workload share a SPIFFE ID. With the default, one
        /// client cannot take every slot.
        pub max_peers_per_identity: u32 = value("N", 5_000),
        /// Maximum open streams per peer.
        ///
        /// The default equals connections plus flows, because one edge workload may be the only
        /// client. Memory grows with use.
        pub max_streams_per_peer: u32 = value("N", 20_000).range(1, 100_000),
        /// Timeout for connecting to a service.
        pub connect_timeout: ConfigDuration = duration(secs(5)).range(millis(100), secs(300)),
        /// Timeout for connecting to the local application.
        pub upstream_connect_timeout: ConfigDuration =
            duration(secs(5)).range(millis(100), secs(300)),
        /// Idle timeout for connections; 0s disables it.
        ///
        /// An idle TCP connection is reset, unless an application with a sidecar has TCP keepalives
        /// on. The default is that of Envoy and Istio.
        pub idle_timeout: ConfigDuration =
            duration(secs(3600)).rule("a duration from 1s to 7d, or 0s for none", is_idle_timeout),
        /// Time after which an unused connection to another sidecar is closed.
        pub peer_idle_timeout: ConfigDuration = duration(secs(300))
            .rule("a duration from 1s to 1d", |time| (secs(1)..=secs(86_400)).contains(time)),
        /// Maximum concurrent UDP flows in each direction.
        ///
        /// A flow is the traffic from one application address to one service port. Each inbound
        /// flow takes a descriptor.
        pub max_flows: u32 = value("N", 10_000).range(1, 1_000_000),
        /// Idle timeout for UDP flows.
        ///
        /// Later datagrams start a new flow, possibly to another endpoint. The default is the NAT
        /// minimum of RFC 4787 (REQ-5) that applications rely on.
        pub udp_idle_timeout: ConfigDuration = duration(secs(120)).range(secs(1), secs(3600)),
        /// File descriptors reserved for uses other than connections.
        ///
        /// The default covers gateways, telemetry, checks and files. A connection takes one
        /// descriptor, or two for passthrough. Listeners on virtual addresses also count. The soft
        /// limit is raised to the hard limit at startup.
        pub reserved_descriptors: u32 = value("N", 128).range(16, 100_000),
        /// Maximum endpoints used per service in each locality.
        ///
        /// The sidecar stays connected to them. Gateways send at most 16.
        pub endpoints_per_service: u32 = value("N", 16).range(1, 16),
    }
    then limit_peers;
}

impl SidecarLimits {
    fn limit_peers(&mut self, section: &ConfigSection) {
        if !section.has("max-peers-per-identity") {
            self.max_peers_per_identity = self.max_connections.div_ceil(2).max(1);
        }
        if !(1..=1_000_000).contains(&self.max_peers_per_identity) {
            section.reject("max-peers-per-identity", "expected an integer from 1 to 1000000");
        }
    }
}

fn is_idle_timeout(time: &ConfigDuration) -> bool {
    time.is_zero() || (secs(1)..=secs(7 * 86_400)).contains(time)
}
