//! Access policies apply to each HTTP request, however it is encoded.

mod smuggling;
mod strict_server;

use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, wait_until};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use strict_server::RequestLog;

/// The test corpus of `causeway-policy`: method, target, the path that the application receives,
/// and the decisions of two policies.
const CORPUS: &str = include_str!("../../../../proto/policy/tests/access/requests.txt");

/// Applies an access policy for `service`. The rules are in document syntax.
fn apply(mesh: &Mesh, context: &str, service: &str, rules: &[&str]) {
    let rules: String = rules.iter().map(|rule| format!("    - {{ {rule} }}\n")).collect();
    let text = format!(
        "apiVersion: causeway/v1\nkind: AccessPolicy\nmetadata: {{ name: {service} }}\nspec:\n  \
         service: {service}\n  rules:\n{rules}"
    );
    let file = mesh.path("policy.yaml");
    std::fs::write(&file, text).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", context]);
}

/// Sends `bytes` to `addr` and reads until EOF or a reset. The request must make the server close
/// the connection.
fn say(addr: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    // The server may refuse the request before it has read all of it.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    let end = stream.read_to_end(&mut answer);
    let hangs = end.is_err_and(|error| {
        matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
    });
    let answer = String::from_utf8_lossy(&answer).into_owned();
    assert!(!hangs, "no end after {answer:?} to {:?}", String::from_utf8_lossy(bytes));
    answer
}

fn request(addr: SocketAddr, method: &str, target: &str) -> String {
    say(
        addr,
        format!("{method} {target} HTTP/1.1\r\nHost: pay.example.org\r\nConnection: close\r\n\r\n")
            .as_bytes(),
    )
}

fn passes(answer: &str) -> bool {
    answer.starts_with("HTTP/1.1 200 ")
}

/// Whether the response reports a policy denial by the server sidecar.
fn is_denied(answer: &str) -> bool {
    let head = answer.to_ascii_lowercase();
    head.starts_with("http/1.1 403 ")
        && head.contains("\r\ncauseway-reason: denied\r\n")
        && head.contains("\r\ncauseway-hop: server-sidecar\r\n")
}

#[test]
fn a_policy_allows_some_requests_of_another_cluster() {
    let mesh = Mesh::new("access-requests");
    let (iad, phx) = mesh.pair(1);
    let heard = RequestLog::default();
    let service = heard.application();
    // The port has no declared protocol, so HTTP is detected.
    let pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80", service.addr()).start();
    let [web, job] =
        ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen("pay.shop:80").start());
    let [web, job] = [&web, &job].map(|sidecar| (sidecar.addr("pay.shop:80"), sidecar));
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    for (addr, _) in [web, job] {
        wait_until(SOON, "everybody may without a policy", || {
            passes(&request(addr, "DELETE", "/orders/1"))
        });
    }
    let rule = "action: allow, from: [{ cluster: iad, serviceAccount: web }], to: \
        [{ methods: [GET], paths: [/orders/*] }]";
    apply(&mesh, "phx", "pay.shop", &[rule]);
    wait_until(SOON, "the policy is in effect", || {
        is_denied(&request(web.0, "DELETE", "/orders/1"))
    });

    assert!(passes(&request(web.0, "GET", "/orders/1")));
    for (addr, method, path) in
        [(web.0, "GET", "/refunds/1"), (web.0, "POST", "/orders/1"), (job.0, "GET", "/orders/1")]
    {
        let answer = request(addr, method, path);
        assert!(is_denied(&answer), "{method} {path}: {answer}");
    }
    // The response to a caller in another cluster names the policy.
    let told = request(job.0, "GET", "/orders/1");
    assert!(
        told.contains("of cluster phx, called by") && told.contains(".shop allows it"),
        "{told}"
    );
    let record = pay.process.wait_access("a refusal", |record| record["http.path"] == "/refunds/1");
    assert!(
        record["detail"].as_str().is_some_and(|detail| detail.contains(".shop allows it")),
        "{record}"
    );
    assert_eq!(
        (&record["dst.cluster_name"], &record["src.cluster_name"]),
        (&"phx".into(), &"iad".into()),
        "{record}"
    );
    assert_eq!(
        (&record["reason"], &record["http.method"]),
        (&"denied".into(), &"GET".into()),
        "{record}"
    );
    let caller = record["src.identity"].as_str().unwrap();
    let asks = |path: &str| {
        let args = [
            "policy",
            "test",
            "--from",
            caller,
            "--to",
            "pay.shop:80",
            "--path",
            path,
            "--context",
            "phx",
        ];
        mesh.run(&args).code
    };
    assert_eq!((asks("/orders/1"), asks("/refunds/1")), (Some(0), Some(1)));
}

/// A client, and two services of one application with one policy each.
struct World {
    client: Sidecar,
    heard: RequestLog,
    _others: (Cluster, Sidecar, Service),
}

impl World {
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let heard = RequestLog::default();
        let iad = mesh.cluster("iad").start();
        let service = heard.application();
        let mut server = mesh.sidecar(&iad, "server");
        let mut client = mesh.sidecar(&iad, "web");
        for name in ["public.shop:80", "admin.shop:80"] {
            (server, client) =
                (server.serve(&format!("{name}/http"), service.addr()), client.listen(name));
        }
        let server = server.start();
        let client = client.start();
        apply(&mesh, "iad", "public.shop", &["action: allow, to: [{ paths: [/public/*] }]"]);
        apply(
            &mesh,
            "iad",
            "admin.shop",
            &["action: allow", "action: deny, to: [{ paths: [/admin, /admin/*] }]"],
        );
        let world = Self { client, heard, _others: (iad, server, service) };
        for name in ["public", "admin"] {
            let addr = world.addr(name);
            wait_until(SOON, "the policy is in effect", || {
                is_denied(&request(addr, "GET", "/admin"))
                    && passes(&request(addr, "GET", "/public/a"))
            });
        }
        world.heard.take();
        world
    }

    fn addr(&self, name: &str) -> SocketAddr {
        self.client.addr(&format!("{name}.shop:80"))
    }
}

#[test]
fn no_other_spelling_of_a_path_passes_a_rule() {
    let world = World::start("access-paths");
    let mut wrong = Vec::new();
    for row in CORPUS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [method, target, path, public, admin] = columns[..] else { panic!("{row}") };
        let query =
            target.split_once('?').map(|(_, query)| format!("?{query}")).unwrap_or_default();
        let path = if path == "-" { target.to_owned() } else { format!("{path}{query}") };
        for (name, allowed) in [("public", public == "yes"), ("admin", admin == "yes")] {
            let answer = request(world.addr(name), method, target);
            let asked: Vec<String> =
                world.heard.take().into_iter().map(|heard| heard.target().to_owned()).collect();
            let right = if allowed {
                passes(&answer) && asked == [path.as_str()]
            } else {
                // An invalid request target is rejected before policy evaluation.
                (is_denied(&answer) || answer.starts_with("HTTP/1.1 400 ")) && asked.is_empty()
            };
            if !right {
                wrong.push(format!("{name}: {row}: {asked:?} {answer:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn nothing_is_smuggled_past_a_rule() {
    let world = World::start("access-smuggling");
    let addr = world.addr("public");
    let mut wrong = Vec::new();
    for (what, bytes, status) in smuggling::all() {
        let answer = say(addr, &bytes);
        let heard = world.heard.take();
        println!(
            "{what}: {} and {} arrived",
            answer.lines().next().unwrap_or("nothing"),
            heard.len()
        );
        let strange: Vec<&String> = heard.iter().flat_map(smuggling::strange).collect();
        if !answer.starts_with(&format!("HTTP/1.1 {status}")) || !strange.is_empty() {
            wrong.push(format!("{what}: {strange:?} in {heard:?}, answered {answer:?}"));
        }
        // The next client must not receive a response to an earlier request.
        let next = request(addr, "GET", "/public/next");
        assert!(passes(&next) && next.ends_with("\r\n\r\n/public/next"), "after {what}: {next:?}");
        world.heard.take();
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
