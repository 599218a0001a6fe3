//! Flags for advanced settings. Each has the name and syntax of its configuration key.

use clap::{Arg, ArgMatches, Command};

/// A setting's key, value name and help text.
type SettingFlag = (&'static str, &'static str, &'static str);

/// The settings, grouped by help heading.
const SETTINGS: [(&str, &[SettingFlag]); 7] = [
    (
        "Capture",
        &[
            (
                "capture-udp",
                "BOOL",
                "Also capture UDP to virtual addresses; needs CAP_NET_RAW [default: true if \
                 available]",
            ),
            (
                "addresses",
                "registry|dns",
                "Where to look up Kubernetes addresses; registry needs --instance and the chart's \
                 controller [default: dns]",
            ),
            (
                "vip-range",
                "CIDR",
                "The range of IPv4 virtual addresses, as given to `init` [default: 240.0.0.0/8]",
            ),
            ("ipv4", "BOOL", "Resolve names to IPv4 addresses [default: true]"),
            (
                "ipv6",
                "BOOL",
                "Resolve names to IPv6 addresses, if the host has IPv6 [default: true]",
            ),
            (
                "dns-resolv-conf",
                "FILE",
                "File that lists the name servers to use without --dns-upstream [default: \
                 /etc/resolv.conf]",
            ),
            ("dns-zone", "ZONE", "DNS zone for mesh names [default: mesh]"),
            ("dns-clusterset", "BOOL", "Also resolve names in clusterset.local [default: true]"),
            (
                "dns-kubernetes",
                "DOMAIN",
                "The Kubernetes cluster domain, such as cluster.local; Service names resolve to \
                 mesh services where those exist",
            ),
            ("dns-ttl", "DURATION", "TTL of DNS answers [default: 30s]"),
            ("dns-negative-ttl", "DURATION", "TTL of negative DNS answers [default: 1s]"),
        ],
    ),
    (
        "Settings",
        &[
            (
                "handover",
                "BOOL",
                "Hand listeners over to the next process; false equals --no-handover [default: \
                 true]",
            ),
            (
                "passive-health",
                "BOOL",
                "Mark a service without a health check unhealthy when nothing listens on its port \
                 [default: true]",
            ),
            (
                "preconnect",
                "BOOL",
                "Connect in advance to services in other clusters that have a listener \
                 or were used before a restart [default: true]",
            ),
            (
                "early-data",
                "off|safe|all",
                "What this sidecar serves from 0-RTT data: nothing, safe HTTP methods, or \
                 everything [default: safe]",
            ),
            ("redundancy", "SERVICE", "A served service whose small packets are sent twice"),
            ("issuer-ca-file", "FILE", "Additional CAs (PEM) for fetching the keys of JWT issuers"),
        ],
    ),
    (
        "Inbound",
        &[
            (
                "inbound.plaintext",
                "MODE",
                "How to handle captured callers without a sidecar: ignore, dry-run, enforce or \
                 refuse [default: ignore]",
            ),
            (
                "inbound.shared-ports",
                "dry-run|enforce",
                "Apply the policies of all services with the same application port [default: \
                 dry-run]",
            ),
            (
                "inbound.source-address",
                "loopback|client",
                "The source address that the application sees [default: loopback]",
            ),
            (
                "inbound.loopback",
                "expose|hide",
                "Serve assigned ports that are bound only to loopback [default: expose]",
            ),
        ],
    ),
    (
        "Observability",
        &[
            (
                "metrics-naming",
                "causeway|istio",
                "istio adds Istio's standard metrics to /metrics [default: causeway]",
            ),
            (
                "report-paths",
                "BOOL",
                "Send HTTP methods, paths and failure details to this cluster's gateways, for tap \
                 and diagnose [default: true]",
            ),
            (
                "otlp-endpoint",
                "URL",
                "An OTLP receiver for spans and metrics, such as http://collector:4318 \
                 [default: no export]",
            ),
            (
                "otlp-protocol",
                "PROTOCOL",
                "grpc or http/protobuf [default: $OTEL_EXPORTER_OTLP_PROTOCOL for port 4317, or \
                 http/protobuf]",
            ),
            ("otlp-ca-file", "FILE", "Root certificates (PEM) for an https:// receiver"),
            (
                "otlp-interval",
                "DURATION",
                "Time between pushes of the metrics; 0s pushes none [default: 30s]",
            ),
            (
                "trace-sampling",
                "SHARE",
                "Share of requests to trace unless the caller has decided, 0 to 1 [default: 0.01]",
            ),
            (
                "trace-slow",
                "DURATION",
                "Also export the spans of requests that are this slow [default: 500ms]",
            ),
            (
                "access-log-format",
                "text|json|combined",
                "Format of the access log; combined is Apache's [default: as --log-format]",
            ),
            (
                "access-log-sampling",
                "RULES",
                "Share of access log lines to write, by the first matching rule, such as \
                 failed=1,404=0,2xx=0.01,all=0.1 [default: all=1]",
            ),
            (
                "access-log-rate",
                "N",
                "Maximum access log lines per second, and as many for failures; 0 means no limit \
                 [default: 0]",
            ),
        ],
    ),
    (
        "Load balancing",
        &[
            ("balance.attempts", "N", "Maximum endpoints to try per connection"),
            (
                "balance.attempt-timeout",
                "DURATION",
                "Time to wait for an endpoint before trying another",
            ),
            (
                "balance.suspect-after",
                "DURATION",
                "Time without a response before an endpoint is suspect",
            ),
            (
                "balance.consecutive-failures",
                "N",
                "Consecutive failures before an endpoint is ejected",
            ),
            ("balance.ejection-time", "DURATION", "Initial ejection time"),
            ("balance.max-ejection-time", "DURATION", "Maximum ejection time"),
            ("balance.max-ejected", "PERCENT", "Maximum share of endpoints ejected at once"),
            (
                "balance.healthy-share",
                "PERCENT",
                "Share of healthy endpoints that a locality needs to keep its traffic",
            ),
            (
                "balance.spill-in-flight",
                "N",
                "In-flight requests per endpoint at which traffic spills to the next locality",
            ),
            ("balance.slow-start", "DURATION", "Ramp-up time for a new endpoint"),
            (
                "balance.return-time",
                "DURATION",
                "Time over which traffic returns to a recovered locality",
            ),
        ],
    ),
    (
        "Limits",
        &[
            ("limits.max-connections", "N", "Maximum concurrent TCP connections in each direction"),
            ("limits.max-peers-per-identity", "N", "Maximum connected peers per identity"),
            ("limits.max-streams-per-peer", "N", "Maximum open streams per peer"),
            ("limits.connect-timeout", "DURATION", "Timeout for connecting to a service"),
            (
                "limits.upstream-connect-timeout",
                "DURATION",
                "Timeout for connecting to the local application",
            ),
            ("limits.idle-timeout", "DURATION", "Idle timeout for connections; 0s disables it"),
            (
                "limits.peer-idle-timeout",
                "DURATION",
                "Time after which an unused connection to another sidecar is closed",
            ),
            ("limits.max-flows", "N", "Maximum concurrent UDP flows in each direction"),
            ("limits.udp-idle-timeout", "DURATION", "Idle timeout for UDP flows"),
            (
                "limits.reserved-descriptors",
                "N",
                "File descriptors reserved for uses other than connections",
            ),
            (
                "limits.endpoints-per-service",
                "N",
                "Maximum endpoints used per service in each locality",
            ),
        ],
    ),
    (
        "QUIC",
        &[
            ("transport.datagram-size", "BYTES", "Maximum UDP payload"),
            ("transport.stream-receive-window", "BYTES", "Receive window per stream"),
            ("transport.connection-receive-window", "BYTES", "Receive window per connection"),
            (
                "transport.stalled-receive-window",
                "BYTES",
                "Extra receive window for stalled readers, across all connections",
            ),
            ("transport.send-window", "BYTES", "Maximum unacknowledged data per connection"),
            (
                "transport.bulk-window",
                "BYTES",
                "Extra window for fast transfers over long paths, across all connections",
            ),
            ("transport.idle-timeout", "DURATION", "Idle timeout for QUIC connections"),
            ("transport.keep-alive", "DURATION", "Keep-alive interval"),
            ("transport.initial-rtt", "DURATION", "Initial round-trip time estimate"),
            ("transport.max-streams", "N", "Initial stream limit per peer"),
            ("transport.datagram-receive-buffer", "BYTES", "Receive buffer size for datagrams"),
            ("transport.datagram-send-buffer", "BYTES", "Send buffer size for datagrams"),
            ("transport.redundancy-budget", "BYTES", "Maximum bytes per second sent twice"),
            ("transport.tcp-fallback", "BOOL", "Reach the gateways over TCP while UDP is blocked"),
        ],
    ),
];

fn all() -> impl Iterator<Item = (&'static str, &'static SettingFlag)> {
    SETTINGS
        .iter()
        .flat_map(|(heading, settings)| settings.iter().map(|setting| (*heading, setting)))
}

/// The settings given on the command line, as keys and values.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingArgs(pub(super) Vec<(String, String)>);

impl clap::Args for SettingArgs {
    fn augment_args(command: Command) -> Command {
        all().fold(command, |command, (heading, &(key, value, help))| {
            command.arg(
                Arg::new(key)
                    .long(key)
                    .value_name(value)
                    .help(help)
                    .help_heading(heading)
                    .hide_short_help(true),
            )
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |(_, &(key, ..)): (_, &SettingFlag)| {
            matches.get_one::<String>(key).map(|value| (key.to_owned(), value.clone()))
        };
        Ok(Self(all().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
