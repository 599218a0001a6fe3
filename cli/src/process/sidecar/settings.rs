//! Flags for the settings that few need: each is named as its key in the file, and read as that is.

use clap::{Arg, ArgMatches, Command};

/// A key of the file, what its value is, and what it does.
type SettingFlag = (&'static str, &'static str, &'static str);

/// The settings by the heading under which they are shown.
const SETTINGS: [(&str, &[SettingFlag]); 5] = [
    (
        "Capture",
        &[
            (
                "capture-udp",
                "BOOL",
                "Whether UDP to virtual addresses is captured, too, which needs CAP_NET_RAW [default: true if it is there]",
            ),
            ("ipv4", "BOOL", "Whether names have IPv4 addresses [default: true]"),
            ("ipv6", "BOOL", "Whether names have IPv6 addresses, where the host has any [default: true]"),
            (
                "dns-resolv-conf",
                "FILE",
                "Whose name servers are asked without --dns-upstream [default: /etc/resolv.conf]",
            ),
            ("dns-zone", "ZONE", "The zone of the mesh's names [default: mesh]"),
            ("dns-clusterset", "BOOL", "Whether clusterset.local is answered, too [default: true]"),
            (
                "dns-kubernetes",
                "DOMAIN",
                "The domain of the Kubernetes cluster, such as cluster.local: names of its Services are the mesh's where it has them",
            ),
            ("dns-ttl", "DURATION", "How long an answer may be kept [default: 30s]"),
            (
                "dns-negative-ttl",
                "DURATION",
                "How long the answer may be kept that there is no such name [default: 1s]",
            ),
        ],
    ),
    (
        "Settings",
        &[
            (
                "handover",
                "BOOL",
                "Whether listeners go over to the next process; false is --no-handover [default: true]",
            ),
            (
                "passive-health",
                "BOOL",
                "Whether a service where nobody listens counts as unhealthy without a check [default: true]",
            ),
            (
                "issuer-ca-file",
                "FILE",
                "More CAs (PEM) for where the keys of end users' issuers are published",
            ),
        ],
    ),
    (
        "Choice of endpoints",
        &[
            ("balance.attempts", "N", "How many endpoints are tried for a connection"),
            ("balance.attempt-timeout", "DURATION", "How long one has before another is tried"),
            ("balance.suspect-after", "DURATION", "After what time without an answer one is suspected"),
            ("balance.consecutive-failures", "N", "After how many failures in a row one is ejected"),
            ("balance.ejection-time", "DURATION", "For how long at first"),
            ("balance.max-ejection-time", "DURATION", "For how long at most"),
            ("balance.max-ejected", "PERCENT", "How many may be ejected at a time"),
            (
                "balance.healthy-share",
                "PERCENT",
                "How many healthy endpoints a locality needs to keep its traffic",
            ),
            (
                "balance.spill-in-flight",
                "N",
                "How many requests for each endpoint spill over to the next locality",
            ),
            ("balance.slow-start", "DURATION", "How long a new endpoint gets less than its share"),
            ("balance.return-time", "DURATION", "How long traffic takes to return to a locality"),
        ],
    ),
    (
        "Limits",
        &[
            ("limits.max-connections", "N", "TCP connections at once, in each direction"),
            ("limits.max-peers-per-identity", "N", "Connected peers with one identity"),
            ("limits.max-streams-per-peer", "N", "Streams that one peer may have open"),
            ("limits.connect-timeout", "DURATION", "How long a connection waits for its service"),
            (
                "limits.upstream-connect-timeout",
                "DURATION",
                "How long the application may take to accept one",
            ),
            ("limits.idle-timeout", "DURATION", "How long a connection may carry nothing; 0s is for ever"),
            ("limits.max-flows", "N", "Flows of UDP at once, in each direction"),
            ("limits.udp-idle-timeout", "DURATION", "How long a flow may carry nothing"),
            (
                "limits.reserved-descriptors",
                "N",
                "How many descriptors connections leave for everything else",
            ),
            (
                "limits.endpoints-per-service",
                "N",
                "How many endpoints of a locality are used for one service",
            ),
        ],
    ),
    (
        "QUIC",
        &[
            ("transport.datagram-size", "BYTES", "The largest UDP payload"),
            ("transport.stream-receive-window", "BYTES", "What one stream may have unread"),
            ("transport.connection-receive-window", "BYTES", "What all streams of a connection may"),
            (
                "transport.stalled-receive-window",
                "BYTES",
                "More for readers that stand still, of all connections",
            ),
            ("transport.send-window", "BYTES", "What one connection may have unacknowledged"),
            ("transport.idle-timeout", "DURATION", "After what silence a connection is lost"),
            ("transport.keep-alive", "DURATION", "How often something is sent at least"),
            ("transport.initial-rtt", "DURATION", "The round trip that is assumed at first"),
            ("transport.max-streams", "N", "Streams that a peer may open at first"),
            ("transport.datagram-receive-buffer", "BYTES", "Datagrams that wait to be read"),
            ("transport.datagram-send-buffer", "BYTES", "Datagrams that wait to be sent"),
        ],
    ),
];

fn all() -> impl Iterator<Item = (&'static str, &'static SettingFlag)> {
    SETTINGS.iter().flat_map(|(heading, settings)| settings.iter().map(|setting| (*heading, setting)))
}

/// The settings that were given, with their values.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingArgs(Vec<(String, String)>);

impl From<SettingArgs> for Vec<(String, String)> {
    fn from(SettingArgs(given): SettingArgs) -> Self {
        given
    }
}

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
