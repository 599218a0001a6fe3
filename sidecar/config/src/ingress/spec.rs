//! Syntax of an ingress's listeners and certificates.

use crate::spec::ListenSpec;
use causeway_model::ParseError;
use causeway_model::route::HostPattern;
use causeway_runtime::serialize_as_text;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

const LISTEN_HINT: &str = "expected [HOST@]IP:PORT=SERVICE.NAMESPACE:PORT, for example \
    shop.example.com@0.0.0.0:443=web.shop:80";

/// The service for a host at an address: `[HOST@]IP:PORT=SERVICE.NAMESPACE:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressListenSpec {
    /// `None` for all other hosts.
    pub host: Option<HostPattern>,
    /// The address and the service.
    pub listen: ListenSpec,
}

impl FromStr for IngressListenSpec {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let (host, rest) = s.split_once('@').map_or((None, s), |(host, rest)| (Some(host), rest));
        let listen =
            rest.parse().ok().filter(|spec: &ListenSpec| !spec.udp && spec.addr.port() != 0);
        let listen = listen.ok_or_else(|| ParseError::new("listener", s, LISTEN_HINT))?;
        Ok(Self { host: host.map(|host| host.to_ascii_lowercase().parse()).transpose()?, listen })
    }
}

impl fmt::Display for IngressListenSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.host.iter().try_for_each(|host| write!(f, "{host}@"))?;
        self.listen.fmt(f)
    }
}

/// The files of a certificate: `FILE[,KEY-FILE]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSpec {
    /// The certificate and its issuers.
    pub chain: PathBuf,
    /// The key. It may be the same file.
    pub key: PathBuf,
}

impl FromStr for CertificateSpec {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s.split_once(',').unwrap_or((s, s)) {
            ("", _) | (_, "") => Err(ParseError::new("certificate", s, "expected FILE[,KEY-FILE]")),
            (chain, key) => Ok(Self { chain: chain.into(), key: key.into() }),
        }
    }
}

impl fmt::Display for CertificateSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.chain.display().fmt(f)?;
        if self.key == self.chain { Ok(()) } else { write!(f, ",{}", self.key.display()) }
    }
}

serialize_as_text!(IngressListenSpec, CertificateSpec);
