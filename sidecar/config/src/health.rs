//! Health check configuration: the `[[health]]` tables and the shorthand flag.

use crate::spec::ServeSpec;
use crate::variant_names::from_variant_name;
use causeway_model::{Health, ParseError, Protocol, ServiceName};
use causeway_runtime::config::setting::{duration, optional, secs, value};
use causeway_runtime::{ConfigDuration, ConfigSection, Settings, serialize_as_text, settings};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::ops::Deref;
use std::str::FromStr;
use std::time::Duration;

/// Maximum number of configured checks.
const MAX_CHECKS: usize = 64;

settings! {
    /// The keys of a `[[health]]` table.
    #[derive(Eq)]
    pub struct HealthCheckSettings {
        /// The served service to check. Required.
        service: Option<ServiceName> =
            optional("SERVICE").read_with(|table, key| Some(table.required(key))),
        /// The service port [default: every served TCP port].
        pub port: Option<u16> = optional("PORT"),
        /// Whether to open a connection or to send a request. Required.
        kind: Option<HealthCheckKind> =
            optional("tcp|http").read_with(|table, key| Some(table.required(key))),
        /// Request path of an HTTP check [default: /].
        pub path: Option<String> = optional("PATH"),
        /// `Host` header of an HTTP check [default: the service name].
        pub host: Option<String> = optional("HOST"),
        /// Expected status of an HTTP check.
        pub expect: StatusRange = value("STATUS[-STATUS]", StatusRange { first: 200, last: 399 }),
        /// Time between checks, 100ms to 1h. A refused check is repeated sooner, as with
        /// `passive-health`.
        pub interval: ConfigDuration = duration(secs(5)),
        /// Timeout of a check, 10ms to 5m.
        pub timeout: ConfigDuration = duration(secs(1)),
        /// Consecutive passes needed to become healthy, 1 to 100.
        pub healthy_threshold: u32 = value("N", 1),
        /// Consecutive failures needed to become unhealthy, 1 to 100. One refused connection is
        /// enough.
        pub unhealthy_threshold: u32 = value("N", 3),
        /// Health before the first check completes. With the default, an application gets no
        /// traffic before it has started.
        pub start: StartHealth = value("unhealthy|healthy", StartHealth::Unhealthy),
    }
}

/// A health check of a service port. Dereferences to its optional settings.
///
/// As a flag, it is `SERVICE.NAMESPACE[:PORT]=tcp` or `SERVICE.NAMESPACE[:PORT]=http:/PATH`. Other
/// settings then use their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The service.
    pub service: ServiceName,
    /// The kind of check.
    pub kind: HealthCheckKind,
    settings: HealthCheckSettings,
}

impl Deref for HealthCheck {
    type Target = HealthCheckSettings;

    fn deref(&self) -> &HealthCheckSettings {
        &self.settings
    }
}

impl Serialize for HealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.effective().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthCheckKind {
    /// Opens a TCP connection.
    Tcp,
    /// Sends an HTTP/1.1 `GET` and checks the status.
    Http,
}

/// Health before the first check completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

const RANGE_HINT: &str =
    "expected a status such as 204 or a range such as 200-399, from 100 to 599";
const SPEC_HINT: &str = "expected SERVICE.NAMESPACE=tcp or SERVICE.NAMESPACE=http:/PATH, for \
    example payments.shop=http:/healthz; a port may follow the name, as in payments.shop:80=tcp";

impl HealthCheck {
    /// Returns `None` if a required setting is missing.
    fn new(settings: HealthCheckSettings) -> Option<Self> {
        Some(Self { service: settings.service.clone()?, kind: settings.kind?, settings })
    }

    /// Whether this check applies to `serve`.
    pub fn covers(&self, serve: &ServeSpec) -> bool {
        serve.service == self.service
            && serve.port.protocol != Protocol::Udp
            && self.port.is_none_or(|port| port == serve.port.port)
    }

    /// Health before the first check completes.
    pub fn initial(&self) -> Health {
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
pub(crate) fn read_checks(file: &ConfigSection, key: &str) -> Vec<HealthCheck> {
    let read = |table: &ConfigSection| {
        HealthCheck::new(Settings::read(table)).inspect(|check| check_bounds(table, check))
    };
    let written = file.tables(key).iter().filter_map(read).collect();
    if file.has_flag(key) { file.flags(key) } else { written }
}

/// Rejects too many checks, and checks of ports that are not served.
pub(crate) fn check_coverage(file: &ConfigSection, checks: &[HealthCheck], serve: &[ServeSpec]) {
    if checks.len() > MAX_CHECKS {
        file.reject("health", format!("{} checks, at most {MAX_CHECKS} are allowed", checks.len()));
    }
    for check in checks {
        if !serve.iter().any(|serve| check.covers(serve)) {
            let port = check.port.map_or_else(String::new, |port| format!(":{port}"));
            file.reject(
                "health",
                format!("{}{port} is not served over TCP: check the serve entries", check.service),
            );
        }
    }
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
    path.starts_with('/') && path.len() <= 1024 && path.parse::<http::uri::PathAndQuery>().is_ok()
}

impl FromStr for HealthCheck {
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
        let service = Some(service);
        let kind = Some(kind);
        let settings = HealthCheckSettings { service, port, kind, path, ..Default::default() };
        Self::new(settings).ok_or_else(error)
    }
}

from_variant_name!(HealthCheckKind, "kind", "expected tcp or http");
from_variant_name!(StartHealth, "start", "expected unhealthy or healthy");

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

serialize_as_text!(StatusRange);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_gives_a_check_with_defaults() {
        let check = |text: &str| text.parse::<HealthCheck>().unwrap();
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
            let said = wrong.parse::<HealthCheck>().unwrap_err().to_string();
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
