//! Policies accept JWTs of trusted issuers, whose keys the sidecar fetches.

use crate::http_fixtures::{Client, Web};
use crate::kubernetes::{ISSUER, Kubernetes, claims};
use causeway_identity::{ClusterCa, KeyPair, certificate_pem, web_server_config};
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use rustls::{ServerConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Serves the keys of `signer` over HTTPS. Returns the server and the path of its CA certificate.
fn publish(mesh: &Mesh, signer: &Kubernetes, host: &str, at: SocketAddr) -> (Service, PathBuf) {
    let now = SystemTime::now();
    let ca = ClusterCa::create(&"login.example".parse().unwrap(), now).unwrap();
    let key = KeyPair::generate().unwrap();
    let names = [host.to_owned()];
    let chain = ca.sign_web(&key.csr().unwrap(), &names, now, Duration::from_secs(3600)).unwrap();
    let config = web_server_config(chain, &key).unwrap();
    let keys = signer.jwks().to_string();
    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
    let server = Service::tcp_at(at, move |tcp| {
        let session = ServerConnection::new(Arc::clone(&config)).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, tcp);
        if stream.read(&mut [0; 4096])? > 0 {
            stream.write_all(answer.as_bytes())?;
        }
        // Wait for the client to close the connection.
        stream.read(&mut [0]).map(drop)
    });
    let file = mesh.path("login-ca.pem");
    std::fs::write(&file, certificate_pem(ca.root_der())).unwrap();
    (server, file)
}

/// Allows the end user `ann` to call `orders.shop`, with a JWT of the issuer whose keys are at
/// `host` and `port`.
fn let_ann(mesh: &Mesh, host: &str, port: u16) {
    let text = format!(
        "apiVersion: causeway/v1\n\
         kind: AccessPolicy\n\
         metadata: {{ name: users.shop }}\n\
         spec:\n  service: orders.shop\n  jwt:\n    - issuer: {ISSUER}\n      jwksUri: \
         https://{host}:{port}/keys\n  rules:\n    - action: allow\n      when:\n        \
         claims:\n          kubernetes.io[serviceaccount][name]: [ann]\n"
    );
    let file = mesh.path("users.yaml");
    std::fs::write(&file, text).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

#[test]
fn jwt_keys_are_fetched_from_the_issuer() {
    assert_keys_are_fetched(&Mesh::new("end-users"), "localhost", ([127, 0, 0, 1], 0).into());
}

/// Checks tokens of an issuer that listens at `at`, and has `host` in its URL.
pub(crate) fn assert_keys_are_fetched(mesh: &Mesh, host: &str, at: SocketAddr) {
    let iad = mesh.cluster("iad").start();
    let login = Kubernetes::new("one");
    let (server, ca_file) = publish(mesh, &login, host, at);
    let config = mesh.path("orders.toml");
    std::fs::write(&config, format!("issuer-ca-file = \"{}\"\n", ca_file.display())).unwrap();

    let app = Web::start("orders");
    let orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80/http", app.addr());
    let _orders = orders.flag("--config", config.to_str().unwrap()).start();
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").start();
    let addr = web.addr("orders.shop:80");
    let status = |fields: &[(&str, &str)]| Client::new(addr).ask("GET /", fields).status;
    wait_until(SOON, "the service answers", || status(&[]) == 200);
    let_ann(mesh, host, server.addr().port());
    wait_until(SOON, "who is nobody may not", || status(&[]) == 403);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let asks = |signer: &Kubernetes, name: &str, now: u64| {
        let token = signer.sign(&claims("shop", name, "orders", now));
        status(&[("Authorization", &format!("Bearer {token}"))])
    };
    wait_until(SOON, "the keys are there", || asks(&login, "ann", now) == 200);
    assert_eq!(asks(&login, "bob", now), 403);
    assert_eq!(asks(&login, "ann", now - 7200), 401, "it expired an hour ago");
    assert_eq!(asks(&Kubernetes::new("one"), "ann", now), 401, "it is forged");
}
