//! The settings for OTLP export and trace sampling, from flags and a file with the same keys.

use crate::error::OtlpError;
use crate::roots;
use crate::sampler::Sampler;
use causeway_runtime::{ConfigDuration, ConfigError, ConfigSection, Secret};
use http::{HeaderName, HeaderValue, Uri};
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
const DEFAULT_SAMPLER: Sampler = Sampler { ratio: 0.01, slow: Duration::from_millis(500) };

/// Raw, unvalidated command-line values.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OtlpOptions {
    /// `--otlp-endpoint`
    pub endpoint: Option<String>,
    /// `--otlp-protocol`
    pub protocol: Option<String>,
    /// `--otlp-header`, repeatable
    pub header: Vec<String>,
    /// `--otlp-ca-file`
    pub ca_file: Option<String>,
    /// `--otlp-interval`
    pub interval: Option<String>,
    /// `--trace-sampling`
    pub trace_sampling: Option<String>,
    /// `--trace-slow`
    pub trace_slow: Option<String>,
}

/// Shows no values, because the headers and an invalid URL may contain secrets.
impl fmt::Debug for OtlpOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtlpOptions").finish_non_exhaustive()
    }
}

/// Validated settings. Without an endpoint, nothing is exported.
#[derive(Clone, Debug, PartialEq)]
pub struct OtlpConfig {
    /// The base URL, without a final slash.
    pub(crate) endpoint: Option<String>,
    /// `None` leaves the choice to the environment.
    pub(crate) protocol: Option<OtlpProtocol>,
    pub(crate) headers: Vec<(HeaderName, Secret<HeaderValue>)>,
    pub(crate) ca_file: Option<PathBuf>,
    /// Time between pushes of the metrics. Zero turns them off.
    pub(crate) interval: Duration,
    sampler: Sampler,
}

impl Default for OtlpConfig {
    fn default() -> Self {
        Self {
            endpoint: None,
            protocol: None,
            headers: Vec::new(),
            ca_file: None,
            interval: DEFAULT_INTERVAL,
            sampler: DEFAULT_SAMPLER,
        }
    }
}

impl OtlpConfig {
    /// Reads all keys, for a process that creates spans. Errors are recorded in `top`.
    pub fn read(top: &ConfigSection, flags: &OtlpOptions) -> Self {
        let ratio = value(top, "trace-sampling", flags.trace_sampling.as_deref());
        let slow = value(top, "trace-slow", flags.trace_slow.as_deref());
        let sampler = Sampler {
            ratio: ratio.map_or(DEFAULT_SAMPLER.ratio, |SamplingRatio(ratio)| ratio),
            slow: slow.map_or(DEFAULT_SAMPLER.slow, ConfigDuration::get),
        };
        Self { sampler, ..Self::read_without_traces(top, flags) }
    }

    /// Reads only the `otlp-*` keys. Errors are recorded in `top`.
    pub fn read_without_traces(top: &ConfigSection, flags: &OtlpOptions) -> Self {
        let interval = value(top, "otlp-interval", flags.interval.as_deref());
        let config = Self {
            endpoint: endpoint(top, flags.endpoint.clone()),
            protocol: value(top, "otlp-protocol", flags.protocol.as_deref()),
            headers: headers(top, flags.header.clone()),
            ca_file: value(top, "otlp-ca-file", flags.ca_file.as_deref()),
            interval: interval.map_or(DEFAULT_INTERVAL, |PushInterval(interval)| interval),
            sampler: DEFAULT_SAMPLER,
        };
        let unused = !config.headers.is_empty() || config.ca_file.is_some();
        match &config.endpoint {
            None if unused && flags.endpoint.is_none() && !top.has("otlp-endpoint") => {
                top.reject("otlp-endpoint", "required with otlp-header and otlp-ca-file");
            }
            Some(url) if config.ca_file.is_some() && !url.starts_with("https:") => {
                top.reject("otlp-ca-file", "otlp-endpoint does not use TLS: give an https:// URL");
            }
            _ => {}
        }
        config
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

    /// The sampling settings.
    pub fn sampler(&self) -> Sampler {
        self.sampler
    }

    /// The settings that differ from their defaults, as file keys. Header values are masked.
    pub fn to_table(&self) -> toml::Table {
        let duration = |value, default| {
            (value != default).then(|| toml::Value::from(ConfigDuration(value).to_string()))
        };
        let headers: Vec<String> =
            self.headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let Sampler { ratio, slow } = self.sampler;
        let settings = [
            ("otlp-endpoint", self.endpoint.clone().map(Into::into)),
            ("otlp-protocol", self.protocol.map(|protocol| protocol.name().into())),
            ("otlp-header", (!headers.is_empty()).then(|| headers.into())),
            ("otlp-ca-file", self.ca_file.as_ref().map(|path| path.display().to_string().into())),
            ("otlp-interval", duration(self.interval, DEFAULT_INTERVAL)),
            ("trace-sampling", (ratio != DEFAULT_SAMPLER.ratio).then(|| ratio.into())),
            ("trace-slow", duration(slow, DEFAULT_SAMPLER.slow)),
        ];
        settings.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }
}

fn value<T>(top: &ConfigSection, key: &str, flag: Option<&str>) -> Option<T>
where
    T: FromStr<Err: Display> + 'static,
{
    top.merged(key, flag.and_then(|text| top.flag(key, text)))
}

fn endpoint(top: &ConfigSection, flag: Option<String>) -> Option<String> {
    let (key, is_flag) = ("otlp-endpoint", flag.is_some());
    let text = top.merged(key, flag)?;
    if text.contains('@') {
        // an error under a name that is not in the file does not show the value
        let problem = "the URL must not contain credentials: pass them with otlp-header";
        top.reject("--otlp-endpoint", problem);
        return None;
    }
    let url: Option<CollectorUrl> = if is_flag { top.flag(key, &text) } else { top.optional(key) };
    url.map(|url| url.0)
}

fn headers(top: &ConfigSection, flags: Vec<String>) -> Vec<(HeaderName, Secret<HeaderValue>)> {
    let read = |(index, text): (usize, String)| {
        // as above, this keeps the value out of the error
        header(&text).map_err(|problem| top.reject(&format!("otlp-header[{index}]"), problem)).ok()
    };
    top.merged_list("otlp-header", flags).into_iter().enumerate().filter_map(read).collect()
}

fn header(text: &str) -> Result<(HeaderName, Secret<HeaderValue>), String> {
    let rule = "expected NAME=VALUE or NAME=@FILE, such as authorization=@/etc/otlp-token";
    let (name, value) = text.split_once('=').ok_or(rule)?;
    let name: HeaderName = name.trim().parse().map_err(|_| rule)?;
    let value = match value.strip_prefix('@') {
        Some(path) => std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read the value of {name} from {path}: {error}"))?,
        None => value.to_owned(),
    };
    let mut value = HeaderValue::from_str(value.trim())
        .ok()
        .filter(|value| value.to_str().is_ok())
        .ok_or_else(|| format!("the value of {name} must be one line of printable ASCII"))?;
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

struct SamplingRatio(f64);

impl FromStr for SamplingRatio {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.map(Self).ok_or("expected a share from 0 to 1, such as 0.01 for one request in 100")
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
    use causeway_runtime::ConfigReader;

    fn read(text: &str, flags: &OtlpOptions) -> Result<OtlpConfig, String> {
        let file = ConfigReader::parse("a.toml", text).unwrap();
        let config = OtlpConfig::read(file.root(), flags);
        file.build(Some(config)).map_err(|errors| errors.to_string())
    }

    #[test]
    fn nothing_is_exported_by_default() {
        let config = read("", &OtlpOptions::default()).unwrap();
        assert!(!config.is_enabled() && config.to_table().is_empty());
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
        let flags = OtlpOptions { endpoint: Some("https://b:1/x/".into()), ..Default::default() };
        let config = read(&text, &flags).unwrap();
        assert_eq!(config.headers[0].1.expose(), "Bearer hunter2");
        assert_eq!(config.headers[1].1.expose(), "hunter2=");
        assert!(!format!("{config:?}").contains("hunter2"));
        let expected = "otlp-endpoint = 'https://b:1/x'\ntrace-sampling = 0.5\n\
            otlp-header = ['authorization=***', 'key=***']";
        assert_eq!(config.to_table(), expected.parse().unwrap());
    }

    #[test]
    fn a_ca_file_without_certificates_fails_the_check() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("otlp-endpoint = 'https://a'\notlp-ca-file = {:?}", file.path());
        let config = read(&text, &OtlpOptions::default()).unwrap();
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
            ("otlp-header = 'Authorization: hunter2'", "expected NAME=VALUE"),
            ("otlp-header = \"a=hunter2\\nb\"", "one line"),
            ("otlp-header = 'a=hunter2'", "required with otlp-header"),
            ("otlp-ca-file = 'ca.pem'\notlp-endpoint = 'http://a'", "https://"),
            ("otlp-protocol = 'http/json'", "expected grpc or http/protobuf"),
            ("otlp-interval = '1ms'", "from 1s to 1h"),
            ("trace-sampling = 10", "from 0 to 1"),
            ("trace-sampling = nan", "from 0 to 1"),
        ] {
            let said = read(text, &OtlpOptions::default()).unwrap_err();
            assert!(said.contains(text.split(' ').next().unwrap()), "{said}");
            assert!(said.contains(expected) && !said.contains("hunter2"), "{said}");
        }
    }
}
