//! Converts a server of a Gateway to listeners.

use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::route::HostPattern;
use serde_json::{Value, json};

/// What a listener does with connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenerUse {
    Http,
    /// To HTTPS.
    Redirect,
    Passthrough,
}

pub(crate) struct IstioListener<'a> {
    pub(crate) name: String,
    /// The port that clients use.
    pub(super) port: u16,
    /// The number in the server, which is what `match.port` refers to.
    pub(crate) server_port: u16,
    pub(crate) host: &'a str,
    /// Where its routes may be, or `*`.
    pub(crate) namespace: &'a str,
    pub(crate) usage: ListenerUse,
    pub(super) secrets: Vec<&'a str>,
}

impl IstioListener<'_> {
    pub(super) fn to_json(&self, secret_namespace: &str) -> Value {
        let mut listener = json!({ "name": self.name, "port": self.port, "protocol": "HTTP" });
        if self.host != "*" {
            listener["hostname"] = self.host.to_ascii_lowercase().into();
        }
        if self.usage == ListenerUse::Passthrough {
            listener["protocol"] = "TLS".into();
            listener["tls"] = json!({ "mode": "Passthrough" });
        } else if !self.secrets.is_empty() {
            let secret = |name| json!({ "name": name, "namespace": secret_namespace });
            listener["protocol"] = "HTTPS".into();
            listener["tls"]["certificateRefs"] = self.secrets.iter().map(secret).collect();
        }
        listener["allowedRoutes"]["namespaces"] = match self.namespace {
            _ if self.usage == ListenerUse::Redirect => json!({ "from": "Same" }),
            "*" => json!({ "from": "All" }),
            name => json!({
                "from": "Selector",
                "selector": { "matchLabels": { "kubernetes.io/metadata.name": name } },
            }),
        };
        listener
    }
}

/// The listeners for a `server` of a Gateway in the namespace `own`, without their names.
pub(super) fn read<'a>(
    mut server: UnreadFields<'a>,
    own: &'a str,
    findings: &mut ObjectFindings<'_>,
) -> Vec<IstioListener<'a>> {
    let path = server.path_of("port");
    let given = server.take("port").unwrap_or(&Value::Null);
    let mut port = UnreadFields::new(given, &path, findings);
    let protocol = port.text("protocol", findings).unwrap_or_default().to_ascii_uppercase();
    let Some(port) = port.port("number", findings) else {
        findings.refuse(&path, given, "specify its number");
        return Vec::new();
    };
    let Some((usage, secrets)) = usage(&protocol, &mut server, findings) else {
        let advice = "an ingress serves HTTP, HTTPS and TLS passthrough: expose this port with a \
            Service of type LoadBalancer";
        findings.leave_out(&format!("{path}.protocol"), &protocol, advice);
        return Vec::new();
    };
    let path = server.path_of("hosts");
    let hosts = server.texts("hosts", findings);
    server.take("name");
    server.refuse_rest("an ingress has no such setting: remove it", findings);
    let listener = |host: &'a str| {
        let (namespace, host) = host.split_once('/').unwrap_or(("*", host));
        if host != "*"
            && let Err(error) = host.parse::<HostPattern>()
        {
            findings.refuse(&path, &host, error.to_string());
        }
        let namespace = if namespace == "." { own } else { namespace };
        IstioListener {
            name: String::new(),
            port,
            server_port: port,
            host,
            namespace,
            usage,
            secrets: secrets.clone(),
        }
    };
    hosts.into_iter().flatten().map(listener).collect()
}

/// What a server does, and with which Secrets. `None` if `protocol` is not supported.
fn usage<'a>(
    protocol: &str,
    server: &mut UnreadFields<'a>,
    findings: &mut ObjectFindings<'_>,
) -> Option<(ListenerUse, Vec<&'a str>)> {
    let path = server.path_of("tls");
    let given = server.take("tls").unwrap_or(&Value::Null);
    let mut tls = UnreadFields::new(given, &path, findings);
    let mode = tls.text("mode", findings);
    let redirects = tls.flag("httpsRedirect", findings);
    let mut secrets = tls.texts("credentialNames", findings).unwrap_or_default();
    secrets.extend(tls.text("credentialName", findings));
    let is_plain = matches!(protocol, "HTTP" | "HTTP2" | "GRPC" | "GRPC-WEB");
    let usage = match (protocol, mode.unwrap_or("PASSTHROUGH")) {
        (_, "PASSTHROUGH") if is_plain && redirects => (ListenerUse::Redirect, Vec::new()),
        (_, "PASSTHROUGH") if is_plain => (ListenerUse::Http, Vec::new()),
        ("HTTPS" | "TLS", "PASSTHROUGH") => (ListenerUse::Passthrough, Vec::new()),
        ("HTTPS", "SIMPLE") if !secrets.is_empty() => (ListenerUse::Http, secrets),
        ("HTTPS", _) => {
            let advice = "an ingress does not check client certificates, and reads its own from a \
                Secret: use the mode SIMPLE with credentialName";
            findings.refuse(&path, given, advice);
            return Some((ListenerUse::Http, secrets));
        }
        _ => return None,
    };
    for (name, path, value) in tls.rest() {
        match (name, value.as_str().unwrap_or_default()) {
            ("minProtocolVersion", "TLSV1_2") | ("maxProtocolVersion", "TLSV1_3") => {}
            _ => findings.leave_out(
                &path,
                value,
                "an ingress uses TLS 1.2 and 1.3, with AEAD ciphers",
            ),
        }
    }
    Some(usage)
}
