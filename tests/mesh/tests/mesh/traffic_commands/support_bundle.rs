//! `causeway support-bundle` is complete, private and free of secrets.

use super::words;
use causeway_test_mesh::Mesh;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;

const DOCUMENTS: &str = "
apiVersion: causeway/v1
kind: Service
metadata: { name: orders.shop }
spec: { ports: [80/http] }
---
apiVersion: causeway/v1
kind: Route
metadata: { name: keys.shop }
spec:
  parentRefs: [{ name: orders.shop }]
  rules:
    - matches:
        - path: { type: PathPrefix, value: /kept }
          headers: [{ name: x-key, value: planted-1 }]
          queryParams: [{ name: key, value: planted-2 }]
      filters:
        - requestHeaderModifier:
            set: [{ name: authorization, value: Bearer planted-3 }]
            add: [{ name: x-other, value: planted-4 }]
        - responseHeaderModifier: { set: [{ name: set-cookie, value: id=planted-5 }] }
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: keys.shop }
spec:
  service: orders.shop
  jwt: [{ issuer: login, jwksUri: 'https://127.0.0.1:1/keys?key=planted-6' }]
  rules:
    - action: allow
      when: { headers: { x-key: [planted-7] }, claims: { key: [planted-8] } }
";

#[test]
fn a_bundle_has_every_part_and_no_secret() {
    let mesh = Mesh::new("commands-bundle");
    let _iad = mesh.cluster("iad").start();
    let [documents, file] = ["documents.yaml", "bundle.json"].map(|name| mesh.path(name));
    std::fs::write(&documents, DOCUMENTS).unwrap();
    mesh.ok(&["apply", "-f", documents.to_str().unwrap()]);
    let context = std::fs::read_to_string(mesh.path("contexts/iad.toml")).unwrap();
    let credential = context.split_once("credential = \"").unwrap().1.split('"').next().unwrap();
    let tokens = ["token create --service orders.shop:80", "link invite"];
    let tokens = tokens.map(|line| mesh.ok(&words(line)));

    let command = ["support-bundle", "--file", file.to_str().unwrap()];
    assert_eq!(mesh.json(&command)["errors"], json!({}));
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let text = std::fs::read_to_string(&file).unwrap();
    for secret in ["planted", "PRIVATE KEY", credential, &tokens[0], &tokens[1]] {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
    assert!(text.contains("/kept") && text.contains("x-key"), "{text}");
    let parts = &serde_json::from_str::<Value>(&text).unwrap()["parts"];
    assert_eq!(parts.as_object().unwrap().len(), 17);
    assert_eq!([&parts["status"]["cluster"], &parts["diagnosis"]["cluster"]], ["iad", "iad"]);
    assert_eq!(parts["services"][0]["name"], "orders.shop");
    assert_eq!(parts["documents"].as_array().unwrap().len(), 3);

    mesh.run(&command).refused(&["bundle.json already exists", "--file"]);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
}
