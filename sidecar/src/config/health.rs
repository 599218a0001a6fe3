//! Health check configuration: the `[[health]]` tables and the shorthand flag.

use super::spec::ServeSpec;
use causeway_model::{Health, ParseError, Protocol, ServiceName};
use causeway_runtime::config::{ConfigDuration, ConfigSection};
use serde::{Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Maximum number of configured checks.
const MAX_CHECKS: usize = 64;

/// A health check of a service port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct HealthCheck {
    /// The service.
    pub service: ServiceName,
    /// The port; `None` checks every served TCP port.
    pub port: Option<u16>,
    /// The kind of check.
    pub kind: HealthCheckKind,
    /// Request path of an HTTP check; defaults to `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// `Host` header of an HTTP check; defaults to the service name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Expected status of an HTTP check; defaults to 200-399.
    pub expect: StatusRange,
    /// Time between checks; 100 ms to 1 h, default 5 s. A refused check is repeated sooner, see
    /// [`crate::SidecarConfig::passive_health`].
    pub interval: ConfigDuration,
    /// Timeout of a check; 10 ms to 5 min, default 1 s.
    pub timeout: ConfigDuration,
    /// Consecutive passes needed to become healthy; 1 to 100, default 1.
    pub healthy_threshold: u32,
    /// Consecutive failures needed to become unhealthy; 1 to 100, default 3. One refused connection
    /// is enough.
    pub unhealthy_threshold: u32,
    /// Health before the first check completes. Defaults to unhealthy, so that an application gets
    /// no traffic before it has started.
    pub start: StartHealth,
}

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthCheckKind {
    /// Opens a TCP connection.
    Tcp,
    /// Sends an HTTP/1.1 `GET` and checks the status.
    Http,
}

/// Health before the first check completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartHealth {
    /// The endpoint receives no traffic.
    Unhealthy,
    /// As if a check had passed.
    Healthy,
}

/// An inclusive range of HTTP status codes: `200-399`, or `204`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusRange {
    first: u16,
    last: u16,
}

/// A check given as a flag: `SERVICE.NAMESPACE[:PORT]=tcp` or
/// `SERVICE.NAMESPACE[:PORT]=http:/PATH`. Other settings use their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthSpec(HealthCheck);

const KIND_HINT: &str = "expected tcp or http";
const START_HINT: &str = "expected unhealthy or healthy";
const RANGE_HINT: &str =
    "expected a status such as 204 or a range such as 200-399, from 100 to 599";
const SPEC_HINT: &str = "expected SERVICE.NAMESPACE=tcp or SERVICE.NAMESPACE=http:/PATH, for \
    example payments.shop=http:/healthz; a port may follow the name, as in payments.shop:80=tcp";

impl HealthCheck {
    /// A check of `kind` with default settings.
    fn with_defaults(service: ServiceName, port: Option<u16>, kind: HealthCheckKind) -> Self {
        Self {
            service,
            port,
            kind,
            path: None,
            host: None,
            expect: StatusRange { first: 200, last: 399 },
            interval: ConfigDuration::from_secs(5),
            timeout: ConfigDuration::from_secs(1),
            healthy_threshold: 1,
            unhealthy_threshold: 3,
            start: StartHealth::Unhealthy,
        }
    }

    /// Whether this check applies to `serve`.
    pub(crate) fn covers(&self, serve: &ServeSpec) -> bool {
        serve.service == self.service
            && serve.port.protocol != Protocol::Udp
            && self.port.is_none_or(|port| port == serve.port.port)
    }

    /// Health before the first check completes.
    pub(crate) fn initial(&self) -> Health {
        match self.start {
            StartHealth::Healthy => Health::Healthy,
            StartHealth::Unhealthy => Health::Unhealthy,
        }
    }
}

impl StatusRange {
    /// Whether `status` is in the range.
    pub fn contains(&self, status: u16) -> bool {
        (self.first..=self.last).contains(&status)
    }
}

/// Reads the `[[health]]` tables. Flags, if any, replace all of them.
pub(super) fn read_checks(
    file: &ConfigSection,
    flags: Vec<HealthSpec>,
    serve: &[ServeSpec],
) -> Vec<HealthCheck> {
    let written: Vec<HealthCheck> = file.tables("health").iter().filter_map(read_one).collect();
    let checks =
        if flags.is_empty() { written } else { flags.into_iter().map(|spec| spec.0).collect() };
    if checks.len() > MAX_CHECKS {
        file.reject("health", format!("{} checks, at most {MAX_CHECKS} are allowed", checks.len()));
    }
    for check in &checks {
        if !serve.iter().any(|serve| check.covers(serve)) {
            let port = check.port.map_or_else(String::new, |port| format!(":{port}"));
            file.reject(
                "health",
                format!("{}{port} is not served over TCP: check the serve entries", check.service),
            );
        }
    }
    checks
}

fn read_one(section: &ConfigSection) -> Option<HealthCheck> {
    let service = section.required("service");
    let port = section.optional("port");
    let kind = section.required("kind");
    let path: Option<String> = section.optional("path");
    let host: Option<String> = section.optional("host");
    let expect = section.optional("expect");
    let (interval, timeout) = (section.optional("interval"), section.optional("timeout"));
    let healthy = section.optional("healthy-threshold");
    let unhealthy = section.optional("unhealthy-threshold");
    let start = section.optional("start");
    // read all keys before returning early, so that their errors are reported too
    let defaults = HealthCheck::with_defaults(service?, port, kind?);
    let check = HealthCheck {
        expect: expect.unwrap_or(defaults.expect),
        interval: interval.unwrap_or(defaults.interval),
        timeout: timeout.unwrap_or(defaults.timeout),
        healthy_threshold: healthy.unwrap_or(defaults.healthy_threshold),
        unhealthy_threshold: unhealthy.unwrap_or(defaults.unhealthy_threshold),
        start: start.unwrap_or(defaults.start),
        path,
        host,
        ..defaults
    };
    check_bounds(section, &check);
    Some(check)
}

fn check_bounds(section: &ConfigSection, check: &HealthCheck) {
    if check.port == Some(0) {
        section.reject("port", "expected a port from 1 to 65535");
    }
    if check.kind == HealthCheckKind::Tcp {
        for key in ["path", "host", "expect"] {
            if section.has(key) {
                section.reject(key, "only valid for checks of kind \"http\"");
            }
        }
    }
    if check.path.as_ref().is_some_and(|path| !is_path(path)) {
        section.reject("path", "expected an absolute path, such as /healthz");
    }
    if check
        .host
        .as_ref()
        .is_some_and(|host| host.is_empty() || !host.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        section.reject("host", "expected a host name");
    }
    for (key, value, least, most, hint) in [
        ("interval", check.interval, 100, 3_600_000, "expected a duration from 100ms to 1h"),
        ("timeout", check.timeout, 10, 300_000, "expected a duration from 10ms to 5m"),
    ] {
        if !(Duration::from_millis(least)..=Duration::from_millis(most)).contains(&*value) {
            section.reject(key, hint);
        }
    }
    for (key, value) in [
        ("healthy-threshold", check.healthy_threshold),
        ("unhealthy-threshold", check.unhealthy_threshold),
    ] {
        if !(1..=100).contains(&value) {
            section.reject(key, "expected an integer from 1 to 100");
        }
    }
}

fn is_path(path: &str) -> bool {
    path.starts_with('/')
        && path.len() <= 1024
        && path.parse::<hyper::http::uri::PathAndQuery>().is_ok()
}

impl FromStr for HealthSpec {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new("health", s, SPEC_HINT);
        let (name, what) = s.split_once('=').ok_or_else(error)?;
        let (service, port) = match name.split_once(':') {
            Some((service, port)) => {
                (service, Some(port.parse().ok().filter(|port| *port != 0).ok_or_else(error)?))
            }
            None => (name, None),
        };
        let service = service.parse().map_err(|_| error())?;
        let (kind, path) = match what.split_once(':') {
            None if what == "tcp" => (HealthCheckKind::Tcp, None),
            None if what == "http" => (HealthCheckKind::Http, None),
            Some(("http", path)) if is_path(path) => (HealthCheckKind::Http, Some(path.to_owned())),
            _ => return Err(error()),
        };
        Ok(Self(HealthCheck { path, ..HealthCheck::with_defaults(service, port, kind) }))
    }
}

impl FromStr for HealthCheckKind {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s {
            "tcp" => Ok(Self::Tcp),
            "http" => Ok(Self::Http),
            _ => Err(ParseError::new("kind", s, KIND_HINT)),
        }
    }
}

impl FromStr for StartHealth {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s {
            "unhealthy" => Ok(Self::Unhealthy),
            "healthy" => Ok(Self::Healthy),
            _ => Err(ParseError::new("start", s, START_HINT)),
        }
    }
}

impl FromStr for StatusRange {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new("expect", s, RANGE_HINT);
        let (first, last) = s.split_once('-').unwrap_or((s, s));
        let number = |text: &str| {
            text.parse().ok().filter(|code| (100..=599).contains(code)).ok_or_else(error)
        };
        let range = Self { first: number(first)?, last: number(last)? };
        if range.first <= range.last { Ok(range) } else { Err(error()) }
    }
}

impl fmt::Display for StatusRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl Serialize for StatusRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_gives_a_check_with_defaults() {
        let check = |text: &str| text.parse::<HealthSpec>().unwrap().0;
        let tcp = check("pay.shop=tcp");
        assert_eq!((tcp.kind, tcp.port, tcp.path.as_deref()), (HealthCheckKind::Tcp, None, None));
        assert_eq!((*tcp.interval, tcp.unhealthy_threshold), (Duration::from_secs(5), 3));
        let http = check("pay.shop:80=http:/healthz?deep=1");
        assert_eq!(
            (http.kind, http.port, http.path.as_deref()),
            (HealthCheckKind::Http, Some(80), Some("/healthz?deep=1"))
        );
        assert_eq!(check("pay.shop=http").path, None);
        for wrong in [
            "pay.shop",
            "pay=tcp",
            "pay.shop=udp",
            "pay.shop=http:healthz",
            "pay.shop:0=tcp",
            "=tcp",
        ] {
            let said = wrong.parse::<HealthSpec>().unwrap_err().to_string();
            assert!(said.contains("expected SERVICE.NAMESPACE=tcp"), "{wrong}: {said}");
        }
    }

    #[test]
    fn a_range_of_status_codes_is_read_and_shown() {
        let range: StatusRange = "200-399".parse().unwrap();
        assert!(
            range.contains(200)
                && range.contains(399)
                && !range.contains(199)
                && !range.contains(400)
        );
        assert_eq!(
            (
                range.to_string().as_str(),
                "204".parse::<StatusRange>().unwrap().to_string().as_str()
            ),
            ("200-399", "204")
        );
        for wrong in ["", "2xx", "99", "600", "300-200", "200-", "-200"] {
            assert!(wrong.parse::<StatusRange>().is_err(), "{wrong}");
        }
    }
}
