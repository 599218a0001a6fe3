//! Converts the `operation` of a rule.

use super::RuleContext;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::ServiceName;
use causeway_model::route::AbsolutePath;
use serde_json::{Map, Value, json};

/// Matches every path, and therefore only HTTP requests.
const EVERY_PATH: &str = "/*";

/// Advice for an empty operation.
const EMPTY_OPERATION: &str = "specify methods, paths, hosts or ports";

/// A set of operations. An absent field matches anything.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct IstioOperation {
    ports: Option<Vec<u16>>,
    texts: Map<String, Value>,
}

impl IstioOperation {
    /// The access policy form; `None` if it matches everything.
    pub(super) fn to_json(&self) -> Option<Value> {
        let mut fields = self.texts.clone();
        fields.extend(self.ports.as_ref().map(|ports| ("ports".to_owned(), json!(ports))));
        (!fields.is_empty()).then_some(Value::Object(fields))
    }

    /// Restricts it to `ports`. Returns whether any port is left.
    pub(super) fn restrict(&mut self, ports: &[u16]) -> bool {
        let known = self.ports.take().unwrap_or_else(|| ports.to_vec());
        let left: Vec<u16> = known.into_iter().filter(|port| ports.contains(port)).collect();
        let possible = !left.is_empty();
        self.ports = Some(left);
        possible
    }
}

/// Converts the operation at `path`; `None` if it is invalid or can never match.
pub(super) fn operation(
    value: &Value,
    path: &str,
    scope: &RuleContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<IstioOperation> {
    let mut item = UnreadFields::new(value, path, findings);
    let fields = item.fields("operation", findings);
    item.refuse_rest("unknown field", findings);
    let Some(mut fields) = fields else {
        findings.refuse(path, value, EMPTY_OPERATION);
        return None;
    };
    let mut operation = IstioOperation::default();
    let mut possible = true;
    let ports_path = fields.path_of("ports");
    if let Some(ports) = fields.texts("ports", findings) {
        match service_ports(&ports, scope) {
            Ok(ports) => possible = operation.restrict(&ports),
            Err(advice) => findings.refuse(&ports_path, &ports, advice),
        }
    }
    let mut any = false;
    let kinds: [(&str, PatternConverter); 3] =
        [("hosts", host), ("methods", method), ("paths", path_patterns)];
    for (name, convert) in kinds {
        let path = fields.path_of(name);
        let Some(values) = fields.texts(name, findings) else { continue };
        if values.contains(&"*") {
            any = true;
            continue;
        }
        let mut all: Vec<String> = Vec::new();
        for value in &values {
            let converted = match name {
                "hosts" if !scope.denies && !is_for_any_port(value, &values) => {
                    Err(HOST_PORT.to_owned())
                }
                _ => convert(value, scope),
            };
            let ConvertedPatterns { patterns, lost } = converted.unwrap_or_else(|advice| {
                findings.refuse(&path, &value, advice);
                ConvertedPatterns::default()
            });
            all.extend(patterns);
            lost.into_iter().for_each(|lost| findings.leave_out(&path, &value, lost));
        }
        // `HOST` and `HOST:*` convert to the same pattern.
        all.dedup();
        operation.texts.insert(name.to_owned(), json!(all));
    }
    // `*` still requires a value, so it matches only HTTP requests.
    if any && operation.texts.is_empty() {
        operation.texts.insert("paths".to_owned(), json!([EVERY_PATH]));
    }
    fields.refuse_rest(super::NO_NEGATION, findings);
    if operation == IstioOperation::default() && !findings.is_refused() {
        findings.refuse(path, value, EMPTY_OPERATION);
    }
    possible.then_some(operation)
}

type PatternConverter = fn(&str, &RuleContext<'_>) -> Result<ConvertedPatterns, String>;

/// The patterns that a value converts to.
#[derive(Default)]
struct ConvertedPatterns {
    patterns: Vec<String>,
    /// Describes what the value allows but the patterns do not.
    lost: Option<String>,
}

impl ConvertedPatterns {
    fn one(pattern: &str) -> Self {
        Self { patterns: vec![pattern.to_owned()], lost: None }
    }
}

/// Advice for a host that would match more than it does in Istio.
const HOST_PORT: &str = "access policies ignore the port of a host, so this would allow more: \
    write HOST and HOST:* to match any port, or write the access policy by hand";

/// Whether `hosts` contains `host` both with and without a port wildcard.
fn is_for_any_port(host: &str, hosts: &[&str]) -> bool {
    let name = host.strip_suffix(":*").unwrap_or(host);
    !name.contains('*')
        && hosts.contains(&name)
        && hosts.iter().any(|other| other.strip_suffix(":*") == Some(name))
}

fn host(host: &str, _: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    // Access policies ignore the port.
    let name = host.strip_suffix(":*").unwrap_or(host);
    if name.trim_start_matches("*.").contains(['*', ':']) {
        return Err("write a host name without a port, or *.DOMAIN".to_owned());
    }
    Ok(ConvertedPatterns::one(name))
}

fn method(method: &str, _: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    if method.contains('*') {
        return Err("list the exact methods".to_owned());
    }
    Ok(ConvertedPatterns::one(method))
}

/// Istio matches string prefixes; access policies match whole segments.
fn path_patterns(path: &str, scope: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    let start = path.strip_suffix('*').unwrap_or(path);
    if start.contains(['*', '{', '}']) {
        return Err(
            "access policies support only exact paths and /PATH/* for a subtree: use those"
                .to_owned(),
        );
    }
    // A path that is not normalized would be read as the path that it resolves to.
    start.parse::<AbsolutePath>().map_err(|error| error.to_string())?;
    if start.len() == path.len() || start.ends_with('/') {
        return Ok(ConvertedPatterns::one(path));
    }
    if scope.denies {
        return Err(format!(
            "an access policy cannot deny by string prefix: write {start} and {start}/* if no \
             other paths have this prefix"
        ));
    }
    let lost = format!(
        "only {start} and paths below it are allowed, not other paths with this prefix: add those \
         that you need"
    );
    Ok(ConvertedPatterns {
        patterns: vec![start.to_owned(), format!("{start}/*")],
        lost: Some(lost),
    })
}

/// Maps pod `ports`, which Istio uses, to service ports.
pub(super) fn service_ports(ports: &[&str], scope: &RuleContext<'_>) -> Result<Vec<u16>, String> {
    let mut found = Vec::new();
    for port in ports {
        let number: u16 = port.parse().map_err(|_| "write a port number".to_owned())?;
        match scope.service {
            Some(service) => found.extend(
                scope
                    .context
                    .inventory
                    .ports_to(service, number)
                    .ok_or_else(|| unknown_port_message(service))?,
            ),
            None => {
                check_port_unmapped(number, scope)?;
                found.push(number);
            }
        }
    }
    Ok(found)
}

fn unknown_port_message(service: &ServiceName) -> String {
    format!(
        "this is a pod port, and the matching port of {service} is unknown: add the Service and \
         its Deployment to the files"
    )
}

/// Checks that every Service in the namespace exposes the pod `port` under the same number, or not
/// at all.
fn check_port_unmapped(port: u16, scope: &RuleContext<'_>) -> Result<(), String> {
    let inventory = &scope.context.inventory;
    let mut services = inventory.services_in(scope.target_namespace).peekable();
    if services.peek().is_none() {
        return Err("this is a pod port, and the matching Service ports are unknown: add the \
            Services to the files"
            .to_owned());
    }
    for service in services {
        let mapped =
            inventory.ports_to(service, port).ok_or_else(|| unknown_port_message(service))?;
        let own = inventory.ports(service).unwrap_or_default().contains(&port);
        if mapped != if own { vec![port] } else { Vec::new() } {
            return Err(format!(
                "this is a pod port, and the Service {service} maps it to a different number: \
                 write a policy for each Service"
            ));
        }
    }
    Ok(())
}
