//! The `[limits]` table.

use super::table::settings_table;
use causeway_runtime::config::{ConfigDuration, ConfigSection};
use std::time::Duration;

settings_table! {
    /// Resource limits and timeouts of a sidecar.
    pub struct SidecarLimits {
        /// Maximum concurrent TCP connections per direction; 1 to 1,000,000. Also limits connected
        /// peers.
        pub max_connections: u32 = 10_000,
        /// Maximum connected peers per SPIFFE ID, which all replicas of a workload share; 1 to
        /// 1,000,000. Defaults to half of `max-connections`, so that one client cannot take every
        /// slot.
        pub max_peers_per_identity: u32 = 5_000,
        /// Maximum concurrent streams per peer; 1 to 100,000. The default equals connections plus
        /// flows, because one edge workload may be the only client. Memory grows with use.
        pub max_streams_per_peer: u32 = 20_000,
        /// How long an outbound connection waits for the service to accept; 100 ms to 5 min.
        pub connect_timeout: ConfigDuration = ConfigDuration::from_secs(5),
        /// How long the local application may take to accept a connection; 100 ms to 5 min.
        pub upstream_connect_timeout: ConfigDuration = ConfigDuration::from_secs(5),
        /// Idle time after which a TCP connection is reset; 1 s to 7 days, or `0s` for none.
        /// Defaults to one hour, as in Envoy and Istio: dead connections do not pile up, and
        /// protocols with long pauses send keepalives more often than that.
        pub idle_timeout: ConfigDuration = ConfigDuration::from_secs(3600),
        /// Time after which an unused connection to another sidecar is closed; 1 s to 1 day.
        pub peer_idle_timeout: ConfigDuration = ConfigDuration::from_secs(300),
        /// Maximum concurrent UDP flows per direction; 1 to 1,000,000. A flow is the traffic from
        /// one application address to one service port. Each inbound flow takes a descriptor.
        pub max_flows: u32 = 10_000,
        /// Idle time after which a UDP flow ends; 1 s to 1 h. Later datagrams start a new flow,
        /// possibly to another endpoint. Defaults to two minutes, the NAT minimum of RFC 4787
        /// (REQ-5) that applications rely on.
        pub udp_idle_timeout: ConfigDuration = ConfigDuration::from_secs(120),
        /// File descriptors that connections may not use; 16 to 100,000. The default 128 covers
        /// gateways, telemetry, checks and files.
        ///
        /// A connection takes one descriptor, or two for passthrough. Listeners on virtual
        /// addresses also count. The soft limit is raised to the hard limit at startup.
        pub reserved_descriptors: u32 = 128,
        /// Endpoints per service and locality that the sidecar uses and stays connected to; 1
        /// to 16. Gateways send at most 16.
        pub endpoints_per_service: u32 = 16,
    }
}

impl SidecarLimits {
    /// Reads the table `[limits]`.
    pub(super) fn read(section: &ConfigSection) -> Self {
        let mut limits = Self::read_keys(section);
        if !section.has("max-peers-per-identity") {
            limits.max_peers_per_identity = limits.max_connections.div_ceil(2).max(1);
        }
        for (key, value, most) in [
            ("max-connections", limits.max_connections, 1_000_000),
            ("max-peers-per-identity", limits.max_peers_per_identity, 1_000_000),
            ("max-flows", limits.max_flows, 1_000_000),
            ("max-streams-per-peer", limits.max_streams_per_peer, 100_000),
            ("endpoints-per-service", limits.endpoints_per_service, 16),
        ] {
            if !(1..=most).contains(&value) {
                section.reject(key, format!("expected an integer from 1 to {most}"));
            }
        }
        for (key, value) in [
            ("connect-timeout", limits.connect_timeout),
            ("upstream-connect-timeout", limits.upstream_connect_timeout),
        ] {
            if !(Duration::from_millis(100)..=Duration::from_secs(300)).contains(&*value) {
                section.reject(key, "expected a duration from 100ms to 5m");
            }
        }
        if !(16..=100_000).contains(&limits.reserved_descriptors) {
            section.reject("reserved-descriptors", "expected an integer from 16 to 100000");
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&*limits.udp_idle_timeout)
        {
            section.reject("udp-idle-timeout", "expected a duration from 1s to 1h");
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(86_400))
            .contains(&*limits.peer_idle_timeout)
        {
            section.reject("peer-idle-timeout", "expected a duration from 1s to 1d");
        }
        let idle = limits.idle_timeout.get();
        if !idle.is_zero()
            && !(Duration::from_secs(1)..=Duration::from_secs(7 * 86_400)).contains(&idle)
        {
            section.reject("idle-timeout", "expected a duration from 1s to 7d, or 0s for none");
        }
        limits
    }
}
