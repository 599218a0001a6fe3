//! Traffic capture and DNS settings.

use crate::variant_names::from_variant_name;
use causeway_dns::{DnsConfig, DnsUpstreams, Name};
use causeway_model::VipRange;
use causeway_model::capture::{CaptureMode, DNS_PORT, OUTBOUND_PORT};
use causeway_runtime::bind::loopback_has_ipv6;
use causeway_runtime::config::PodUse::Reserved;
use causeway_runtime::config::setting::{Setting, duration, list, optional, secs, value};
use causeway_runtime::{ConfigDuration, ConfigSection, settings};
use serde::{Deserialize, Serialize, Serializer};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// The DNS port (RFC 1035 section 4.2).
const STANDARD_DNS_PORT: u16 = 53;

settings! {
    /// Traffic capture and DNS settings. `causeway sidecar init` prepares the host for them.
    pub struct CaptureSpec {
        /// How the application's other traffic is captured: redirect, vip or listen; `causeway
        /// sidecar init` sets up the first two.
        ///
        /// `listen` entries work in every mode.
        pub capture: CaptureMode = value("MEANS", CaptureMode::Listen).basic().in_pods(Reserved),
        /// The loopback port that --capture redirect sends traffic to.
        ///
        /// Must match `causeway sidecar init`.
        pub outbound_port: u16 = value("PORT", OUTBOUND_PORT).basic().in_pods(Reserved),
        /// With --capture redirect, how to handle TCP connections to destinations outside the mesh:
        /// pass unless an egress policy forbids it; policy, which also refuses them until the
        /// policies are known; or refuse. UDP to those destinations is not captured.
        pub outside: OutsidePolicy = value("POLICY", OutsidePolicy::Pass).basic(),
        /// Address of the sidecar's DNS server; repeatable [default: loopback, port 15053 for
        /// redirect and 53 for vip].
        pub dns_listen: Vec<SocketAddr> = list("IP:PORT").basic().in_pods(Reserved),
        /// Upstream DNS server for names outside the mesh; repeatable [default: from
        /// /etc/resolv.conf].
        pub dns_upstream: Vec<SocketAddr> = list("IP:PORT").basic(),
        /// Also capture UDP to virtual addresses; needs CAP_NET_RAW [default: true if available].
        pub capture_udp: bool = value("BOOL", true).in_pods(Reserved),
        /// Where to look up Kubernetes addresses; registry needs --instance and the chart's
        /// controller.
        pub addresses: AddressSource = value("registry|dns", AddressSource::Dns).in_pods(Reserved),
        /// The range of IPv4 virtual addresses, as given to `init`.
        pub vip_range: VipRange = value("CIDR", VipRange::default()),
        /// Resolve names to IPv4 addresses.
        pub ipv4: bool = value("BOOL", true),
        /// Resolve names to IPv6 addresses, if the host has IPv6.
        pub ipv6: bool = value("BOOL", true),
        /// File that lists the name servers to use without --dns-upstream.
        pub dns_resolv_conf: PathBuf = value("FILE", "/etc/resolv.conf".into()),
        /// DNS zone for mesh names.
        pub dns_zone: DnsZoneName = value("ZONE", DnsZoneName(DnsConfig::default().zone)),
        /// Also resolve names in clusterset.local.
        ///
        /// That is the zone of the Kubernetes Multi-Cluster Services API.
        pub dns_clusterset: bool = value("BOOL", DnsConfig::default().clusterset),
        /// The Kubernetes cluster domain, such as cluster.local; Service names resolve to mesh
        /// services where those exist.
        pub dns_kubernetes: Option<DnsZoneName> = optional("DOMAIN"),
        /// TTL of DNS answers.
        pub dns_ttl: ConfigDuration = ttl(DnsConfig::default().ttl),
        /// TTL of negative DNS answers.
        pub dns_negative_ttl: ConfigDuration = ttl(DnsConfig::default().negative_ttl),
    }
    then check;
}

fn ttl(default: Duration) -> Setting<ConfigDuration> {
    duration(default).rule("a duration of at most 24h", |ttl| *ttl <= secs(86_400))
}

/// The IP families used for virtual addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpFamilies {
    /// Whether IPv4 is used.
    pub v4: bool,
    /// Whether IPv6 is used.
    pub v6: bool,
}

/// The name of a DNS zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZoneName(pub Name);

/// A text that is not a [`DnsZoneName`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid DNS zone: {cause}")]
pub struct DnsZoneError {
    text: String,
    cause: String,
}

impl FromStr for DnsZoneName {
    type Err = DnsZoneError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let mut name = Name::from_ascii(s)
            .map_err(|error| DnsZoneError { text: s.to_owned(), cause: error.to_string() })?;
        name.set_fqdn(true);
        Ok(Self(name))
    }
}

impl Serialize for DnsZoneName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.to_string().trim_end_matches('.'))
    }
}

impl CaptureSpec {
    fn check(&self, file: &ConfigSection) {
        if self.outbound_port == 0 {
            file.reject(
                "outbound-port",
                "expected a port from 1 to 65535, the same as given to causeway sidecar init",
            );
        }
        if !self.ipv4 && !self.ipv6 {
            file.reject("ipv4", "at least one of ipv4 and ipv6 must be enabled");
        }
        if self.outside != OutsidePolicy::Pass && self.capture != CaptureMode::Redirect {
            file.reject("outside", "refusing outside traffic requires capture = \"redirect\"");
        }
        if self.capture == CaptureMode::Listen && !self.dns_listen.is_empty() {
            file.reject("dns-listen", "virtual addresses require capture mode redirect or vip");
        }
    }

    /// The DNS server's addresses. Defaults to loopback, on the redirect port or on port 53
    /// depending on the mode.
    pub fn dns_addresses(&self) -> Vec<SocketAddr> {
        let port = match self.capture {
            CaptureMode::Listen => return Vec::new(),
            CaptureMode::Redirect => DNS_PORT,
            CaptureMode::Vip => STANDARD_DNS_PORT,
        };
        if !self.dns_listen.is_empty() {
            return self.dns_listen.clone();
        }
        self.loopback(port)
    }

    /// The loopback addresses that rules redirect captured traffic to.
    pub fn outbound_addresses(&self) -> Vec<SocketAddr> {
        match self.capture {
            CaptureMode::Redirect => self.loopback(self.outbound_port),
            CaptureMode::Vip | CaptureMode::Listen => Vec::new(),
        }
    }

    /// The families that are enabled and available on this host. `causeway sidecar init` uses the
    /// same test.
    pub fn families(&self) -> IpFamilies {
        self.families_of(loopback_has_ipv6())
    }

    fn families_of(&self, host_has_ipv6: bool) -> IpFamilies {
        IpFamilies { v4: self.ipv4, v6: self.ipv6 && host_has_ipv6 }
    }

    fn loopback(&self, port: u16) -> Vec<SocketAddr> {
        let IpFamilies { v4, v6 } = self.families();
        let ips = [(v4, IpAddr::from(Ipv4Addr::LOCALHOST)), (v6, Ipv6Addr::LOCALHOST.into())];
        ips.into_iter().filter(|(used, _)| *used).map(|(_, ip)| SocketAddr::new(ip, port)).collect()
    }

    /// The settings of the DNS server.
    pub fn dns(&self) -> DnsConfig {
        let upstream = if self.dns_upstream.is_empty() {
            DnsUpstreams::ResolvConf(self.dns_resolv_conf.clone())
        } else {
            DnsUpstreams::List(self.dns_upstream.clone())
        };
        let IpFamilies { v4: ipv4, v6: ipv6 } = self.families();
        DnsConfig {
            listen: self.dns_addresses(),
            zone: self.dns_zone.0.clone(),
            clusterset: self.dns_clusterset,
            kubernetes: self.dns_kubernetes.as_ref().map(|domain| domain.0.clone()),
            captures_addresses: self.capture == CaptureMode::Redirect,
            ttl: self.dns_ttl.get(),
            negative_ttl: self.dns_negative_ttl.get(),
            upstream,
            vip_range: self.vip_range,
            ipv4,
            ipv6,
            ..DnsConfig::default()
        }
    }
}

/// How to find out what a Kubernetes address belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AddressSource {
    /// Ask the gateways, which need a controller.
    Registry,
    /// Derive it from the answers of the cluster's DNS server.
    Dns,
}

from_variant_name!(AddressSource, "source", "expected registry or dns");

/// How to handle captured traffic to destinations outside the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutsidePolicy {
    /// Pass it through unchanged, unless a known egress policy forbids it.
    #[default]
    Pass,
    /// The same, once the egress policies are known.
    Policy,
    /// Refuse it.
    Refuse,
}

from_variant_name!(OutsidePolicy, "policy", "expected pass, policy or refuse");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SidecarConfig;
    use std::path::Path;

    #[test]
    fn a_host_without_ipv6_uses_no_ipv6_addresses() {
        let spec = |text: &str| {
            let text = format!("state-dir = \"s\"\ncapture = \"vip\"\n{text}");
            SidecarConfig::from_toml(Path::new("side.toml"), &text, Default::default())
                .unwrap()
                .capture
        };
        for (text, ipv6, v4, v6) in [
            ("", true, true, true),
            ("", false, true, false),
            ("ipv4 = false", true, false, true),
            ("ipv6 = false", true, true, false),
        ] {
            assert_eq!(spec(text).families_of(ipv6), IpFamilies { v4, v6 }, "{text}, {ipv6}");
        }
        // DNS answers, listeners and their sockets all follow the host's IPv6 support.
        let here = loopback_has_ipv6();
        let spec = spec("");
        assert_eq!(
            (spec.dns().ipv6, spec.families().v6, spec.dns_addresses().len() == 2),
            (here, here, here)
        );
    }
}
