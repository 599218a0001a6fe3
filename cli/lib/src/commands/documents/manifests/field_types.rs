//! Checks the fields that commands look up in Kubernetes objects, so that a missing or wrongly
//! typed one is not taken for an unset one. Other fields are left to the API server.

use FieldType::{Boolean, Integer, Mapping, Name, Port, PortOrName, Protocol, Text};
use causeway_inject::{PROBE_HANDLERS, pod_pointer};
use serde_json::Value;

/// Paths and their types. In a path, `[]` is each item of a list, `*` is each value of a mapping,
/// and `!` marks a field that is required if its parent is set.
type FieldRules = &'static [(&'static str, FieldType)];

const IDENTITY: FieldRules = &[("apiVersion!", Name), ("metadata!/name!", Name)];
const METADATA: FieldRules =
    &[("metadata/namespace", Text), ("metadata/labels/*", Text), ("metadata/annotations/*", Text)];
const SERVICE: FieldRules = &[
    ("spec/selector/*", Text),
    ("spec/clusterIP", Text),
    ("spec/ports/[]/port!", Port),
    ("spec/ports/[]/targetPort", PortOrName),
    ("spec/ports/[]/protocol", Protocol),
    ("spec/ports/[]/appProtocol", Text),
    ("spec/ports/[]/name", Text),
];
const POD: FieldRules = &[
    ("spec/hostNetwork", Boolean),
    ("spec/securityContext/runAsUser", Integer),
    ("spec/volumes/[]", Mapping),
    ("spec/imagePullSecrets/[]", Mapping),
];
const CONTAINER: FieldRules = &[
    ("name", Text),
    ("securityContext/runAsUser", Integer),
    ("ports/[]/containerPort!", Port),
    ("ports/[]/name", Text),
];
const HANDLER: FieldRules = &[
    ("httpGet/port!", PortOrName),
    ("httpGet/host", Text),
    ("httpGet/path", Text),
    ("httpGet/scheme", Text),
    ("tcpSocket/port!", PortOrName),
    ("tcpSocket/host", Text),
    ("grpc/port!", Port),
    ("grpc/service", Text),
];
/// What ties Istio objects to each other and to pods. The conversion reports on the other fields.
const ISTIO: FieldRules = &[
    ("spec/hosts/[]", Text),
    ("spec/selector/matchLabels/*", Text),
    ("spec/subsets/[]/name!", Name),
    ("spec/subsets/[]/labels/*", Text),
    ("spec/jwtRules/[]/issuer!", Name),
];

#[derive(Clone, Copy, Debug, derive_more::Display)]
enum FieldType {
    #[display("a string")]
    Text,
    #[display("a name")]
    Name,
    #[display("true or false")]
    Boolean,
    #[display("a whole number")]
    Integer,
    #[display("a port number from 1 to 65535")]
    Port,
    #[display("a port's number or name")]
    PortOrName,
    #[display("TCP, UDP or SCTP")]
    Protocol,
    #[display("a list")]
    List,
    #[display("a mapping")]
    Mapping,
}

impl FieldType {
    fn allows(self, value: &Value) -> bool {
        let text = value.as_str();
        let number = value.as_u64();
        match self {
            Text => text.is_some(),
            Name => text.is_some_and(|text| text.contains(|c: char| c.is_ascii_alphanumeric())),
            Boolean => value.is_boolean(),
            Integer => number.is_some(),
            Port => matches!(number, Some(1..=65535)),
            // 0 and "" stand for the default.
            PortOrName => {
                matches!(number, Some(0..=65535))
                    || text.is_some_and(|text| {
                        text.parse::<i64>().is_err()
                            && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
                    })
            }
            Protocol => matches!(text, Some("" | "TCP" | "UDP" | "SCTP")),
            Self::List => value.is_array(),
            Mapping => value.is_object(),
        }
    }

    /// Whether a `value` of another type is a text that no mistake in quoting or case explains.
    fn is_placeholder(self, value: &Value) -> bool {
        let is_word = |text: &str| {
            super::scalar::plain(text).is_none_or(|unquoted| unquoted.is_string())
                && !Protocol.allows(&text.to_uppercase().into())
        };
        matches!(self, Boolean | Integer | Port | PortOrName | Protocol)
            && value.as_str().is_some_and(is_word)
    }

    /// Says what is wrong with `value`, and how to correct it.
    fn explain(self, value: &Value) -> String {
        let unquoted = value.as_str().and_then(super::scalar::plain);
        match value {
            Value::Null => format!("is missing: set it to {self}"),
            Value::Array(_) => format!("is a list: expected {self}"),
            Value::Object(_) => format!("is a mapping: expected {self}"),
            Value::Bool(_) | Value::Number(_) if matches!(self, Text | Name) => {
                format!("is read as {value}: expected {self}, so put it in quotes")
            }
            _ if unquoted.is_some_and(|unquoted| self.allows(&unquoted)) => {
                format!("is {value}: expected {self}, so remove the quotes")
            }
            _ => format!("is {value}: expected {self}"),
        }
    }
}

/// A field that is missing or has the wrong type.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MistypedField {
    /// Such as `spec.ports[0].port`.
    pub(crate) path: String,
    pub(crate) message: String,
    /// Whether a later step may fill it in, as with `${PORT}`.
    pub(crate) is_placeholder: bool,
}

/// Finds the mistakes in `object`.
pub(crate) fn check_field_types(object: &Value) -> Vec<MistypedField> {
    let mut found = Vec::new();
    let mut check = |parent: &str, rules: FieldRules| {
        for (path, expected) in rules {
            let steps: Vec<&str> = parent.split('/').skip(1).chain(path.split('/')).collect();
            visit(object, "", &steps, *expected, &mut found);
        }
    };
    // A directory may also hold files such as a chart's values.
    if object.get("apiVersion").is_some()
        && (object.get("metadata").is_some() || object.get("spec").is_some())
    {
        check("", &[("kind!", Name), ("apiVersion", Text)]);
    }
    let [version, kind] = ["apiVersion", "kind"].map(|key| object[key].as_str().unwrap_or(""));
    let rules: &[FieldRules] = match (version, kind) {
        ("" | "v1", "Service") => &[IDENTITY, METADATA, SERVICE],
        ("" | "v1", "Namespace") => &[&[("metadata!/name!", Name)], METADATA],
        (_, "List") => &[&[("items", FieldType::List)]],
        ("", "VirtualService" | "DestinationRule" | "ServiceEntry")
        | ("", "AuthorizationPolicy" | "RequestAuthentication") => &[IDENTITY],
        _ if version.starts_with("networking.istio.io/")
            || version.starts_with("security.istio.io/") =>
        {
            &[IDENTITY, METADATA, ISTIO]
        }
        _ => &[],
    };
    rules.iter().for_each(|rules| check("", rules));
    if let Some(pod) = pod_pointer(kind).filter(|pod| object.pointer(pod).is_some()) {
        check("", &[("metadata/name", Text), ("metadata/namespace", Text)]);
        check(pod, METADATA);
        check(pod, POD);
        for list in ["initContainers", "containers"] {
            let container = format!("{pod}/spec/{list}/[]");
            check(&container, CONTAINER);
            for handler in PROBE_HANDLERS {
                check(&format!("{container}{handler}"), HANDLER);
            }
        }
    }
    if object["metadata"]["generateName"].is_string() {
        found.iter_mut().for_each(|field| field.is_placeholder |= field.path == "metadata.name");
    }
    found
}

/// Follows `steps` from `value`, which is at `path`, to values that must have the type `last`.
fn visit(
    value: &Value,
    path: &str,
    steps: &[&str],
    last: FieldType,
    found: &mut Vec<MistypedField>,
) {
    let expected = match steps.first() {
        None => last,
        Some(&"[]") => FieldType::List,
        Some(_) => Mapping,
    };
    if !expected.allows(value) {
        let path = path.trim_start_matches('.').to_owned();
        if !found.iter().any(|known| known.path == path) {
            let message = expected.explain(value);
            let is_placeholder = expected.is_placeholder(value);
            found.push(MistypedField { path, message, is_placeholder });
        }
        return;
    }
    let Some((&step, rest)) = steps.split_first() else { return };
    let mut descend = |child, path: String| visit(child, &path, rest, last, found);
    if let Some(required) = step.strip_suffix('!') {
        descend(&value[required], format!("{path}.{required}"));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        descend(item, format!("{path}[{index}]"));
    }
    for (key, child) in value.as_object().into_iter().flatten() {
        if (step == "*" || step == key) && !child.is_null() {
            descend(child, format!("{path}.{key}"));
        }
    }
}
