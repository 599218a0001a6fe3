use super::*;
use crate::labels::SERVICE_NAME;
use serde_json::{Value, json};

fn service(name: &str, version: u32, ports: &Value) -> Service {
    let spec = json!({ "clusterIP": "10.0.0.1", "ports": ports });
    let metadata =
        json!({ "name": name, "namespace": "shop", "resourceVersion": version.to_string() });
    serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
}

/// An EndpointSlice of the Service `of` with the given pods and their conditions.
fn slice(name: &str, of: &str, port: (&str, u16), pods: &[(&str, Value)]) -> EndpointSlice {
    let endpoint = |(uid, conditions): &(&str, Value)| {
        json!({
            "addresses": ["10.1.0.1"], "conditions": conditions,
            "targetRef": { "kind": "Pod", "uid": uid }
        })
    };
    serde_json::from_value(json!({
        "metadata": { "name": name, "namespace": "shop", "labels": { SERVICE_NAME: of } },
        "addressType": "IPv4",
        "ports": [{ "name": port.0, "port": port.1 }],
        "endpoints": pods.iter().map(endpoint).collect::<Vec<_>>(),
    }))
    .unwrap()
}

fn sidecar(pods: &mut PodServices, uid: &str) {
    pods.set_sidecar(&ObjectMeta { uid: Some(uid.to_owned()), ..ObjectMeta::default() });
}

/// Formats the assignments in order, as `POD SERVICE PORT=TARGET HEALTH`.
fn lines(assignments: Option<AssignmentsRequest>) -> Vec<String> {
    let line = |(pod, services): (String, Vec<ServiceAssignment>)| {
        let service = |service: &ServiceAssignment| {
            let target = |port: &PortAssignment| {
                port.host.map_or(port.target.to_string(), |host| format!("{host}:{}", port.target))
            };
            let ports: Vec<_> = service
                .ports
                .iter()
                .map(|port| format!("{}={}", port.port, target(port)))
                .collect();
            format!("{} {} {}", service.service, ports.join(","), service.health)
        };
        let services: Vec<String> = services.iter().map(service).collect();
        format!("{pod} {}", services.join(" ")).trim_end().to_owned()
    };
    assignments.into_iter().flat_map(|assignments| assignments.instances).map(line).collect()
}

const WEB: (&str, u16) = ("http", 8080);

fn ready(is_ready: bool) -> Value {
    json!({ "ready": is_ready })
}

#[test]
fn pods_serve_the_services_that_select_them() {
    let mut pods = PodServices::default();
    let ports = json!([
        { "name": "http", "port": 80, "targetPort": "web" },
        { "name": "dns", "port": 53, "protocol": "UDP" }
    ]);
    pods.set_service(&service("web", 7, &ports));
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true)), ("b", ready(false))]));
    assert_eq!(lines(pods.take_changes()), Vec::<String>::new(), "neither has a sidecar");
    sidecar(&mut pods, "a");
    sidecar(&mut pods, "b");
    let a = "a web.shop 80/http=8080 healthy";
    let b = "b web.shop 80/http=8080 unhealthy";
    assert_eq!(lines(pods.take_changes()), [a, b]);
    assert_eq!((pods.revision(), pods.take_changes()), (7, None));
    // A second slice lists the same pod, as in a dual-stack Service.
    pods.set_slice(&slice("web-2", "web", WEB, &[("a", ready(true))]));
    assert_eq!(pods.take_changes(), None);
    pods.set_slice(&slice(
        "web-1",
        "web",
        WEB,
        &[("a", json!({ "terminating": true })), ("b", ready(true))],
    ));
    let a = "a web.shop 80/http=8080 draining";
    let b = "b web.shop 80/http=8080 healthy";
    assert_eq!(lines(pods.take_changes()), [a, b]);
    assert_eq!(lines(Some(pods.all_assignments())), [a, b]);
    pods.remove_service(&ObjectKey { namespace: "shop".into(), name: "web".into() });
    assert_eq!(lines(pods.take_changes()), ["a", "b"]);
}

#[test]
fn a_service_joins_the_mesh_when_all_ready_pods_have_sidecars() {
    let mut pods = PodServices::default();
    pods.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    let of = |pods: &[&str]| {
        let all: Vec<_> = pods.iter().map(|pod| (*pod, ready(true))).collect();
        slice("web-1", "web", WEB, &all)
    };
    let served = |pod: &str| format!("{pod} web.shop 80/http=8080 healthy");
    sidecar(&mut pods, "new-1");
    pods.set_slice(&of(&["old", "new-1"]));
    assert_eq!(pods.take_changes(), None, "one of two would get all requests");
    sidecar(&mut pods, "new-2");
    pods.set_slice(&of(&["new-1", "new-2"]));
    assert_eq!(lines(pods.take_changes()), [served("new-1"), served("new-2")]);
    pods.set_slice(&of(&["new-1", "plain"]));
    assert_eq!(
        lines(pods.take_changes()),
        ["new-2"],
        "it stays in the mesh while a pod has a sidecar"
    );
    pods.set_slice(&of(&["plain"]));
    pods.set_slice(&of(&["plain", "new-2"]));
    assert_eq!(lines(pods.take_changes()), ["new-1"], "it had left the mesh");

    // A new controller keeps an already meshed Service in the mesh.
    let mut other = PodServices::default();
    other.mark_meshed(["web.shop"].into_iter());
    other.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    sidecar(&mut other, "new-1");
    other.set_slice(&of(&["new-1", "plain"]));
    assert_eq!(lines(other.take_changes()), [served("new-1")]);
}

#[test]
fn a_service_stays_in_the_mesh_whichever_watch_reports_a_replaced_pod_first() {
    let mut pods = PodServices::default();
    let is_meshed = |pods: &mut PodServices| pods.take_rerouted()[0].1.as_ref().unwrap().meshed;
    pods.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    sidecar(&mut pods, "old");
    pods.set_slice(&slice("web-1", "web", WEB, &[("old", ready(true))]));
    pods.remove_sidecar("old");
    assert!(is_meshed(&mut pods), "the slice still lists the deleted pod");
    pods.set_slice(&slice("web-1", "web", WEB, &[("new", ready(false))]));
    assert!(is_meshed(&mut pods), "the new pod is not known yet");
    pods.set_slice(&slice("web-1", "web", WEB, &[("new", ready(true))]));
    assert!(!is_meshed(&mut pods), "it has no sidecar");
}

/// `service` with `changes` in its spec.
fn changed(service: &Service, changes: &Value) -> Service {
    let mut service = serde_json::to_value(service).unwrap();
    service["spec"].as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    serde_json::from_value(service).unwrap()
}

#[test]
fn services_without_pods_are_ignored() {
    let mut pods = PodServices::default();
    sidecar(&mut pods, "a");
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true))]));
    let external = service("web", 1, &json!([{ "name": "http", "port": 80 }]));
    pods.set_service(&changed(&external, &json!({ "type": "ExternalName" })));
    assert_eq!(pods.take_changes(), None);
    let mut without_service = slice("web-1", "web", WEB, &[("a", ready(true))]);
    without_service.metadata.labels = None;
    pods.set_slice(&without_service);
    assert!(pods.slice_keys().is_empty());
}

#[test]
fn a_headless_service_has_the_ports_of_its_pods() {
    let mut pods = PodServices::default();
    sidecar(&mut pods, "a");
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true))]));
    let headless = service("web", 1, &json!([{ "name": "http", "port": 80, "targetPort": 8080 }]));
    pods.set_service(&changed(&headless, &json!({ "clusterIP": "None" })));
    assert_eq!(lines(pods.take_changes()), ["a web.shop 8080/http=8080 healthy"]);
    // A headless Service has no cluster IP for proxies to forward to.
    pods.set_exported(
        ObjectKey { namespace: "shop".into(), name: "web".into() },
        "Export",
        ExportMetadata::default(),
    );
    let proxy = json!({ "uid": "proxy", "labels": { causeway_inject::SIDECAR: PROXY } });
    pods.set_sidecar(&serde_json::from_value(proxy).unwrap());
    pods.remove_sidecar("a");
    assert_eq!(lines(pods.take_changes()), ["a"]);
}

#[test]
fn a_proxy_serves_exported_services_without_sidecars() {
    let mut pods = PodServices::default();
    let proxy = json!({ "uid": "proxy", "labels": { causeway_inject::SIDECAR: PROXY } });
    pods.set_sidecar(&serde_json::from_value(proxy).unwrap());
    pods.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true))]));
    assert_eq!(pods.take_changes(), None);
    let web = ObjectKey { namespace: "shop".into(), name: "web".into() };
    pods.set_exported(web.clone(), "Export", ExportMetadata::default());
    pods.set_exported(web.clone(), "ServiceExport", ExportMetadata::default());
    pods.remove_exported(&web, "Export");
    assert_eq!(lines(pods.take_changes()), ["proxy web.shop 80/http=10.0.0.1:80 healthy"]);
    pods.mark_meshed(["web.shop"].into_iter());
    assert_eq!(lines(Some(pods.all_assignments())), ["proxy web.shop 80/http=10.0.0.1:80 healthy"]);
    sidecar(&mut pods, "a");
    let handed_over =
        ["a web.shop 80/http=8080 healthy", "proxy web.shop 80/http=10.0.0.1:80 draining"];
    assert_eq!(lines(pods.take_changes()), handed_over);
    assert!(pods.is_handing_over());
    pods.end_handover();
    assert_eq!(lines(pods.take_changes()), ["proxy"]);
    pods.remove_sidecar("a");
    pods.set_slice(&slice("web-1", "web", WEB, &[("plain", ready(true))]));
    assert_eq!(lines(pods.take_changes()), ["a", "proxy web.shop 80/http=10.0.0.1:80 healthy"]);
    pods.remove_exported(&web, "ServiceExport");
    assert_eq!(lines(pods.take_changes()), ["proxy"]);
}

#[test]
fn services_are_declared_with_their_ports_and_availability() {
    let mut pods = PodServices::default();
    let declared = |pods: &mut PodServices| -> Option<Vec<String>> {
        let line = |(key, service): (ObjectKey, declared::DeclaredService)| {
            format!(
                "{} {} {}",
                key.name,
                service.ports.join(","),
                service.unavailable_reason.map_or("callable", |reason| reason.message())
            )
        };
        pods.declared().map(|services| services.into_iter().map(line).collect())
    };
    pods.set_service(&service(
        "web",
        1,
        &json!([{ "name": "http", "port": 80, "targetPort": "web" }]),
    ));
    assert_eq!(
        declared(&mut pods),
        Some(vec!["web 80/http no pod of this Service is ready yet".to_owned()])
    );
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true))]));
    assert_eq!(declared(&mut pods), Some(vec!["web 80/http its pods have no sidecars".to_owned()]));
    sidecar(&mut pods, "a");
    assert_eq!(declared(&mut pods), Some(vec!["web 80/http callable".to_owned()]));
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true)), ("b", ready(false))]));
    assert_eq!(declared(&mut pods), None, "nothing of it is new");
    let more = json!([{ "name": "http", "port": 80 }, { "name": "grpc", "port": 90 }]);
    pods.set_service(&service("web", 2, &more));
    assert_eq!(declared(&mut pods), Some(vec!["web 80/http,90/grpc callable".to_owned()]));

    // Clients of a headless Service connect to the pod ports.
    let headless = service("db", 1, &json!([{ "name": "http", "port": 80, "targetPort": "web" }]));
    pods.set_service(&changed(&headless, &json!({ "clusterIP": "None" })));
    pods.set_slice(&slice("db-1", "db", WEB, &[("a", ready(true))]));
    assert_eq!(declared(&mut pods).unwrap()[0], "db 8080/http callable");
    assert!(lines(pods.take_changes())[0].contains("db.shop 8080/http=8080"));
    pods.remove_service(&ObjectKey { namespace: "shop".into(), name: "web".into() });
    assert_eq!(declared(&mut pods).unwrap().len(), 1);
}

#[test]
fn manual_endpoints_are_exported_by_proxies() {
    let mut pods = PodServices::default();
    pods.set_service(&service("legacy", 1, &json!([{ "name": "http", "port": 80 }])));
    let mut written = slice("legacy-1", "legacy", WEB, &[("x", ready(true))]);
    written.endpoints[0].target_ref = None;
    pods.set_slice(&written);
    pods.set_exported(
        ObjectKey { namespace: "shop".into(), name: "legacy".into() },
        "Export",
        ExportMetadata::default(),
    );
    let obstacle = |pods: &mut PodServices| {
        pods.declared()
            .unwrap()
            .into_values()
            .next()
            .unwrap()
            .unavailable_reason
            .map(|reason| reason.message())
    };
    assert!(obstacle(&mut pods).unwrap().contains("there is no proxy"));
    let proxy = json!({ "uid": "proxy", "labels": { causeway_inject::SIDECAR: PROXY } });
    pods.set_sidecar(&serde_json::from_value(proxy).unwrap());
    assert_eq!(lines(pods.take_changes()), ["proxy legacy.shop 80/http=10.0.0.1:80 healthy"]);
    assert_eq!(obstacle(&mut pods), None);
    pods.remove_exported(&ObjectKey { namespace: "shop".into(), name: "legacy".into() }, "Export");
    assert_eq!(obstacle(&mut pods), Some("its pods have no sidecars"));
}

#[test]
fn a_terminating_pod_serves_until_another_is_ready() {
    let mut pods = PodServices::default();
    pods.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    sidecar(&mut pods, "a");
    sidecar(&mut pods, "b");
    let serving = ("a", json!({ "ready": false, "serving": true, "terminating": true }));
    for (other, expected) in [
        (("b", ready(false)), "a web.shop 80/http=8080 healthy"),
        (("b", ready(true)), "a web.shop 80/http=8080 draining"),
        (("plain", ready(true)), "a"),
    ] {
        pods.set_slice(&slice("web-1", "web", WEB, &[serving.clone(), other]));
        assert_eq!(lines(pods.take_changes())[0], expected);
        assert!(pods.take_rerouted()[0].1.as_ref().unwrap().has_endpoints);
    }
    pods.set_slice(&slice("web-1", "web", WEB, &[("b", ready(false))]));
    assert!(!pods.take_rerouted()[0].1.as_ref().unwrap().has_endpoints);
}

#[test]
fn a_pod_on_a_silent_node_serves_until_another_is_ready() {
    let mut pods = PodServices::default();
    let mut web = service("web", 1, &json!([{ "name": "http", "port": 80 }]));
    web.spec.as_mut().unwrap().selector = Some([("app".into(), "web".into())].into());
    pods.set_service(&web);
    sidecar(&mut pods, "a");
    sidecar(&mut pods, "b");
    for (by_kubelet, other, health) in [
        (true, false, "healthy"),
        (false, false, "unhealthy"),
        (true, false, "healthy"),
        (true, true, "unhealthy"),
    ] {
        pods.set_ready_by_kubelet(&"a".into(), by_kubelet);
        pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(false)), ("b", ready(other))]));
        assert_eq!(lines(pods.take_changes())[0], format!("a web.shop 80/http=8080 {health}"));
        assert_eq!(pods.take_rerouted()[0].1.as_ref().unwrap().has_endpoints, by_kubelet);
    }
}

fn running(pods: &mut PodServices, uid: &str, namespace: &str) {
    let instance = json!({
        "namespace": namespace, "account": "web", "node": "n", "addresses": ["10.1.0.1"],
        "labels": { "app": "web" }, "accepts_any_port": true,
    });
    sidecar(pods, uid);
    pods.set_instance(&uid.into(), Some(&serde_json::from_value(instance).unwrap()));
}

#[test]
fn an_assignment_is_complete_once_every_selecting_service_lists_the_pod() {
    let mut pods = PodServices::default();
    for (name, app) in [("web", "web"), ("twin", "web"), ("db", "db")] {
        let plain = service(name, 1, &json!([{ "name": "http", "port": 80 }]));
        pods.set_service(&changed(&plain, &json!({ "selector": { "app": app } })));
    }
    running(&mut pods, "a", "shop");
    pods.set_slice(&slice("web-1", "web", WEB, &[("a", ready(true))]));
    assert_eq!(lines(pods.take_changes()), ["a web.shop 80/http=8080 healthy"]);
    pods.remove_service(&ObjectKey::new("shop", "twin"));
    assert!(lines(pods.take_changes())[0].contains("causeway-workload.shop"));
}

#[test]
fn a_listed_address_is_served_by_the_pod_that_has_it_in_that_namespace() {
    let mut pods = PodServices::default();
    pods.set_service(&service("web", 1, &json!([{ "name": "http", "port": 80 }])));
    let mut written = slice("web-1", "web", WEB, &[("x", ready(true))]);
    written.endpoints[0].target_ref = None;
    pods.set_slice(&written);
    running(&mut pods, "other", "batch");
    assert!(!lines(pods.take_changes())[0].contains("web.shop"));
    running(&mut pods, "a", "shop");
    assert!(lines(pods.take_changes())[0].starts_with("a web.shop 80/http=8080 healthy"));
    pods.set_instance(&"a".into(), None);
    assert_eq!(lines(pods.take_changes()), ["a"]);
}

#[test]
fn an_export_names_the_ports_and_pods_of_a_headless_service() {
    let mut pods = PodServices::default();
    let mut db = service("db", 1, &json!([{ "name": "http", "port": 80 }]));
    db.spec.as_mut().unwrap().cluster_ip = Some("None".into());
    pods.set_service(&db);
    let mut slice = slice("db-1", "db", WEB, &[("a", ready(true)), ("b", ready(false))]);
    slice.metadata.labels.as_mut().unwrap().insert(crate::labels::HEADLESS.into(), String::new());
    slice.endpoints[0].hostname = Some("db-0".into());
    pods.set_slice(&slice);
    sidecar(&mut pods, "a");
    assert!(pods.take_rerouted().remove(0).1.unwrap().members.is_empty());

    pods.set_exported(ObjectKey::of(&db.metadata), "ServiceExport", ExportMetadata::default());
    let entry = pods.take_rerouted().remove(0).1.unwrap();
    assert_eq!(entry.named_ports[0].1.port, 8080);
    let members = json!({
        "db-0": { "instance": "a", "published": true },
        "10-1-0-1": { "instance": "b", "published": false },
    });
    assert_eq!(json!(entry.members), members);
}

#[test]
fn the_service_of_an_import_is_not_closed() {
    let mut pods = PodServices::default();
    let mut derived = service("db-clusterset", 1, &json!([{ "port": 80 }]));
    derived.metadata.labels = Some([(crate::labels::IMPORTED_LABEL.into(), "true".into())].into());
    pods.set_service(&derived);
    assert!(pods.take_rerouted().remove(0).1.unwrap().has_endpoints);
}

#[test]
fn two_ports_of_a_headless_service_with_one_target_are_one_port() {
    let mut pods = PodServices::default();
    let ports = json!([{ "name": "http", "port": 80 }, { "name": "metrics", "port": 9090 }]);
    let mut peers = service("peers", 1, &ports);
    peers.spec.as_mut().unwrap().cluster_ip = Some("None".to_owned());
    pods.set_service(&peers);
    sidecar(&mut pods, "a");
    pods.set_slice(&slice("peers-1", "peers", WEB, &[("a", ready(true))]));
    pods.set_slice(&slice("peers-2", "peers", ("metrics", 8080), &[("a", ready(true))]));
    assert_eq!(lines(pods.take_changes()), ["a peers.shop 8080/http=8080 healthy"]);
    assert_eq!(pods.declared().unwrap()[&ObjectKey::new("shop", "peers")].ports, ["8080/http"]);
}
