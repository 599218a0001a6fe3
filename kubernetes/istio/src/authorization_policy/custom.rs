//! Converts policies with the action CUSTOM to access policies with an authorization server.

use super::operation::operation;
use super::target::IstioPolicyTarget;
use super::{IstioPolicy, RuleContext};
use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::duration::span;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::mesh_config::ADD_MESH_CONFIG;
use causeway_model::AccessPolicy;
use serde_json::{Value, json};

pub(super) fn convert(
    policy: &IstioPolicy<'_>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<ConvertedDocument> {
    let object = policy.object;
    let settings = context.settings;
    let Some(server) = server(&object.spec()["provider"]["name"], context, findings) else {
        return Vec::new();
    };
    let subjects = match &policy.target {
        IstioPolicyTarget::Mesh => vec![(None, "*")],
        IstioPolicyTarget::Namespace(namespace) => vec![(None, &**namespace)],
        IstioPolicyTarget::Services(all) => {
            all.iter().map(|service| (Some(service), service.namespace().as_str())).collect()
        }
        IstioPolicyTarget::Unclear(_) => Vec::new(),
    };
    let mut documents = Vec::new();
    for (service, target_namespace) in subjects {
        // As with a denial, matching less would allow more.
        let scope = RuleContext {
            denies: true,
            service,
            namespace: object.namespace,
            target_namespace,
            issuers: &[],
            context,
            settings: settings.clone(),
        };
        let Some(mut check) = requests(&policy.rules, &scope, findings) else { continue };
        check["server"] = server.clone();
        let name = service.map_or_else(|| format!("*.{target_namespace}"), ToString::to_string);
        let mut spec = policy.wrap(&name, &[], json!([]));
        spec["externalAuth"] = check;
        findings.validate::<AccessPolicy>("access policy", &spec);
        let namespace =
            if target_namespace == "*" { &settings.install_namespace } else { target_namespace };
        documents.push(ConvertedDocument::new("AccessPolicy", object.name, namespace, spec));
    }
    if findings.is_refused() { Vec::new() } else { documents }
}

/// The fields `to` and `except`; `None` if no request needs a check.
fn requests(
    rules: &[(String, Value)],
    scope: &RuleContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<Value> {
    let mut operations = Vec::new();
    let mut has_all = false;
    for (path, rule) in rules {
        let mut rule = UnreadFields::new(rule, path, findings);
        let own = rule.items("to", findings);
        has_all |= own.is_empty();
        operations.extend(own.into_iter().map(|(path, value)| (path, value.clone())));
        rule.refuse_rest("only operations select the requests: let the server decide", findings);
    }
    let mut check = json!({});
    // With several operations, the exception of one would also apply to the others.
    if let [(path, only)] = &mut operations[..]
        && let Some(Value::Object(fields)) = only.get_mut("operation")
        && !has_all
    {
        let allowing = RuleContext { denies: false, settings: scope.settings.clone(), ..*scope };
        let negations = [("notPaths", "paths"), ("notMethods", "methods"), ("notPorts", "ports")];
        let except = negations.into_iter().filter_map(|(negated, field)| {
            let value = json!({ "operation": { field: fields.remove(negated)? } });
            operation(&value, path, &allowing, findings)?.to_json()
        });
        let except: Vec<Value> = except.collect();
        if !except.is_empty() {
            check["except"] = except.into();
        }
        has_all = fields.is_empty();
    }
    if !has_all {
        let to = operations
            .iter()
            .filter_map(|(path, value)| operation(value, path, scope, findings)?.to_json());
        check["to"] = to.collect();
    }
    (check["to"] != json!([])).then_some(check)
}

/// Converts the provider `name` of the mesh configuration.
fn server(
    name: &Value,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<Value> {
    let mut providers = context.mesh["extensionProviders"].as_array().into_iter().flatten();
    let provider = providers.find(|provider| provider["name"] == *name).unwrap_or(&Value::Null);
    let kinds = [("HTTP", "envoyExtAuthzHttp"), ("GRPC", "envoyExtAuthzGrpc")];
    let Some((protocol, given)) =
        kinds.iter().find_map(|(protocol, key)| Some((*protocol, provider.get(key)?)))
    else {
        findings.refuse("spec.provider.name", name, format!("it is unknown: {ADD_MESH_CONFIG}"));
        return None;
    };
    let mut given = UnreadFields::new(given, "spec.provider", findings);
    let host = given.text("service", findings).and_then(|service| service.rsplit('/').next());
    let root = &context.settings.root_namespace;
    let Some(service) = host.and_then(|host| context.inventory.resolve_host(host, root)) else {
        findings.refuse("spec.provider.service", &host, "the server must be a mesh service");
        return None;
    };
    let backend = json!({ "name": service, "port": given.port("port", findings) });
    let timeout =
        span(&mut given, "timeout", findings).map_or(json!("10m"), |timeout| json!(timeout));
    let mut server = json!({ "protocol": protocol, "backendRef": backend, "timeout": timeout });
    if protocol == "HTTP" {
        server["http"] = http_settings(&mut given, findings);
    }
    for (name, path, value) in given.rest() {
        match name {
            "failOpen" if *value == false => {}
            "failOpen" | "statusOnError" => {
                findings.leave_out(&path, value, "if the server fails, requests get 503")
            }
            "headersToDownstreamOnDeny" => {
                findings.note(&path, value, "a denial keeps all its headers")
            }
            "headersToDownstreamOnAllow" => {
                findings.leave_out(&path, value, "only the application gets headers")
            }
            _ => findings.refuse(&path, value, "the server would have to decide without this"),
        }
    }
    Some(server)
}

fn http_settings(given: &mut UnreadFields<'_>, findings: &mut ObjectFindings<'_>) -> Value {
    let mut settings = json!({});
    for (theirs, own) in [
        ("pathPrefix", "path"),
        ("includeHeadersInCheck", "allowedHeaders"),
        ("includeRequestHeadersInCheck", "allowedHeaders"),
        ("headersToUpstreamOnAllow", "allowedResponseHeaders"),
    ] {
        let Some(value) = given.take(theirs) else { continue };
        if value.to_string().contains('*') {
            findings.refuse(&given.path_of(theirs), value, "list the exact names");
        }
        settings[own] = value.clone();
    }
    settings
}
