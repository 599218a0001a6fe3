//! The settings for OTLP export.

use crate::error::OtlpError;
use crate::roots;
use causeway_runtime::config::PodUse::Annotation;
use causeway_runtime::config::setting::{Setting, custom, duration, optional, path, secs};
use causeway_runtime::{ConfigDuration, ConfigError, ConfigSection, Secret, settings};
use http::{HeaderName, HeaderValue, Uri};
use serde::{Serialize, Serializer};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);

type OtlpHeader = (HeaderName, Secret<HeaderValue>);

const PATH_RULE: &str = "a path that starts with /";

fn is_path(text: &str) -> bool {
    text.starts_with('/') && text.parse::<http::uri::PathAndQuery>().is_ok()
}

settings! {
    /// Validated settings. Without an endpoint, nothing is exported.
    pub struct OtlpConfig {
        /// An OTLP receiver for metrics and a sidecar's spans, such as http://collector:4318
        /// [default: no export].
        pub(crate) endpoint: Option<String> = optional("URL")
            .key("otlp-endpoint")
            .in_pods(Annotation)
            .read_with(|top, key| Some(endpoint(top, key))),
        /// What follows the endpoint in the URL for spans over HTTP [default: /v1/traces].
        pub(crate) traces_path: Option<String> = optional::<String>("PATH")
            .key("otlp-traces-path")
            .rule(PATH_RULE, |path| path.as_deref().is_none_or(is_path)),
        /// The same for metrics [default: /v1/metrics].
        pub(crate) metrics_path: Option<String> = optional::<String>("PATH")
            .key("otlp-metrics-path")
            .rule(PATH_RULE, |path| path.as_deref().is_none_or(is_path)),
        /// grpc or http/protobuf [default: $OTEL_EXPORTER_OTLP_PROTOCOL for port 4317, or
        /// http/protobuf].
        pub(crate) protocol: Option<OtlpProtocol> =
            optional("PROTOCOL").key("otlp-protocol").in_pods(Annotation),
        /// A header for the receiver; NAME=@FILE reads the value from a file, which hides it from
        /// other users of this host. Repeatable.
        pub(crate) headers: Vec<OtlpHeader> = headers().key("otlp-header").omit_default(),
        /// The root certificates for an https:// receiver, as PEM [default: those of the system].
        pub(crate) ca_file: Option<PathBuf> = path("FILE").key("otlp-ca-file"),
        /// Time between pushes of the metrics, 1s to 1h, or 0s for none.
        pub(crate) interval: Duration = duration(secs(30))
            .key("otlp-interval")
            .in_pods(Annotation)
            .omit_default()
            .read_with(|top, key| top.merged(key).map(|PushInterval(interval)| interval)),
    }
    then check;
}

impl OtlpConfig {
    fn check(&self, top: &ConfigSection) {
        let unused = !self.headers.is_empty() || self.ca_file.is_some();
        match &self.endpoint {
            None if unused && !top.has_flag("otlp-endpoint") && !top.has("otlp-endpoint") => {
                top.reject("otlp-endpoint", "required with otlp-header and otlp-ca-file");
            }
            Some(url) if self.ca_file.is_some() && !url.starts_with("https:") => {
                top.reject("otlp-ca-file", "otlp-endpoint does not use TLS: give an https:// URL");
            }
            _ => {}
        }
    }

    /// Whether there is an endpoint.
    pub fn is_enabled(&self) -> bool {
        self.endpoint.is_some()
    }

    /// Checks that `otlp-ca-file`, if it is set, contains certificates.
    ///
    /// # Errors
    /// The entry for the list of configuration errors.
    pub fn check_ca_file(&self) -> Result<(), ConfigError> {
        let Some(path) = &self.ca_file else { return Ok(()) };
        let Err(OtlpError::Roots { problem, .. }) = roots::load(Some(path)) else { return Ok(()) };
        Err(ConfigError {
            key: "otlp-ca-file".to_owned(),
            value: Some(format!("{:?}", path.display().to_string())),
            problem: format!("{problem}; give a PEM file with the collector's root certificate"),
            line: None,
        })
    }
}

/// Reads the base URL, without a final slash.
fn endpoint(top: &ConfigSection, key: &str) -> Option<String> {
    let written: Option<String> = top.optional(key);
    let text = top.flag::<String>(key).or(written);
    // a user, a query or an unreadable value may include a credential
    if top.is_rejected(key) || text.as_ref().is_some_and(|text| text.contains(['@', '?'])) {
        top.mark_secret(key);
    }
    if text?.contains('@') {
        let problem = "the URL must not contain credentials: pass them with otlp-header";
        top.reject(key, problem);
        return None;
    }
    let url: Option<CollectorUrl> =
        if top.has_flag(key) { top.flag(key) } else { top.optional(key) };
    url.map(|url| url.0)
}

fn headers() -> Setting<Vec<OtlpHeader>> {
    let show = |headers: &Vec<OtlpHeader>| {
        let masked = headers.iter().map(|(name, value)| format!("{name}={value}"));
        Some(Ok(masked.collect::<Vec<_>>().into()))
    };
    custom("NAME=VALUE", Vec::new(), |top, key| Some(read_headers(top, key)), show).repeatable(true)
}

fn read_headers(top: &ConfigSection, key: &str) -> Vec<OtlpHeader> {
    top.mark_secret(key);
    let read = |(index, text): (usize, String)| {
        let reject =
            |error: OtlpHeaderError| top.reject(&format!("{key}[{index}]"), error.to_string());
        header(top, &text).map_err(reject).ok()
    };
    top.merged_list(key).into_iter().enumerate().filter_map(read).collect()
}

/// Why an `otlp-header` is unusable. It never has the value, which may be a credential.
#[derive(Debug, thiserror::Error)]
enum OtlpHeaderError {
    #[error("expected NAME=VALUE or NAME=@FILE, such as authorization=@/etc/otlp-token")]
    Malformed,
    #[error("cannot read the value of {name} from {path}: {cause}")]
    Unreadable { name: HeaderName, path: String, cause: std::io::Error },
    #[error("the value of {0} must be one line of printable ASCII")]
    InvalidValue(HeaderName),
}

fn header(top: &ConfigSection, text: &str) -> Result<OtlpHeader, OtlpHeaderError> {
    let (name, value) = text.split_once('=').ok_or(OtlpHeaderError::Malformed)?;
    let name: HeaderName = name.trim().parse().map_err(|_| OtlpHeaderError::Malformed)?;
    let value = match value.strip_prefix('@') {
        Some(_) if !top.may_read_files() => String::new(),
        Some(path) => std::fs::read_to_string(path).map_err(|cause| {
            OtlpHeaderError::Unreadable { name: name.clone(), path: path.to_owned(), cause }
        })?,
        None => value.to_owned(),
    };
    let mut value = HeaderValue::from_str(value.trim())
        .ok()
        .filter(|value| value.to_str().is_ok())
        .ok_or_else(|| OtlpHeaderError::InvalidValue(name.clone()))?;
    value.set_sensitive(true);
    Ok((name, value.into()))
}

/// How requests travel to the collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtlpProtocol {
    Http,
    Grpc,
}

impl OtlpProtocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Http => "http/protobuf",
            Self::Grpc => "grpc",
        }
    }
}

impl Serialize for OtlpProtocol {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl FromStr for OtlpProtocol {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = [Self::Http, Self::Grpc].into_iter().find(|protocol| protocol.name() == text);
        found.ok_or("expected grpc or http/protobuf")
    }
}

struct CollectorUrl(String);

impl FromStr for CollectorUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let base = text.trim_end_matches('/');
        let has_valid_host = |uri: Uri| {
            let host = uri.host().filter(|host| !host.is_empty());
            let portless = host == uri.authority().map(|authority| authority.as_str());
            host.is_some() && (portless || uri.port_u16().is_some())
        };
        let is_http = base.starts_with("http://") || base.starts_with("https://");
        if !is_http || base.contains(['?', '#']) || !base.parse().is_ok_and(has_valid_host) {
            return Err("expected the URL of an OTLP receiver, such as http://collector:4318");
        }
        if base.ends_with("/v1/traces") || base.ends_with("/v1/metrics") {
            return Err("give the base URL: /v1/traces and /v1/metrics are appended to it");
        }
        Ok(Self(base.to_owned()))
    }
}

struct PushInterval(Duration);

impl FromStr for PushInterval {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let valid =
            |time: &Duration| time.is_zero() || (MIN_INTERVAL..=MAX_INTERVAL).contains(time);
        let interval = text.parse().ok().map(ConfigDuration::get).filter(valid);
        interval.map(Self).ok_or("expected a duration from 1s to 1h, or 0s to push no metrics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sampler::Sampler;
    use causeway_runtime::{ConfigReader, SettingFlags, Settings};

    fn read(text: &str, flags: &SettingFlags) -> Result<OtlpConfig, String> {
        let file = ConfigReader::parse("a.toml", text).unwrap().with_flags(flags.clone());
        let config = OtlpConfig::read(&file);
        let _ = Sampler::read(&file);
        file.build(Some(config)).map_err(|errors| errors.to_string())
    }

    #[test]
    fn nothing_is_exported_by_default() {
        let config = read("", &SettingFlags::default()).unwrap();
        assert!(!config.is_enabled() && config.effective().unwrap().is_empty());
        assert_eq!(config, OtlpConfig::default());
    }

    #[test]
    fn flags_override_the_file_and_header_values_are_masked() {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "Bearer hunter2\n").unwrap();
        let text = format!(
            "otlp-endpoint = 'http://a'\ntrace-sampling = 0.5\n\
            otlp-header = ['Authorization=@{}', 'key=hunter2=']",
            token.path().display()
        );
        let flags = SettingFlags::from([("otlp-endpoint", "https://b:1/x/")]);
        let config = read(&text, &flags).unwrap();
        assert_eq!(config.headers[0].1.expose(), "Bearer hunter2");
        assert_eq!(config.headers[1].1.expose(), "hunter2=");
        assert!(!format!("{config:?}").contains("hunter2"));
        let expected = "otlp-endpoint = 'https://b:1/x'\n\
            otlp-header = ['authorization=***', 'key=***']";
        assert_eq!(config.effective().unwrap(), expected.parse().unwrap());
    }

    #[test]
    fn a_ca_file_without_certificates_fails_the_check() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("otlp-endpoint = 'https://a'\notlp-ca-file = {:?}", file.path());
        let config = read(&text, &SettingFlags::default()).unwrap();
        assert!(config.check_ca_file().unwrap_err().problem.contains("no certificate"));
        let root = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        std::fs::write(&file, root.cert.pem()).unwrap();
        assert!(config.check_ca_file().is_ok());
    }

    #[test]
    fn errors_name_the_key_and_the_remedy_but_no_secret() {
        for (text, expected) in [
            ("otlp-endpoint = 'collector:4318'", "such as http://collector:4318"),
            ("otlp-endpoint = 'http://a:99999'", "such as http://collector:4318"),
            ("otlp-endpoint = 'http://a/v1/traces'", "give the base URL"),
            ("otlp-endpoint = 'http://me:hunter2@a'", "pass them with otlp-header"),
            ("otlp-endpoint = ['http://me:hunter2@a']", "not an array"),
            ("otlp-endpoint = 'http://a?key=hunter2'", "such as http://collector:4318"),
            ("otlp-header = { key = 'hunter2' }", "not a table"),
            ("otlp-header = [['key', 'hunter2']]", "not an array"),
            ("otlp-header = 'Authorization: hunter2'", "expected NAME=VALUE"),
            ("otlp-header = \"a=hunter2\\nb\"", "one line"),
            ("otlp-header = 'a=hunter2'", "required with otlp-header"),
            ("otlp-ca-file = 'ca.pem'\notlp-endpoint = 'http://a'", "https://"),
            ("otlp-protocol = 'http/json'", "expected grpc or http/protobuf"),
            ("otlp-interval = '1ms'", "from 1s to 1h"),
            ("trace-sampling = 10", "from 0 to 1"),
            ("trace-sampling = nan", "from 0 to 1"),
        ] {
            let said = read(text, &SettingFlags::default()).unwrap_err();
            assert!(said.contains(text.split(' ').next().unwrap()), "{said}");
            assert!(said.contains(expected) && !said.contains("hunter2"), "{said}");
        }
    }
}
