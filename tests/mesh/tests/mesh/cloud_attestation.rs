//! Cloud instances join with the identity that their provider signed.

use crate::attestation::now;
use crate::clouds::{self, Aws, Oci, TENANT, document, units};
use crate::kubernetes::Kubernetes;
use crate::traffic::echoes;
use causeway_test_mesh::{Cluster, Mesh, Process, SOON, Service, loopback, wait_until};
use data_encoding::BASE64;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::SystemTime;

/// The routes of a metadata service: the request line without the version, a required header, and
/// the response body.
type Answers = Vec<(String, &'static str, String)>;

/// A metadata service on loopback, for as long as the test runs.
fn metadata(answers: Answers) -> SocketAddr {
    let listener = TcpListener::bind((loopback(), 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // Ignore clients that disconnect early.
            let _ = stream.and_then(|stream| answer(stream, &answers));
        }
    });
    addr
}

fn answer(mut stream: TcpStream, answers: &Answers) -> std::io::Result<()> {
    let lines = BufReader::new(stream.try_clone()?).lines();
    let lines: Vec<String> =
        lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let asked = lines.first().and_then(|line| line.strip_suffix(" HTTP/1.1")).unwrap_or_default();
    let has = |header: &str| lines.iter().any(|line| line.eq_ignore_ascii_case(header));
    let (status, body) = match answers.iter().find(|(request, ..)| request == asked) {
        Some((_, header, body)) if has(header) => ("200 OK", body.as_str()),
        Some(_) => ("401 Unauthorized", "a header is missing"),
        None => ("404 Not Found", "nothing is here"),
    };
    write!(stream, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Starts the cluster `iad` with an attestor that has `spec`.
fn cluster_with_attestor(mesh: &Mesh, spec: &Value) -> Cluster {
    let iad = mesh.cluster("iad").start();
    let attestor = json!({
        "apiVersion": "causeway/v1", "kind": "Attestor", "metadata": { "name": "cloud" },
        "spec": spec,
    });
    let file = mesh.path("attestor.json");
    std::fs::write(&file, attestor.to_string()).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    iad
}

/// Two instances of `cloud` join and one connects to the other. A third is refused. `instance`
/// returns the metadata for an instance name, and `spec` allows `pay` and `web` to join.
fn joins(cloud: &str, spec: &Value, instance: impl Fn(&str) -> Answers, refused: &[&str]) {
    let mesh = Mesh::new(&format!("instances-{cloud}"));
    let iad = cluster_with_attestor(&mesh, spec);
    let service = Service::echo();
    let pay = mesh.sidecar(&iad, "pay").instance(cloud, metadata(instance("pay")));
    let _server = pay.serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").instance(cloud, metadata(instance("web")));
    let client = web.listen("payments.shop:80").start();
    let addr = client.addr("payments.shop:80");
    wait_until(SOON, "the service answers", || echoes(addr));
    let workloads = mesh.json(&["workloads", "--context", "iad"]).to_string();
    assert!(
        workloads.contains("/ns/shop/sa/pay") && workloads.contains("/ns/shop/sa/web"),
        "{workloads}"
    );
    let audit = mesh.json(&["audit", "--context", "iad"]).to_string();
    assert!(audit.contains(&format!("{cloud} instance ")), "{audit}");

    let pin = mesh.ok(&["ca", "pin", "--context", "iad"]);
    let overlay = format!("{}:0", loopback());
    let join = format!("--join-with={cloud}");
    for (answers, parts) in
        [(instance("other"), refused), (Vec::new(), &["404", "nothing is here"][..])]
    {
        let service = metadata(answers).to_string();
        let args = [
            "sidecar",
            &join,
            "--pin",
            &pin,
            "--overlay",
            &overlay,
            "--metadata-service",
            &service,
        ];
        mesh.run(&args).refused(parts);
    }
}

#[test]
fn instances_of_oci_join_by_their_certificates() {
    let ca = Oci::new();
    let spec = json!({
        "oci": { "certificateAuthority": ca.root() },
        "allow": [
            {
                "tenancy": "t", "instance": "pay", "identity": "shop/pay",
                "services": ["payments.shop"]
            },
            { "tenancy": "t", "instance": "web", "identity": "shop/web", "services": [] },
        ],
    });
    let instance = |name: &str| {
        let instance = ca.instance(&units("t", "c", name), SystemTime::now());
        let at = |file: &str, text: String| {
            (format!("GET /opc/v2/identity/{file}.pem"), "authorization: Bearer Oracle", text)
        };
        vec![
            at("cert", instance.certificate),
            at("intermediate", instance.intermediate),
            at("key", instance.key),
        ]
    };
    joins("oci", &spec, instance, &["not-admitted", "instance: other", "spec.allow"]);
    documented_command_joins(&spec, instance("pay"));
}

/// The sidecar command of the documentation, without its `&`.
fn documented_command() -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../doc-commands");
    let output = Command::new(script).args(["docs/virtual-machines.md", "join"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text.lines().count(), 1, "expected one command: {text}");
    text.strip_suffix(" &\n").expect("a background command").to_owned()
}

/// The documented command joins as the instance of `answers`, and serves `payments.shop`.
fn documented_command_joins(spec: &Value, answers: Answers) {
    let mesh = Mesh::new("instances-docs");
    let iad = cluster_with_attestor(&mesh, spec);
    std::fs::write(mesh.path("pin"), mesh.ok(&["ca", "pin", "--context", "iad"])).unwrap();
    let service = Service::echo();
    let command = format!(
        "exec {} --metadata-service {} --overlay {}:0",
        documented_command().replace("127.0.0.1:9000", &service.addr().to_string()),
        metadata(answers),
        loopback(),
    );
    let server = Process::shell(mesh.dir(), "pay", &command);
    server.wait_log("the sidecar is ready");

    let client = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = client.addr("payments.shop:80");
    wait_until(SOON, "the service responds", || echoes(addr));
    let workloads = mesh.json(&["workloads", "--context", "iad"]).to_string();
    assert!(workloads.contains("/ns/shop/sa/pay"), "{workloads}");
}

#[test]
fn instances_of_aws_join_by_their_documents() {
    let region = Aws::new();
    let spec = json!({
        "aws": { "certificates": region.certificate(), "maxAge": "1h" },
        "allow": [
            { "account": "123456789012", "instance": "pay", "identity": "shop/pay" },
            { "account": "123456789012", "instance": "web", "identity": "shop/web" },
        ],
    });
    let instance = |name: &str| {
        let document = document("123456789012", "us-east-1", name, SystemTime::now());
        // The real service splits the signature into lines.
        let signature = BASE64.encode(&region.sign(&document));
        let (first, rest) = signature.split_at(64);
        let at = |file: &str, text: String| {
            let request = format!("GET /latest/dynamic/instance-identity/{file}");
            (request, "x-aws-ec2-metadata-token: session", text)
        };
        vec![
            (
                "PUT /latest/api/token".to_owned(),
                "x-aws-ec2-metadata-token-ttl-seconds: 60",
                "session".to_owned(),
            ),
            at("signature", format!("{first}\n{rest}")),
            at("document", document),
        ]
    };
    joins("aws", &spec, instance, &["not-admitted", "instance: other", "spec.allow"]);
}

#[test]
fn instances_of_gcp_join_by_their_tokens() {
    let google = Kubernetes::new("one");
    let spec = json!({
        "gcp": { "jwks": google.jwks() },
        "allow": [
            { "project": "acme", "instance": "pay", "identity": "shop/pay" },
            { "project": "acme", "instance": "web", "identity": "shop/web" },
        ],
    });
    let instance = |name: &str| {
        let token = google.sign(&clouds::gcp("acme", "us-central1-c", name, now()));
        let path = "/computeMetadata/v1/instance/service-accounts/default/identity\
            ?audience=causeway&format=full";
        vec![(format!("GET {path}"), "metadata-flavor: Google", token)]
    };
    joins("gcp", &spec, instance, &["not-admitted", "instance: other", "spec.allow"]);
}

#[test]
fn virtual_machines_of_azure_join_by_their_managed_identities() {
    let tenant = Kubernetes::new("one");
    let spec = json!({
        "azure": { "issuer": TENANT, "jwks": tenant.jwks() },
        "allow": [
            { "subscription": "s", "instance": "pay", "identity": "shop/pay" },
            { "subscription": "s", "instance": "web", "identity": "shop/web" },
        ],
    });
    let instance = |name: &str| {
        let token = tenant.sign(&clouds::azure("s", "shop", name, now()));
        let path =
            "/metadata/identity/oauth2/token?api-version=2018-02-01&resource=api%3A%2F%2Fcauseway";
        let answer =
            json!({ "access_token": token, "expires_in": "86399", "token_type": "Bearer" });
        vec![(format!("GET {path}"), "metadata: true", answer.to_string())]
    };
    joins("azure", &spec, instance, &["not-admitted", "instance: other", "spec.allow"]);
}
