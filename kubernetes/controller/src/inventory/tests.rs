//! NetworkPolicies as users write them, evaluated as a gateway does.

use super::*;
use causeway_inventory::{Inventory, MeshOffers, NetworkAccess};
use causeway_model::PortKey;
use serde_json::{Value, json};

/// Name, namespace and address. The label `app` and the service account equal the name.
const PODS: [[&str; 3]; 3] =
    [["db", "shop", "10.1.0.1"], ["web", "shop", "10.1.0.2"], ["job", "batch", "10.1.1.3"]];

fn pod([name, namespace, ip]: [&str; 3], phase: &str) -> PodObject {
    let ports = json!([{ "name": "sql", "containerPort": 5432 }]);
    serde_json::from_value(json!({
        "metadata": { "namespace": namespace, "labels": { "app": name } },
        "spec": { "nodeName": "n", "serviceAccountName": name, "containers": [{ "ports": ports }] },
        "status": { "phase": phase, "podIPs": [{ "ip": ip }] },
    }))
    .unwrap()
}

/// Who may call TCP port 5432 of `db`, given these policies in `shop`.
fn callers(policies: &[String]) -> String {
    let mut cluster = ClusterInventory::new(AccessMode::Enforce, "mesh");
    for fields in PODS {
        cluster.instances.set(fields[0].to_owned(), pod(fields, "Running").instance());
    }
    for name in ["shop", "batch", "mesh"] {
        cluster.set_namespace(name.into(), Some([("name".into(), name.into())].into()));
    }
    for spec in policies {
        let policy: Value = serde_saphyr::from_str(&format!("spec: {spec}")).unwrap();
        cluster.set_policy(
            ObjectKey::new("shop", spec),
            Some(&serde_json::from_value(policy).unwrap()),
        );
    }
    let mut inventory = Inventory::new("phx.mesh".parse().unwrap());
    let sent = serde_json::to_string(&cluster.all()).unwrap();
    inventory.apply(serde_json::from_str(&sent).unwrap(), |_| MeshOffers::default());
    let db = NetworkAccess { inventory: &inventory, instance: inventory.instance("db").unwrap() };
    let from = |[name, namespace, ip]: [&str; 3]| {
        let identity = format!("spiffe://phx.mesh/ns/{namespace}/sa/{name}").parse().unwrap();
        db.caller(&identity, ip.parse().ok()).ports
    };
    assert!(from(PODS[0]).contains(PortKey::tcp(5432)), "a pod can always call itself");
    let all = [
        ("web", from(PODS[1])),
        ("job", from(PODS[2])),
        ("forged", from(["job", "batch", "10.1.0.2"])),
        ("host", from(["vm", "shop", "10.9.0.1"])),
        ("remote", db.remote_callers()),
    ];
    let allowed = all.iter().filter(|(_, ports)| ports.contains(PortKey::tcp(5432)));
    allowed.map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

fn ingress(rules: &str) -> String {
    format!(
        "{{podSelector: {{matchLabels: {{app: db}}}}, policyTypes: [Ingress], ingress: [{rules}]}}"
    )
}

const ALL: &str = "web job forged host remote";

#[test]
fn ingress_rules_select_peers() {
    let expression =
        |text| format!("namespaceSelector: {{}}, podSelector: {{matchExpressions: [{text}]}}");
    for (peer, expected) in [
        ("podSelector: {}", "web"),
        ("podSelector: {matchLabels: {app: job}}", ""),
        ("namespaceSelector: {}", "web job forged remote"),
        ("namespaceSelector: {matchLabels: {name: batch}}", "job forged"),
        (&expression("{key: app, operator: In, values: [job, x]}"), "job"),
        (&expression("{key: app, operator: NotIn, values: [job]}"), "web remote"),
        (&expression("{key: causeway.mesh/remote, operator: Exists}"), "remote"),
        (&expression("{key: causeway.mesh/remote, operator: DoesNotExist}"), "web job"),
        ("ipBlock: {cidr: 10.0.0.0/8, except: [10.1.1.0/24]}", "web host"),
        ("ipBlock: {cidr: 10.0.0.0/8, except: [invalid]}", ""),
        ("ipBlock: {cidr: 0.0.0.0/0}", ALL),
    ] {
        assert_eq!(callers(&[ingress(&format!("{{from: [{{{peer}}}]}}"))]), expected, "{peer}");
    }
}

#[test]
fn ingress_rules_select_ports() {
    for (rule, expected) in [
        ("", ""),
        ("{}", ALL),
        ("{from: [], ports: []}", ALL),
        ("{ports: [{port: sql}]}", ALL),
        ("{ports: [{port: 5000, endPort: 5432}]}", ALL),
        ("{ports: [{port: 5433}, {port: other}, {protocol: UDP}]}", ""),
        ("{ports: [{protocol: SCTP}]}", ""),
    ] {
        assert_eq!(callers(&[ingress(rule)]), expected, "{rule}");
    }
}

#[test]
fn policies_add_up_and_both_sides_must_agree() {
    let egress = |rules| format!("{{podSelector: {{}}, policyTypes: [Egress], egress: [{rules}]}}");
    let to_db = || egress("{to: [{podSelector: {matchLabels: {app: db}}}], ports: [{port: sql}]}");
    assert_eq!(callers(&[]), ALL);
    assert_eq!(callers(&[egress("")]), "job forged remote");
    assert_eq!(callers(&[egress(""), to_db()]), "web job forged remote");
    assert_eq!(callers(&[to_db(), ingress("")]), "");
}

#[test]
fn a_finished_pod_has_no_address() {
    assert_eq!(pod(PODS[0], "Succeeded").instance(), None);
}

#[test]
fn a_pod_is_stopped_while_the_kubelet_says_that_its_sidecar_has_not_started() {
    for (statuses, is_stopped) in [
        (json!([]), false),
        (
            json!([{ "name": "causeway", "started": true }, { "name": "x", "started": false }]),
            false,
        ),
        (json!([{ "name": "causeway", "started": false }]), true),
    ] {
        let pod: PodObject = serde_json::from_value(json!({
            "metadata": { "namespace": "shop" },
            "spec": { "nodeName": "n" },
            "status": { "initContainerStatuses": statuses },
        }))
        .unwrap();
        assert_eq!(pod.instance().unwrap().is_stopped, is_stopped, "{statuses}");
    }
}
