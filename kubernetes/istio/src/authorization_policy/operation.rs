//! What callers may do: `operation` of a rule.

use super::RuleContext;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::ServiceName;
use causeway_model::route::AbsolutePath;
use serde_json::{Map, Value, json};

/// What stands for every path: only requests of HTTP have one.
const EVERY_PATH: &str = "/*";

/// Why an operation is refused that names nothing.
const EMPTY_OPERATION: &str = "say what: methods, paths, hosts or ports";

/// Some operations; what is `None` may be anything.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct IstioOperation {
    ports: Option<Vec<u16>>,
    texts: Map<String, Value>,
}

impl IstioOperation {
    /// As an access policy has it; nothing for all.
    pub(super) fn to_json(&self) -> Option<Value> {
        let mut fields = self.texts.clone();
        fields.extend(self.ports.as_ref().map(|ports| ("ports".to_owned(), json!(ports))));
        (!fields.is_empty()).then_some(Value::Object(fields))
    }

    /// Restricts it to `ports`. Returns whether any is left.
    pub(super) fn restrict(&mut self, ports: &[u16]) -> bool {
        let known = self.ports.take().unwrap_or_else(|| ports.to_vec());
        let left: Vec<u16> = known.into_iter().filter(|port| ports.contains(port)).collect();
        let possible = !left.is_empty();
        self.ports = Some(left);
        possible
    }
}

/// The operation at `path`; nothing if there is no such one.
pub(super) fn operation(
    value: &Value,
    path: &str,
    scope: &RuleContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<IstioOperation> {
    let mut item = UnreadFields::new(value, path, findings);
    let fields = item.fields("operation", findings);
    item.refuse_rest("there is no such field", findings);
    let Some(mut fields) = fields else {
        findings.refuse(path, value, EMPTY_OPERATION);
        return None;
    };
    let (mut operation, mut possible) = (IstioOperation::default(), true);
    let ports_path = fields.path_of("ports");
    if let Some(ports) = fields.texts("ports", findings) {
        match service_ports(&ports, scope) {
            Ok(ports) => possible = operation.restrict(&ports),
            Err(advice) => findings.refuse(&ports_path, &json!(ports), advice),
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
                "hosts" if !scope.denies && !is_for_any_port(value, &values) => Err(HOST_PORT.to_owned()),
                _ => convert(value, scope),
            };
            let ConvertedPatterns { patterns, lost } = converted.unwrap_or_else(|advice| {
                findings.refuse(&path, &json!(value), advice);
                ConvertedPatterns::default()
            });
            all.extend(patterns);
            lost.into_iter().for_each(|lost| findings.leave_out(&path, &json!(value), lost));
        }
        // a host with a port becomes one without
        all.dedup();
        operation.texts.insert(name.to_owned(), json!(all));
    }
    // whatever the value is, there is one: it is a request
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

/// What a value becomes.
#[derive(Default)]
struct ConvertedPatterns {
    patterns: Vec<String>,
    /// What these patterns do not allow although the value does.
    lost: Option<String>,
}

impl ConvertedPatterns {
    fn one(pattern: &str) -> Self {
        Self { patterns: vec![pattern.to_owned()], lost: None }
    }
}

/// Why a host is not allowed.
const HOST_PORT: &str = "access policies compare hosts without the port that requests name, and would allow more: write HOST and HOST:* if any \
                         port is meant, or the access policy yourself";

/// Whether `hosts` have `host` with and without a port.
fn is_for_any_port(host: &str, hosts: &[&str]) -> bool {
    let name = host.strip_suffix(":*").unwrap_or(host);
    !name.contains('*')
        && hosts.contains(&name)
        && hosts.iter().any(|other| other.strip_suffix(":*") == Some(name))
}

fn host(host: &str, _: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    // a port behind the name is not compared here
    let name = host.strip_suffix(":*").unwrap_or(host);
    if name.trim_start_matches("*.").contains(['*', ':']) {
        return Err("write the name of a host without a port, or *.DOMAIN".to_owned());
    }
    Ok(ConvertedPatterns::one(name))
}

fn method(method: &str, _: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    if method.contains('*') {
        return Err("write the methods that are meant".to_owned());
    }
    Ok(ConvertedPatterns::one(method))
}

/// Istio compares letters, and access policies whole segments.
fn path_patterns(path: &str, scope: &RuleContext<'_>) -> Result<ConvertedPatterns, String> {
    let start = path.strip_suffix('*').unwrap_or(path);
    if start.contains(['*', '{', '}']) {
        return Err("access policies have whole paths, and /PATH/* for all below one: write those".to_owned());
    }
    // another one would be read as the path that it leads to
    start.parse::<AbsolutePath>().map_err(|error| error.to_string())?;
    if start.len() == path.len() || start.ends_with('/') {
        return Ok(ConvertedPatterns::one(path));
    }
    if scope.denies {
        return Err(format!(
            "it denies all paths that begin with these letters, and an access policy cannot: write {start} and {start}/* if there are no others"
        ));
    }
    let lost = format!(
        "only {start} and what is below it is allowed, not other paths that begin like that: add those that you need"
    );
    Ok(ConvertedPatterns { patterns: vec![start.to_owned(), format!("{start}/*")], lost: Some(lost) })
}

/// The ports of the services that lead to `ports` of their pods, which Istio names.
pub(super) fn service_ports(ports: &[&str], scope: &RuleContext<'_>) -> Result<Vec<u16>, String> {
    let mut found = Vec::new();
    for port in ports {
        let number: u16 = port.parse().map_err(|_| "write the number of a port".to_owned())?;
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
        "it is a port of pods, and which port of {service} leads there is not known: add the Service and its Deployment to the files"
    )
}

/// Whether `port` of pods has the same number in each Service of the namespace.
fn check_port_unmapped(port: u16, scope: &RuleContext<'_>) -> Result<(), String> {
    let inventory = &scope.context.inventory;
    let mut services = inventory.services_in(scope.namespace).peekable();
    if services.peek().is_none() {
        return Err("it is a port of pods, and which ports of Services lead there is not known: add the Services to the files".to_owned());
    }
    for service in services {
        let mapped = inventory.ports_to(service, port).ok_or_else(|| unknown_port_message(service))?;
        let own = inventory.ports(service).unwrap_or_default().contains(&port);
        if mapped != if own { vec![port] } else { Vec::new() } {
            return Err(format!(
                "it is a port of pods, which has another number in the Service {service}: write a policy for each Service"
            ));
        }
    }
    Ok(())
}
