//! Parses the pod annotations that configure the sidecar.

use crate::config::ConfigLayer;
use crate::{CONFIG, Error, InjectionSettings, LayeredConfig, sidecar_keys};
use serde_json::{Map, Value};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Prefix of all Causeway annotations.
pub(crate) const PREFIX: &str = "causeway.mesh/";

/// The annotations that are not sidecar settings, without their prefix, each with a hint for
/// invalid values.
pub(crate) const KNOWN: [(&str, &str); 11] = [
    ("inject", "expected enabled or disabled"),
    (
        "serve",
        "expected comma-separated SERVICE.NAMESPACE:PORT[/PROTOCOL]=PORT entries, such as \
         orders.shop:80/http=8080",
    ),
    ("exclude-outbound-ports", "expected comma-separated ports or ranges, such as 5432,6379-6380"),
    ("exclude-outbound-cidrs", "expected comma-separated networks, such as 10.0.0.0/8"),
    ("inbound", "expected pass or refuse"),
    ("exclude-inbound-ports", "expected comma-separated ports or ranges, such as 9090,9100-9110"),
    ("config", "expected a string with TOML, such as weight = 50"),
    ("cpu", "expected a quantity, such as 100m"),
    ("cpu-limit", "expected a quantity, such as 500m"),
    ("memory", "expected a quantity, such as 64Mi"),
    ("memory-limit", "expected a quantity, such as 128Mi"),
];

/// The parsed annotations of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodAnnotations {
    serve: Vec<String>,
    pub(crate) exclude_ports: Vec<String>,
    pub(crate) exclude_cidrs: Vec<String>,
    inbound: Option<String>,
    pub(crate) open_ports: Vec<String>,
    pub(crate) cpu: Option<String>,
    pub(crate) cpu_limit: Option<String>,
    pub(crate) memory: Option<String>,
    pub(crate) memory_limit: Option<String>,
    config: Option<String>,
    shorthands: Vec<(String, String)>,
}

impl PodAnnotations {
    pub(crate) fn read(annotations: &Map<String, Value>) -> Result<Self, Error> {
        let mut options = Self::default();
        for (name, value) in annotations {
            let Some(key) = name.strip_prefix(PREFIX) else { continue };
            let text = value.as_str().unwrap_or_default().trim();
            let invalid = |rule| Error::Annotation { name: name.clone(), value: text.into(), rule };
            if sidecar_keys::shorthands().contains(&key) {
                if text.is_empty() {
                    return Err(invalid("expected a string that is not empty"));
                }
                options.shorthands.push((key.to_owned(), text.to_owned()));
                continue;
            }
            let Some((_, rule)) = KNOWN.iter().find(|(known, _)| *known == key) else {
                return Err(unknown(name, key));
            };
            let wrong = || invalid(rule);
            let checked = |is_good: bool| if is_good { Ok(text.to_owned()) } else { Err(wrong()) };
            let each = |is_good: fn(&str) -> bool| {
                let items: Vec<String> =
                    text.split(',').map(|item| item.trim().to_owned()).collect();
                if items.iter().all(|item| is_good(item)) { Ok(items) } else { Err(wrong()) }
            };
            match key {
                "inject" => drop(checked(matches!(text, "enabled" | "disabled"))?),
                "serve" => {
                    options.serve =
                        each(is_serve_spec)?.iter().map(|item| to_serve_flag(item)).collect()
                }
                "exclude-outbound-ports" => options.exclude_ports = each(is_ports)?,
                "exclude-outbound-cidrs" => options.exclude_cidrs = each(is_network)?,
                "inbound" => options.inbound = Some(checked(matches!(text, "pass" | "refuse"))?),
                "exclude-inbound-ports" => options.open_ports = each(is_ports)?,
                "config" => options.config = Some(value.as_str().ok_or_else(wrong)?.to_owned()),
                "cpu" => options.cpu = Some(checked(is_quantity(text))?),
                "cpu-limit" => options.cpu_limit = Some(checked(is_quantity(text))?),
                "memory" => options.memory = Some(checked(is_quantity(text))?),
                _ => options.memory_limit = Some(checked(is_quantity(text))?),
            }
        }
        Ok(options)
    }

    /// The `inherited` settings, overridden by those of the pod. `serve` has its Services.
    pub(crate) fn apply_to(
        &self,
        inherited: LayeredConfig,
        serve: Vec<String>,
    ) -> Result<LayeredConfig, Error> {
        let origin = |key: &str| format!("annotation {PREFIX}{key}");
        let mut layer = match &self.config {
            Some(text) => ConfigLayer::parse(format!("annotation {CONFIG}"), text)?,
            None => ConfigLayer::default(),
        };
        for (key, value) in &self.shorthands {
            layer.set(origin(key), key, value);
        }
        match self.inbound.as_deref() {
            Some("refuse") => layer.set(origin("inbound"), "inbound.plaintext", "refuse"),
            Some(_) if inherited.refuses_plaintext() => {
                layer.set(origin("inbound"), "inbound.plaintext", "enforce");
            }
            _ => {}
        }
        layer.add_services(origin("serve"), self.serve.clone());
        layer.add_services("the pod's Services".to_owned(), serve);
        inherited.with(layer)
    }

    /// The resource requests and limits of the sidecar container.
    pub(crate) fn resources(&self, settings: &InjectionSettings) -> Value {
        let or =
            |own: &Option<String>, default: &String| own.clone().unwrap_or_else(|| default.clone());
        let requests = serde_json::json!({
            "cpu": or(&self.cpu, &settings.cpu), "memory": or(&self.memory, &settings.memory)
        });
        let limits = [
            ("cpu", self.cpu_limit.as_ref().or(settings.cpu_limit.as_ref())),
            ("memory", self.memory_limit.as_ref().or(settings.memory_limit.as_ref())),
        ];
        let limits = limits
            .into_iter()
            .filter_map(|(name, limit)| Some((name.to_owned(), limit?.clone().into())));
        let limits: Map<String, Value> = limits.collect();
        if limits.is_empty() {
            return serde_json::json!({ "requests": requests });
        }
        serde_json::json!({ "requests": requests, "limits": limits })
    }
}

fn unknown(name: &str, key: &str) -> Error {
    let keys = KNOWN.iter().map(|known| known.0).chain(sidecar_keys::shorthands());
    let similarity =
        keys.clone().map(|known| (strsim::normalized_damerau_levenshtein(known, key), known));
    let closest =
        similarity.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|(similarity, _)| *similarity > 0.6);
    let closest = closest.map(|(_, known)| format!("{PREFIX}{known}"));
    let known: Vec<String> = keys.map(|known| format!("{PREFIX}{known}")).collect();
    Error::Unknown { name: name.to_owned(), closest, known: known.join(", ") }
}

fn is_port(text: &str) -> bool {
    ports(text).is_some_and(|range| range.start() == range.end())
}

fn is_ports(text: &str) -> bool {
    ports(text).is_some()
}

/// Parses a port, or a range such as `8000-8010`.
pub(crate) fn ports(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty() && *range.start() != 0).then_some(range)
}

fn is_network(text: &str) -> bool {
    let (ip, length) = text.split_once('/').unwrap_or((text, "0"));
    let most = |ip: IpAddr| if ip.is_ipv4() { 32 } else { 128 };
    ip.parse().is_ok_and(|ip| length.parse::<u8>().is_ok_and(|length| length <= most(ip)))
}

fn is_quantity(text: &str) -> bool {
    let digits = text.trim_end_matches(|unit: char| unit.is_ascii_alphabetic());
    digits.parse::<f64>().is_ok_and(|amount| amount > 0.0) && text.len() - digits.len() <= 2
}

fn is_serve_spec(text: &str) -> bool {
    text.rsplit_once('=').is_some_and(|(service, target)| {
        is_port(target) && service.contains('.') && service.contains(':')
    })
}

/// Converts an annotation entry to `causeway sidecar --serve` syntax.
fn to_serve_flag(text: &str) -> String {
    text.rsplit_once('=').map_or_else(
        || text.to_owned(),
        |(service, target)| format!("{service}=127.0.0.1:{target}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(name: &str, value: &str) -> Result<PodAnnotations, Error> {
        PodAnnotations::read(json!({ name: value, "other.example/x": "y" }).as_object().unwrap())
    }

    #[test]
    fn each_annotation_is_read_or_refused_with_its_rule() {
        let good = |name: &str, value: &str| read(&format!("{PREFIX}{name}"), value).unwrap();
        assert_eq!(
            good("exclude-outbound-ports", "5432, 6379-6380").exclude_ports,
            ["5432", "6379-6380"]
        );
        assert_eq!(good("exclude-outbound-cidrs", "10.0.0.0/8,fd00::/8").exclude_cidrs.len(), 2);
        assert_eq!(
            good("serve", "orders.shop:80/http=8080").serve,
            ["orders.shop:80/http=127.0.0.1:8080"]
        );
        for (name, _) in KNOWN.iter().filter(|(name, _)| *name != "config") {
            let error = read(&format!("{PREFIX}{name}"), "").unwrap_err().to_string();
            assert!(error.contains(name) && error.contains("expected"), "{error}");
        }
        for (name, value) in [
            ("exclude-outbound-ports", "0"),
            ("exclude-outbound-ports", "20-10"),
            ("exclude-outbound-cidrs", "10.0.0.0/33"),
            ("cpu", "much"),
        ] {
            assert!(read(&format!("{PREFIX}{name}"), value).is_err(), "{name}: {value}");
        }
    }

    #[test]
    fn a_misspelled_annotation_is_refused_with_a_suggestion() {
        let error = read("causeway.mesh/exclude-outbound-port", "5432").unwrap_err().to_string();
        assert!(error.contains("did you mean causeway.mesh/exclude-outbound-ports?"), "{error}");
        let error = read("causeway.mesh/zzz", "1").unwrap_err().to_string();
        assert!(
            !error.contains("did you mean") && error.contains("causeway.mesh/serve"),
            "{error}"
        );
    }
}
