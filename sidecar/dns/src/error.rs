//! DNS server startup errors.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a DNS server could not start.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// A setting is invalid.
    #[error("the DNS setting {name} is {value}: {fix}")]
    Config {
        /// The setting.
        name: &'static str,
        /// Its value.
        value: String,
        /// What to write instead.
        fix: &'static str,
    },
    /// A socket could not be bound.
    #[error(
        "cannot listen for DNS on {protocol} {address}: {source}; check whether the port is in use \
         or needs CAP_NET_BIND_SERVICE"
    )]
    Bind {
        /// `udp` or `tcp`.
        protocol: &'static str,
        /// The address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// A socket that was handed over cannot be used.
    #[error("cannot use a DNS socket that was handed over: {source}")]
    Socket {
        /// The OS error.
        source: io::Error,
    },
    /// No listen address is configured.
    #[error("DNS has no address to listen on: set one, for example 127.0.0.1:53")]
    NoListener,
    /// An upstream is this server.
    #[error(
        "the DNS upstream {upstream} is this server itself, which listens on {listen}: queries \
         would loop; configure the resolver that was used before"
    )]
    Loop {
        /// The upstream.
        upstream: SocketAddr,
        /// Where this server listens.
        listen: SocketAddr,
    },
    /// The file lists only this server.
    #[error(
        "{} lists only this server as a name server: queries for other names would loop; configure \
         the upstream resolver in the settings",
        path.display()
    )]
    SelfReference {
        /// The file.
        path: PathBuf,
    },
    /// The file lists no name server.
    #[error(
        "{} lists no name server: configure the upstream resolver (dns-upstream), or disable \
         forwarding with dns-resolv-conf = \"/dev/null\"",
        path.display()
    )]
    NoUpstream {
        /// The file.
        path: PathBuf,
    },
    /// The file cannot be read.
    #[error(
        "cannot read the upstream DNS resolvers from {}: {source}; configure them in the settings",
        path.display()
    )]
    ResolvConf {
        /// The file.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

impl DnsError {
    /// The stable reason for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Config { .. } => "dns-config",
            Self::Bind { .. } => "dns-bind",
            Self::Socket { .. } => "dns-socket",
            Self::NoListener => "dns-no-listener",
            Self::Loop { .. } | Self::SelfReference { .. } => "dns-loop",
            Self::NoUpstream { .. } => "dns-no-upstream",
            Self::ResolvConf { .. } => "dns-resolv-conf",
        }
    }
}
