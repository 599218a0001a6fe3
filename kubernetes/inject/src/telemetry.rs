//! The sidecar's settings for metrics, traces and the access log, as annotations or for all pods.

use std::str::FromStr;

/// The name of a sidecar flag, a check of its value, and a hint for invalid values.
type TelemetryRule = (&'static str, fn(&str) -> bool, &'static str);

pub(crate) const TELEMETRY_RULES: [TelemetryRule; 9] = [
    ("otlp-endpoint", is_url, "expected a URL, such as http://collector.monitoring:4318"),
    ("otlp-interval", is_interval, "expected a duration of 1s to 1h, or 0s"),
    ("trace-sampling", is_share, "expected a share from 0 to 1, such as 0.01"),
    (
        "trace-slow",
        |text| humantime::parse_duration(text).is_ok(),
        "expected a duration, such as 1s",
    ),
    ("metrics-naming", |text| matches!(text, "causeway" | "istio"), "expected causeway or istio"),
    ("report-paths", |text| matches!(text, "true" | "false"), "expected true or false"),
    (
        "access-log-format",
        |text| matches!(text, "text" | "json" | "combined"),
        "expected text, json or combined",
    ),
    ("access-log-sampling", is_sampling, "expected rules, such as failed=1,2xx=0.01,all=0.1"),
    ("access-log-rate", |text| text.parse::<u32>().is_ok(), "expected lines per second, or 0"),
];

/// A checked `KEY=VALUE`, which is passed to the sidecar as a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TelemetrySetting {
    key: &'static str,
    value: String,
}

impl TelemetrySetting {
    /// `None` if `key` is not a telemetry setting, and the hint if `value` is invalid.
    pub(crate) fn new(key: &str, value: &str) -> Option<Result<Self, &'static str>> {
        let &(key, is_valid, hint) = TELEMETRY_RULES.iter().find(|rule| rule.0 == key)?;
        Some(if is_valid(value) { Ok(Self { key, value: value.to_owned() }) } else { Err(hint) })
    }

    /// The flags for a pod's `own` settings, and for the `shared` ones that it does not override.
    pub(crate) fn flags(shared: &[Self], own: &[Self]) -> Vec<String> {
        let effective = TELEMETRY_RULES
            .iter()
            .filter_map(|(key, ..)| shared.iter().chain(own).rfind(|setting| setting.key == *key));
        effective.map(|Self { key, value }| format!("--{key}={value}")).collect()
    }
}

impl FromStr for TelemetrySetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        let keys = || TELEMETRY_RULES.map(|rule| rule.0).join(", ");
        let checked = Self::new(key, value).ok_or_else(|| format!("expected one of {}", keys()))?;
        checked.map_err(|hint| format!("{key}: {hint}"))
    }
}

fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://")).unwrap_or("");
    // `$(HOST_IP)` is expanded by the kubelet, for a collector on each node
    let rest = rest.replace("$(HOST_IP)", "host");
    rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
        && rest.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:/[]".contains(c))
}

fn is_interval(text: &str) -> bool {
    let is_allowed = |time: std::time::Duration| (1.0..=3600.0).contains(&time.as_secs_f64());
    humantime::parse_duration(text).is_ok_and(|time| time.is_zero() || is_allowed(time))
}

fn is_share(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(|share| (0.0..=1.0).contains(&share))
}

fn is_sampling(text: &str) -> bool {
    let is_selector = |text: &str| {
        let status = text.strip_suffix("xx").map_or(text.to_owned(), |class| format!("{class}00"));
        matches!(text, "failed" | "all")
            || status.parse::<u16>().is_ok_and(|status| (100..600).contains(&status))
    };
    let is_rule = |rule: &str| {
        rule.split_once('=')
            .is_some_and(|(selector, share)| is_selector(selector) && is_share(share))
    };
    text.split(',').count() <= 32 && text.split(',').map(str::trim).all(is_rule)
}

#[cfg(test)]
mod tests {
    use crate::{InjectionSettings, inject_pod};
    use serde_json::{Value, json};

    fn sidecar_args(annotations: &Value) -> Result<String, String> {
        let shared = ["otlp-endpoint=http://$(HOST_IP):4318", "trace-sampling=0.5"];
        let telemetry = shared.map(|text| text.parse().unwrap()).to_vec();
        let settings = InjectionSettings { telemetry, ..InjectionSettings::default() };
        let mut pod = json!({
            "metadata": { "annotations": annotations },
            "spec": { "containers": [{ "name": "app" }] },
        });
        inject_pod(&mut pod, "shop", &settings).map_err(|error| error.to_string())?.unwrap();
        Ok(pod["spec"]["initContainers"][1]["args"].to_string())
    }

    #[test]
    fn annotations_override_the_shared_settings() {
        let args = sidecar_args(&json!({
            "causeway.mesh/trace-sampling": "1",
            "causeway.mesh/access-log-sampling": "failed=1, 2xx=0.01,404=0",
        }));
        let args = args.unwrap();
        assert!(args.contains(r#""--otlp-endpoint=http://$(HOST_IP):4318","--trace-sampling=1""#));
        assert!(args.contains("--access-log-sampling=failed=1, 2xx=0.01,404=0"), "{args}");
        assert!(!args.contains("0.5"), "{args}");
    }

    #[test]
    fn a_value_that_would_stop_the_sidecar_is_refused_with_the_pod() {
        for (key, value) in [
            ("otlp-endpoint", "collector:4318"),
            ("otlp-endpoint", "http://collector/$(CAUSEWAY_PIN)"),
            ("otlp-interval", "10ms"),
            ("trace-sampling", "5%"),
            ("trace-sampling", "NaN"),
            ("access-log-sampling", "6xx=1"),
            ("report-paths", "no"),
        ] {
            let error =
                sidecar_args(&json!({ format!("causeway.mesh/{key}"): value })).unwrap_err();
            assert!([key, value, "expected"].iter().all(|part| error.contains(part)), "{error}");
        }
        let error = sidecar_args(&json!({ "causeway.mesh/trace-samling": "1" })).unwrap_err();
        assert!(error.contains("did you mean causeway.mesh/trace-sampling?"), "{error}");
    }
}
