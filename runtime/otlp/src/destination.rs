//! Where and how each signal is sent: the settings, completed by OpenTelemetry's variables.
//!
//! An invalid variable is a warning and not an error, because the process may share its environment
//! with an application.

use crate::config::{OtlpConfig, OtlpProtocol};
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

/// A kind of telemetry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OtlpSignal {
    /// Its name in environment variables.
    name: &'static str,
    http_path: &'static str,
    configured_path: fn(&OtlpConfig) -> Option<&str>,
    grpc_path: &'static str,
}

impl OtlpSignal {
    pub(crate) const TRACES: Self = Self {
        name: "TRACES",
        http_path: "/v1/traces",
        configured_path: |config| config.traces_path.as_deref(),
        grpc_path: "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    };
    pub(crate) const METRICS: Self = Self {
        name: "METRICS",
        http_path: "/v1/metrics",
        configured_path: |config| config.metrics_path.as_deref(),
        grpc_path: "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
    };
}

/// What all requests of one signal have in common.
pub(crate) struct ExportDestination {
    pub(crate) url: String,
    pub(crate) protocol: OtlpProtocol,
    pub(crate) headers: HeaderMap,
}

impl ExportDestination {
    /// A setting overrides the signal's variable, which replaces the general one.
    pub(crate) fn new(
        config: &OtlpConfig,
        endpoint: &str,
        signal: OtlpSignal,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let variable = |key: &str| {
            [format!("{}_{key}", signal.name), key.to_owned()].iter().find_map(|suffix| {
                let name = format!("OTEL_EXPORTER_OTLP_{suffix}");
                environment(&name).filter(|value| !value.is_empty()).map(|value| (name, value))
            })
        };
        let inherited = || {
            let (name, value) = variable("PROTOCOL")?;
            let inherited = protocol(&name, &value);
            // the variable may be meant for an application that shares the environment
            if endpoint.ends_with(":4317") { inherited } else { None }
        };
        let protocol = config.protocol.or_else(inherited).unwrap_or(OtlpProtocol::Http);
        let http_path = (signal.configured_path)(config).unwrap_or(signal.http_path);
        let (path, content_type) = match protocol {
            OtlpProtocol::Http => (http_path, "application/x-protobuf"),
            OtlpProtocol::Grpc => (signal.grpc_path, "application/grpc"),
        };
        let mut headers = HeaderMap::new();
        let agent = concat!("causeway/", env!("CARGO_PKG_VERSION"));
        headers.insert(USER_AGENT, HeaderValue::from_static(agent));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        if protocol == OtlpProtocol::Grpc {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
        if let Some((name, list)) = variable("HEADERS") {
            insert_headers(&mut headers, &name, &list);
        }
        for (name, value) in &config.headers {
            headers.insert(name, value.expose().clone());
        }
        Self { url: format!("{endpoint}{path}"), protocol, headers }
    }
}

fn protocol(variable: &str, value: &str) -> Option<OtlpProtocol> {
    let protocol = value.trim().to_ascii_lowercase().parse().ok();
    if protocol.is_none() {
        tracing::warn!(variable, value, "expected grpc or http/protobuf; using http/protobuf");
    }
    protocol
}

fn insert_headers(headers: &mut HeaderMap, variable: &str, list: &str) {
    for (position, entry) in (1..).zip(list.split(',')) {
        if let Some((name, value)) = header(entry) {
            headers.insert(name, value);
        } else if !entry.trim().is_empty() {
            // the entry may be a secret
            tracing::warn!(
                variable,
                position,
                "ignoring an invalid header; expected NAME=VALUE,NAME=VALUE with percent-encoded \
                 values"
            );
        }
    }
}

fn header(entry: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = entry.split_once('=')?;
    let value: Vec<u8> = percent_decode_str(value.trim()).collect();
    let mut value = HeaderValue::from_bytes(&value).ok().filter(|value| !value.is_empty())?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

#[cfg(test)]
mod tests {
    use super::OtlpProtocol::{Grpc, Http};
    use super::*;

    fn both(config: &OtlpConfig, variables: &[(&str, &str)]) -> [ExportDestination; 2] {
        let environment = |name: &str| {
            let suffix = name.strip_prefix("OTEL_EXPORTER_OTLP_")?;
            Some(variables.iter().find(|(key, _)| *key == suffix)?.1.to_owned())
        };
        [OtlpSignal::TRACES, OtlpSignal::METRICS]
            .map(|signal| ExportDestination::new(config, "http://a:4317", signal, environment))
    }

    #[test]
    fn each_signal_can_have_its_own_path() {
        let traces_path = Some("/20200101/opentelemetry/private/v1/traces".to_owned());
        let urls = both(&OtlpConfig { traces_path, ..Default::default() }, &[]).map(|one| one.url);
        let traces = "http://a:4317/20200101/opentelemetry/private/v1/traces";
        assert_eq!(urls, [traces, "http://a:4317/v1/metrics"]);
    }

    #[test]
    fn the_protocol_is_the_setting_or_else_the_most_specific_variable() {
        for (setting, general, of_metrics, expected) in [
            (None, "", "", [Http, Http]),
            (None, "GRPC", "", [Grpc, Grpc]),
            (None, "grpc", "http/protobuf", [Grpc, Http]),
            (None, "http/json", "grpc", [Http, Grpc]),
            (Some(Http), "grpc", "grpc", [Http, Http]),
        ] {
            let config = OtlpConfig { protocol: setting, ..OtlpConfig::default() };
            let found = both(&config, &[("PROTOCOL", general), ("METRICS_PROTOCOL", of_metrics)]);
            assert_eq!(found.map(|destination| destination.protocol), expected);
        }
    }

    #[test]
    fn an_inherited_protocol_does_not_apply_to_an_http_endpoint() {
        let grpc = |name: &str| name.ends_with("PROTOCOL").then(|| "grpc".to_owned());
        for endpoint in ["http://a:4318", "https://a/otlp", "https://a"] {
            let to =
                ExportDestination::new(&OtlpConfig::default(), endpoint, OtlpSignal::TRACES, grpc);
            assert_eq!(to.protocol, OtlpProtocol::Http);
        }
    }

    #[test]
    fn the_headers_of_a_signal_replace_the_general_ones() {
        let variables = [("HEADERS", " A = x%20y%2C+=,bad,c=%0A,"), ("TRACES_HEADERS", "b=1")];
        let [traces, metrics] = both(&OtlpConfig::default(), &variables).map(|to| to.headers);
        assert!(traces["b"] == "1" && !traces.contains_key("a"));
        assert!(metrics["a"] == "x y,+=" && metrics.len() == traces.len());
    }
}
