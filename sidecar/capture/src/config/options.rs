//! Validates the flags of `causeway sidecar init` and builds a configuration. All errors are
//! reported together.

use super::{
    CaptureConfig, CaptureMethod, CaptureMode, DNS_PORT, HostInfo, INBOUND_PORT, InboundMode,
    IpNetworks, OUTBOUND_PORT, PortRanges, RedirectConfig, ResolvConfOverride,
};
use causeway_model::VipRange;
use causeway_runtime::{ConfigError, ConfigErrors};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::IpAddr;
use std::path::PathBuf;

/// The sidecar's group if no user or group is given. The systemd unit uses it.
const DEFAULT_GROUP: &str = "causeway-sidecar";
/// Users that common distributions run resolvers as. Their upstream queries must not loop back to
/// the sidecar.
const RESOLVER_USERS: [&str; 8] = [
    "systemd-resolve",
    "dnsmasq",
    "unbound",
    "bind",
    "named",
    "pdns-recursor",
    "pdns",
    "knot-resolver",
];

const REDIRECT: &str = "With --capture redirect";
const VIP: &str = "With --capture vip";

/// The flags. Most values stay strings here, so that all errors can be reported together.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[allow(rustdoc::broken_intra_doc_links, reason = "help texts")]
pub struct CaptureOptions {
    /// Allow unprivileged processes to bind ports below 1024, for a sidecar that listens on such a
    /// service port
    #[arg(long)]
    pub unprivileged_ports: bool,
    /// The range of IPv4 virtual addresses, from 240.0.0.0/8 to 254.0.0.0/8; the sidecar needs the
    /// same
    #[arg(long, value_name = "CIDR", default_value_t)]
    pub vip_range: VipRange,
    /// Whether IPv4 is captured [default: on]
    #[arg(long, value_parser = switch(), value_name = "ON|OFF")]
    pub ipv4: Option<bool>,
    /// Whether IPv6 is captured [default: on if loopback has IPv6]
    #[arg(long, value_parser = switch(), value_name = "ON|OFF")]
    pub ipv6: Option<bool>,

    /// A user that the sidecar runs as, by name or number; repeatable
    #[arg(long, value_name = "USER", value_delimiter = ',', help_heading = REDIRECT)]
    pub uid: Vec<String>,
    /// A group that the sidecar runs as, by name or number; instead of or in addition to --uid
    /// [default: causeway-sidecar, without --uid]
    #[arg(long, value_name = "GROUP", value_delimiter = ',', help_heading = REDIRECT)]
    pub gid: Vec<String>,
    /// Port for captured TCP and UDP traffic, on 127.0.0.1 and ::1 [default: 15001]
    #[arg(long, value_name = "PORT", help_heading = REDIRECT)]
    pub outbound_port: Option<String>,
    /// Port for captured DNS queries, on 127.0.0.1 and ::1 [default: 15053]
    #[arg(long, value_name = "PORT", help_heading = REDIRECT)]
    pub dns_port: Option<String>,
    /// Also capture UDP to virtual addresses; needs the kernel module nft_tproxy [default: true]
    #[arg(long, value_name = "BOOL", help_heading = REDIRECT)]
    pub capture_udp: Option<bool>,
    /// Capture TCP to these ports only [default: all]
    #[arg(long, value_name = "PORT|FIRST-LAST", value_delimiter = ',', help_heading = REDIRECT)]
    pub include_port: Vec<String>,
    /// Do not capture traffic to these ports; 53 disables DNS capture
    #[arg(long, value_name = "PORT|FIRST-LAST", value_delimiter = ',', help_heading = REDIRECT)]
    pub exclude_port: Vec<String>,
    /// Capture TCP to these networks only [default: all]
    #[arg(long, value_name = "CIDR", value_delimiter = ',', help_heading = REDIRECT)]
    pub include_cidr: Vec<String>,
    /// Do not capture TCP to these networks; DNS is still captured, unless excluded by
    /// --exclude-port 53 or --exclude-uid
    #[arg(long, value_name = "CIDR", value_delimiter = ',', help_heading = REDIRECT)]
    pub exclude_cidr: Vec<String>,
    /// Do not capture traffic from this user, by name or number; repeatable. A local DNS resolver
    /// must be excluded. The usual users of systemd-resolved, dnsmasq, unbound, BIND, PowerDNS and
    /// Knot are excluded automatically
    #[arg(long, value_name = "USER", value_delimiter = ',', help_heading = REDIRECT)]
    pub exclude_uid: Vec<String>,
    /// How to handle plaintext traffic from other hosts to served ports [default: pass]
    #[arg(long, value_enum, value_name = "POLICY", help_heading = REDIRECT)]
    pub inbound: Option<InboundMode>,
    /// An address or network exempt from --inbound; `gateway` is this host's default
    /// gateway, the source of health checks on most Kubernetes nodes. Repeatable
    #[arg(long, value_name = "CIDR|gateway", value_delimiter = ',', help_heading = REDIRECT)]
    pub inbound_from: Vec<String>,
    /// A port that the application serves, for --inbound; repeatable
    #[arg(long, value_name = "PORT[/udp]", value_delimiter = ',', help_heading = REDIRECT)]
    pub served_port: Vec<String>,

    /// A resolv.conf to point at the sidecar; the original is saved as FILE.causeway
    #[arg(long, value_name = "FILE", help_heading = VIP)]
    pub resolv_conf: Option<PathBuf>,
    /// The address on which the sidecar serves DNS, on port 53
    #[arg(long, value_name = "IP", help_heading = VIP)]
    pub dns: Option<String>,
}

fn switch() -> impl TypedValueParser<Value = bool> {
    PossibleValuesParser::new(["on", "off"]).map(|word| word == "on")
}

impl CaptureOptions {
    /// Builds the configuration for `mode`, with defaults from `host`.
    ///
    /// # Errors
    /// All invalid flags, together.
    pub fn build(
        self,
        mode: CaptureMode,
        host: &dyn HostInfo,
    ) -> Result<CaptureConfig, ConfigErrors> {
        let mut parser = CaptureFlagParser { host, mistakes: Vec::new() };
        let config = parser.config(&self, mode);
        if parser.mistakes.is_empty() {
            return Ok(config);
        }
        Err(ConfigErrors { path: PathBuf::new(), errors: parser.mistakes })
    }

    /// The given flags that apply only to `redirect`.
    fn redirect_flags(&self) -> impl Iterator<Item = &'static str> {
        let given = [
            ("--uid", !self.uid.is_empty()),
            ("--gid", !self.gid.is_empty()),
            ("--exclude-uid", !self.exclude_uid.is_empty()),
            ("--outbound-port", self.outbound_port.is_some()),
            ("--dns-port", self.dns_port.is_some()),
            ("--capture-udp", self.capture_udp.is_some()),
            ("--include-port", !self.include_port.is_empty()),
            ("--exclude-port", !self.exclude_port.is_empty()),
            ("--include-cidr", !self.include_cidr.is_empty()),
            ("--exclude-cidr", !self.exclude_cidr.is_empty()),
            ("--inbound", self.inbound.is_some()),
            ("--inbound-from", !self.inbound_from.is_empty()),
            ("--served-port", !self.served_port.is_empty()),
        ];
        given.into_iter().filter_map(|(flag, given)| given.then_some(flag))
    }

    /// The given flags that apply only to `vip`.
    fn vip_flags(&self) -> impl Iterator<Item = &'static str> {
        let given = [("--resolv-conf", self.resolv_conf.is_some()), ("--dns", self.dns.is_some())];
        given.into_iter().filter_map(|(flag, given)| given.then_some(flag))
    }
}

/// The error for a `range` that contains one of the `real` addresses, if it does.
pub fn vip_range_conflict(
    range: VipRange,
    real: impl IntoIterator<Item = IpAddr>,
) -> Option<ConfigError> {
    let ip = real.into_iter().find(|ip| ip.is_ipv4() && range.contains(*ip))?;
    Some(ConfigError {
        key: "--vip-range".to_owned(),
        value: Some(range.to_string()),
        problem: format!(
            "this network uses {ip}, which virtual addresses would hide: set vip-range to an \
             unused network from 240.0.0.0/8 to 254.0.0.0/8, for both `init` and the sidecar"
        ),
        line: None,
    })
}

/// Parses flags and collects errors.
struct CaptureFlagParser<'a> {
    host: &'a dyn HostInfo,
    mistakes: Vec<ConfigError>,
}

impl CaptureFlagParser<'_> {
    fn config(&mut self, options: &CaptureOptions, mode: CaptureMode) -> CaptureConfig {
        let ipv4 = options.ipv4.unwrap_or(true);
        let ipv6 = options.ipv6.unwrap_or_else(|| self.host.has_ipv6());
        if !ipv4 && !ipv6 {
            self.reject("--ipv4", None, "at least one of IPv4 and IPv6 must be captured");
        }
        if mode != CaptureMode::Redirect {
            for flag in options.redirect_flags() {
                self.reject(flag, None, "applies only to --capture redirect");
            }
        }
        if mode != CaptureMode::Vip {
            for flag in options.vip_flags() {
                let problem = "applies only to --capture vip; redirect captures DNS queries \
                    without changing resolv.conf";
                self.reject(flag, None, problem);
            }
        }
        let method = match mode {
            CaptureMode::Redirect => CaptureMethod::Redirect(Box::new(self.redirect(options))),
            CaptureMode::Vip => CaptureMethod::Vip(self.resolv_conf(options)),
            CaptureMode::Listen => CaptureMethod::Listen,
        };
        let CaptureOptions { vip_range, unprivileged_ports, .. } = *options;
        if ipv4 && mode != CaptureMode::Listen {
            let real = self.host.addresses().into_iter().chain(self.host.gateways());
            self.mistakes.extend(vip_range_conflict(vip_range, real));
        }
        CaptureConfig { ipv4, ipv6, vip_range, unprivileged_ports, method }
    }

    fn redirect(&mut self, options: &CaptureOptions) -> RedirectConfig {
        let (served_tcp, served_udp) = self.served(&options.served_port);
        let (uids, gids) = self.sidecar_ids(options);
        let redirect = RedirectConfig {
            uids,
            gids,
            exclude_uids: self
                .resolve_ids("--exclude-uid", &options.exclude_uid, |host, name| host.uid(name)),
            resolver_uids: self.resolvers(),
            outbound_port: self.port(
                "--outbound-port",
                options.outbound_port.as_deref(),
                OUTBOUND_PORT,
            ),
            dns_port: self.port("--dns-port", options.dns_port.as_deref(), DNS_PORT),
            capture_udp: options.capture_udp.unwrap_or(true),
            include_ports: self.ports("--include-port", &options.include_port),
            exclude_ports: self.ports("--exclude-port", &options.exclude_port),
            include: self.networks("--include-cidr", &options.include_cidr),
            exclude: self.networks("--exclude-cidr", &options.exclude_cidr),
            inbound: options.inbound.unwrap_or_default(),
            inbound_from: self.inbound_from(&options.inbound_from),
            addresses: match options.inbound {
                Some(InboundMode::Redirect) => self.host.addresses().into_iter().collect(),
                _ => Vec::new(),
            },
            served_tcp,
            served_udp,
        };
        if redirect.outbound_port == redirect.dns_port {
            let value = redirect.dns_port.to_string();
            self.reject("--dns-port", Some(&value), "must differ from the outbound port");
        }
        self.check_inbound(options, &redirect);
        redirect
    }

    fn check_inbound(&mut self, options: &CaptureOptions, redirect: &RedirectConfig) {
        if redirect.inbound != InboundMode::Pass && options.served_port.is_empty() {
            let problem = "--inbound requires the ports that are served in the mesh";
            self.reject("--served-port", None, problem);
        }
        if redirect.inbound == InboundMode::Pass && !options.inbound_from.is_empty() {
            self.reject("--inbound-from", None, "requires --inbound refuse or redirect");
        }
        for (flag, port) in
            [("--outbound-port", redirect.outbound_port), ("--dns-port", redirect.dns_port)]
        {
            if redirect.inbound == InboundMode::Redirect && port == INBOUND_PORT {
                self.reject(flag, Some(&port.to_string()), "must differ from the inbound port");
            }
        }
    }

    /// Parses networks. The word `gateway` means the default gateway of each address family.
    fn inbound_from(&mut self, texts: &[String]) -> IpNetworks {
        const GATEWAY: &str = "gateway";
        let gateways: Vec<String> = self.host.gateways().iter().map(ToString::to_string).collect();
        let is_named = texts.iter().any(|text| text == GATEWAY);
        let mut known: Vec<String> =
            texts.iter().filter(|text| *text != GATEWAY).cloned().collect();
        if is_named {
            known.extend_from_slice(&gateways);
        }
        if is_named && gateways.is_empty() {
            self.reject(
                "--inbound-from",
                Some(GATEWAY),
                "this host has no default gateway: write an address",
            );
        }
        self.networks("--inbound-from", &known)
    }

    /// The users and the groups that the sidecar runs as.
    fn sidecar_ids(&mut self, options: &CaptureOptions) -> (Vec<u32>, Vec<u32>) {
        if !options.uid.is_empty() || !options.gid.is_empty() {
            let uids = self.resolve_ids("--uid", &options.uid, |host, name| host.uid(name));
            return (uids, self.resolve_ids("--gid", &options.gid, |host, name| host.gid(name)));
        }
        let fallback = self.host.gid(DEFAULT_GROUP);
        if fallback.is_none() {
            let problem = format!(
                "the group {DEFAULT_GROUP:?} does not exist: specify the sidecar's group (or its \
                 user, with --uid), or its own traffic would be redirected back to it"
            );
            self.reject("--gid", None, &problem);
        }
        (Vec::new(), fallback.into_iter().collect())
    }

    /// The resolver users that exist on this host.
    fn resolvers(&self) -> Vec<u32> {
        let mut uids: Vec<_> =
            RESOLVER_USERS.iter().filter_map(|name| self.host.uid(name)).collect();
        uids.sort_unstable();
        uids.dedup();
        uids
    }

    fn resolv_conf(&mut self, options: &CaptureOptions) -> Option<ResolvConfOverride> {
        let dns = options.dns.as_deref().and_then(|text| match text.parse::<IpAddr>() {
            Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() => Some(ip),
            _ => {
                let problem =
                    "write the IP address, without a port, where the sidecar serves DNS on port 53";
                self.reject("--dns", Some(text), problem);
                None
            }
        });
        match (&options.resolv_conf, &options.dns) {
            (Some(_), None) => self.reject("--dns", None, "required with --resolv-conf"),
            (None, Some(_)) => self.reject("--resolv-conf", None, "required with --dns"),
            _ => {}
        }
        let path = options.resolv_conf.clone()?;
        let name = path.to_str().filter(|name| !name.contains(char::is_control));
        if !path.is_absolute() || name.is_none() {
            let problem = "write an absolute path, such as /etc/resolv.conf";
            self.reject("--resolv-conf", Some(&path.to_string_lossy()), problem);
        }
        Some(ResolvConfOverride { path, dns: dns? })
    }

    fn resolve_ids(
        &mut self,
        flag: &str,
        names: &[String],
        look_up: impl Fn(&dyn HostInfo, &str) -> Option<u32>,
    ) -> Vec<u32> {
        let mut ids = Vec::with_capacity(names.len());
        for name in names {
            // u32::MAX is not a valid id: system calls treat it as "unchanged".
            let number = name.parse().ok().filter(|&number| number != u32::MAX);
            match number.or_else(|| look_up(self.host, name)) {
                Some(number) => ids.push(number),
                None => self.reject(
                    flag,
                    Some(name),
                    "no such user or group: write a numeric id or an existing name",
                ),
            }
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    fn port(&mut self, flag: &str, text: Option<&str>, fallback: u16) -> u16 {
        let Some(text) = text else { return fallback };
        let port = text.parse().ok().filter(|&port| port != 0);
        if port.is_none() {
            self.reject(flag, Some(text), "write a port from 1 to 65535");
        }
        port.unwrap_or(fallback)
    }

    fn ports(&mut self, flag: &str, texts: &[String]) -> PortRanges {
        let mut ranges = Vec::with_capacity(texts.len());
        for text in texts {
            match PortRanges::parse_range(text) {
                Ok(range) => ranges.push(range),
                Err(problem) => self.reject(flag, Some(text), &problem.to_string()),
            }
        }
        ranges.into_iter().collect()
    }

    /// Splits the served ports by protocol: `8080` and `8080/tcp`, `5353/udp`.
    fn served(&mut self, texts: &[String]) -> (PortRanges, PortRanges) {
        let mut tcp = Vec::new();
        let mut udp = Vec::new();
        for text in texts {
            let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
            match (PortRanges::parse_range(ports), protocol) {
                (Ok(range), "udp") => udp.push(range),
                // All other protocols run over TCP.
                (Ok(range), "tcp" | "http" | "grpc") => tcp.push(range),
                (Ok(_), _) => {
                    self.reject("--served-port", Some(text), "write PORT, PORT/tcp or PORT/udp")
                }
                (Err(problem), _) => self.reject("--served-port", Some(text), &problem.to_string()),
            }
        }
        (tcp.into_iter().collect(), udp.into_iter().collect())
    }

    fn networks(&mut self, flag: &str, texts: &[String]) -> IpNetworks {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for text in texts {
            let network =
                text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            match network {
                Ok(IpNet::V4(network)) => v4.push(network.trunc()),
                Ok(IpNet::V6(network)) => v6.push(network.trunc()),
                Err(_) => {
                    self.reject(
                        flag,
                        Some(text),
                        "write a network such as 10.0.0.0/8 or fd00::/8, or an address",
                    );
                }
            }
        }
        // nftables sets must not have overlapping elements.
        IpNetworks { v4: Ipv4Net::aggregate(&v4), v6: Ipv6Net::aggregate(&v6) }
    }

    fn reject(&mut self, flag: &str, value: Option<&str>, problem: &str) {
        let value = value.map(|value| value.chars().take(60).collect());
        self.mistakes.push(ConfigError {
            key: flag.to_owned(),
            value,
            problem: problem.to_owned(),
            line: None,
        });
    }
}

#[cfg(test)]
mod tests;
