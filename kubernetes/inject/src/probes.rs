//! Sends the kubelet's probes and HTTP hooks through the sidecar.
//!
//! On a captured port, the kubelet cannot be told from NodePort traffic, which also comes from the
//! node's address, and a TCP probe would only reach the sidecar. So the kubelet asks the sidecar to
//! perform the declared probe, and gets only its status.

use crate::pod_manifest::{ContainerManifest, PortReference};
use serde_json::{Value, json};

/// The places in a container that hold a handler.
pub const PROBE_HANDLERS: [&str; 5] = [
    "/startupProbe",
    "/readinessProbe",
    "/livenessProbe",
    "/lifecycle/postStart",
    "/lifecycle/preStop",
];

/// Points the handlers in the pod's `spec` whose port `is_captured` at the sidecar's
/// `telemetry_port`, numbered from `first`. Returns the sidecar's flags for them.
pub(crate) fn rewrite_probes(
    spec: &mut Value,
    telemetry_port: u16,
    first: usize,
    is_captured: impl Fn(u16) -> bool,
) -> Vec<String> {
    let mut flags = Vec::new();
    let lists = spec.as_object_mut().into_iter().flatten();
    let lists = lists.filter(|(key, _)| ["initContainers", "containers"].contains(&key.as_str()));
    for container in lists.filter_map(|(_, list)| list.as_array_mut()).flatten() {
        let typed = ContainerManifest::read(container);
        for place in PROBE_HANDLERS {
            let Some(handler) = container.pointer_mut(place) else { continue };
            let Some(probe) = declared_probe(handler, &typed, &is_captured) else { continue };
            redirect(handler, first + flags.len(), telemetry_port);
            // the kubelet expands $(NAME) in arguments, but not in probes
            flags.push(format!("--inbound.probes={}", probe.replace('$', "$$")));
        }
    }
    if !flags.is_empty() {
        flags.extend(["--probe-from=gateway", "--probe-from=$(HOST_IP)"].map(str::to_owned));
    }
    flags
}

/// The handler in the syntax of `--inbound.probes`, if it connects to a captured port of the pod.
fn declared_probe(
    handler: &Value,
    container: &ContainerManifest,
    is_captured: impl Fn(u16) -> bool,
) -> Option<String> {
    let kind = ["httpGet", "tcpSocket", "grpc"].into_iter().find(|key| handler[key].is_object())?;
    let text = |key: &str| handler[kind][key].as_str().unwrap_or_default();
    let port = PortReference::read(&handler[kind]["port"])?.resolve([container])?;
    let port = u16::try_from(port).ok().filter(|port| *port != 0)?;
    (text("host").is_empty() && is_captured(port)).then(|| match kind {
        "tcpSocket" => format!("tcp:{port}"),
        "grpc" => format!("grpc:{port}/{}", text("service")),
        _ if text("scheme") == "HTTPS" => format!("https:{port}/{}", escaped(text("path"))),
        _ => format!("http:{port}/{}", escaped(text("path"))),
    })
}

/// `path` without its leading slash, and with the bytes that a request cannot contain encoded.
fn escaped(path: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_graphic() && !b"\"<>`".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    path.strip_prefix('/').unwrap_or(path).bytes().map(escape).collect()
}

/// Makes `handler` request probe `number`. The sidecar passes its headers on.
fn redirect(handler: &mut Value, number: usize, port: u16) {
    let mut request = json!({ "path": format!("/probe/{number}"), "port": port, "scheme": "HTTP" });
    if let Some(headers) = handler.pointer("/httpGet/httpHeaders") {
        request["httpHeaders"] = headers.clone();
    }
    if let Some(handler) = handler.as_object_mut() {
        handler.retain(|key, _| key != "tcpSocket" && key != "grpc");
        handler.insert("httpGet".to_owned(), request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_and_hooks_go_through_the_sidecar() {
        let headers = json!([{ "name": "Host", "value": "web" }]);
        let mut spec = json!({ "containers": [{
            "ports": [{ "name": "web", "containerPort": 8443 }],
            "startupProbe": { "tcpSocket": { "port": 5432 }, "periodSeconds": 2 },
            "readinessProbe": { "httpGet": {
                "port": "web", "scheme": "HTTPS", "path": "a b?$(C)", "httpHeaders": headers,
            } },
            "livenessProbe": { "grpc": { "port": 9000, "service": "a.B" } },
            "lifecycle": { "preStop": { "httpGet": { "port": 80 } } },
        }] });
        let flags = rewrite_probes(&mut spec, 7446, 0, |_| true);
        let probes = ["tcp:5432", "https:8443/a%20b?$$(C)", "grpc:9000/a.B", "http:80/"];
        assert_eq!(flags[..4], probes.map(|probe| format!("--inbound.probes={probe}")));
        let container = &spec["containers"][0];
        let first = json!({ "path": "/probe/0", "port": 7446, "scheme": "HTTP" });
        assert_eq!(container["startupProbe"], json!({ "httpGet": first, "periodSeconds": 2 }));
        assert_eq!(container["readinessProbe"]["httpGet"]["httpHeaders"], headers);
        assert_eq!(container["lifecycle"]["preStop"]["httpGet"]["path"], "/probe/3");
    }

    #[test]
    fn handlers_that_reach_no_captured_port_stay() {
        let given = json!({ "initContainers": [7, {
            "startupProbe": { "exec": { "command": ["true"] } },
            "readinessProbe": { "httpGet": { "port": 80, "host": "192.0.2.1" } },
            "livenessProbe": { "tcpSocket": { "port": 9100 } },
            "lifecycle": { "preStop": { "httpGet": { "port": "unknown" } }, "postStart": 1 },
        }] });
        let mut spec = given.clone();
        assert!(rewrite_probes(&mut spec, 7446, 0, |port| port != 9100).is_empty());
        assert_eq!(spec, given);
    }
}
