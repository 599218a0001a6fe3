//! How the application's traffic comes to the sidecar, and what its names are answered with.

use crate::intercept::OutsidePolicy;
use causeway_capture::{CaptureMode, DNS_PORT, HostInfo, LocalHost, OUTBOUND_PORT};
use causeway_dns::{DnsConfig, DnsUpstreams, Name};
use causeway_runtime::config::{ConfigDuration, ConfigSection};
use serde::{Serialize, Serializer};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// The port of DNS (RFC 1035 section 4.2).
const STANDARD_DNS_PORT: u16 = 53;

/// How the application's traffic comes to the sidecar. What the system needs for it is set up by `causeway sidecar init`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct CaptureSpec {
    /// By rules, by local routes for virtual addresses, or by `listen` alone, which works beside the others, too.
    pub capture: CaptureMode,
    /// The port on loopback that rules lead to; as given to `causeway sidecar init`.
    pub outbound_port: u16,
    /// Whether datagrams to virtual addresses are captured by rules, too, for which the sidecar needs CAP_NET_RAW.
    pub capture_udp: bool,
    /// What becomes of captured traffic to destinations outside the mesh.
    pub outside: OutsidePolicy,
    /// Whether names and virtual addresses of IPv4 are used.
    pub ipv4: bool,
    /// Whether those of IPv6 are.
    pub ipv6: bool,
    /// Where questions for names are answered; none unless traffic is captured.
    pub dns_listen: Vec<SocketAddr>,
    /// Who is asked about names that are not the mesh's; empty means the name servers of `dns-resolv-conf`.
    pub dns_upstream: Vec<SocketAddr>,
    /// The file that names the upstream name servers (resolv.conf(5)).
    pub dns_resolv_conf: PathBuf,
    /// The zone of the mesh's names.
    pub dns_zone: DnsZoneName,
    /// Whether `clusterset.local` is answered, too (the Kubernetes Multi-Cluster Services API).
    pub dns_clusterset: bool,
    /// The domain of the Kubernetes cluster that the workload runs in: names of Services there are the mesh's where it has them.
    pub dns_kubernetes: Option<DnsZoneName>,
    /// How long an answer may be kept.
    pub dns_ttl: ConfigDuration,
    /// How long the answer may be kept that there is no such name.
    pub dns_negative_ttl: ConfigDuration,
}

/// What flags say of it; `None` and empty lists leave it to the file and the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureFlags {
    /// By which means.
    pub capture: Option<CaptureMode>,
    /// The port that rules lead to.
    pub outbound_port: Option<u16>,
    /// What becomes of traffic to destinations outside the mesh.
    pub outside: Option<OutsidePolicy>,
    /// Where questions for names are answered.
    pub dns_listen: Vec<SocketAddr>,
    /// Who is asked about other names.
    pub dns_upstream: Vec<SocketAddr>,
}

/// The families of virtual addresses that are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IpFamilies {
    pub(crate) v4: bool,
    pub(crate) v6: bool,
}

/// A zone of DNS names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZoneName(pub Name);

impl FromStr for DnsZoneName {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        let mut name = Name::from_ascii(s).map_err(|error| format!("{s:?} is no zone: {error}"))?;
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
    /// What `file` says, over which `flags` win.
    pub(super) fn read(file: &ConfigSection, flags: CaptureFlags) -> Self {
        let defaults = DnsConfig::default();
        let spec = Self {
            capture: file.merged("capture", flags.capture).unwrap_or(CaptureMode::Listen),
            outbound_port: file.merged("outbound-port", flags.outbound_port).unwrap_or(OUTBOUND_PORT),
            capture_udp: file.or("capture-udp", true),
            outside: file.merged("outside", flags.outside).unwrap_or_default(),
            ipv4: file.or("ipv4", true),
            ipv6: file.or("ipv6", true),
            dns_listen: file.merged_list("dns-listen", flags.dns_listen),
            dns_upstream: file.merged_list("dns-upstream", flags.dns_upstream),
            dns_resolv_conf: file.or("dns-resolv-conf", PathBuf::from("/etc/resolv.conf")),
            dns_zone: file.or("dns-zone", DnsZoneName(defaults.zone)),
            dns_clusterset: file.or("dns-clusterset", defaults.clusterset),
            dns_kubernetes: file.merged("dns-kubernetes", None),
            dns_ttl: file.or("dns-ttl", ConfigDuration(defaults.ttl)),
            dns_negative_ttl: file.or("dns-negative-ttl", ConfigDuration(defaults.negative_ttl)),
        };
        spec.check(file);
        spec
    }

    fn check(&self, file: &ConfigSection) {
        if self.outbound_port == 0 {
            file.reject("outbound-port", "write a port, 1 to 65535, the same as for causeway sidecar init");
        }
        if !self.ipv4 && !self.ipv6 {
            file.reject("ipv4", "one of ipv4 and ipv6 must be used");
        }
        if self.outside == OutsidePolicy::Refuse && self.capture != CaptureMode::Redirect {
            file.reject("outside", "only capture = \"redirect\" brings such connections here, to be refused");
        }
        if self.capture == CaptureMode::Listen && !self.dns_listen.is_empty() {
            file.reject("dns-listen", "virtual addresses lead nowhere unless capture is redirect or vip");
        }
        for (key, value) in [("dns-ttl", *self.dns_ttl), ("dns-negative-ttl", *self.dns_negative_ttl)] {
            if value > Duration::from_secs(86_400) {
                file.reject(key, "write a duration of at most 24h");
            }
        }
    }

    /// Where questions for names are answered: as configured, or on loopback, on the port that rules lead to or on that of DNS.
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

    /// The addresses on loopback that rules lead captured traffic to.
    pub fn outbound_addresses(&self) -> Vec<SocketAddr> {
        match self.capture {
            CaptureMode::Redirect => self.loopback(self.outbound_port),
            CaptureMode::Vip | CaptureMode::Listen => Vec::new(),
        }
    }

    /// The families that are used, and that this host has; `causeway sidecar init` looks the same way.
    pub(crate) fn families(&self) -> IpFamilies {
        self.families_of(&LocalHost)
    }

    fn families_of(&self, host: &impl HostInfo) -> IpFamilies {
        IpFamilies { v4: self.ipv4, v6: self.ipv6 && host.has_ipv6() }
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
            ipv4,
            ipv6,
            ..DnsConfig::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SidecarConfig, SidecarOptions};
    use std::path::Path;

    struct Host {
        ipv6: bool,
    }

    impl HostInfo for Host {
        fn uid(&self, _: &str) -> Option<u32> {
            None
        }

        fn gid(&self, _: &str) -> Option<u32> {
            None
        }

        fn has_ipv6(&self) -> bool {
            self.ipv6
        }
    }

    #[test]
    fn a_host_without_ipv6_uses_no_addresses_of_it() {
        let spec = |text: &str| {
            let text = format!("state-dir = \"s\"\ncapture = \"vip\"\n{text}");
            SidecarConfig::from_toml(Path::new("side.toml"), &text, SidecarOptions::default())
                .unwrap()
                .capture
        };
        for (text, ipv6, v4, v6) in [
            ("", true, true, true),
            ("", false, true, false),
            ("ipv4 = false", true, false, true),
            ("ipv6 = false", true, true, false),
        ] {
            assert_eq!(spec(text).families_of(&Host { ipv6 }), IpFamilies { v4, v6 }, "{text}, {ipv6}");
        }
        // DNS answers, listeners and their sockets all go by it
        let (here, spec) = (LocalHost.has_ipv6(), spec(""));
        assert_eq!(
            (spec.dns().ipv6, spec.families().v6, spec.dns_addresses().len() == 2),
            (here, here, here)
        );
    }
}
