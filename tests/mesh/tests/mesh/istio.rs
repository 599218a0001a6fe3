//! Converts and applies Istio objects, and checks that requests get the responses that Istio
//! documents.

use crate::http_fixtures::{Answer, Client, Web};
use crate::kubernetes::{ISSUER, Kubernetes, claims};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, wait_until};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Caller, service, request line, headers, expected status, and text expected in the response's
/// `location`, `x-rule` or body. The body shows which version received which request.
type Row = (
    &'static str,
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
    u16,
    &'static str,
);

const V1: &str = "v1\n";
const V2: &str = "v2\n";

/// The requests for each example. The first one gets a different response until the example is
/// applied.
const EXAMPLES: &[(&str, &[Row])] = &[
    (
        "user",
        &[
            ("web", "orders", "GET /", &[("end-user", "ann")], 200, V2),
            ("web", "orders", "GET /", &[("end-user", "bob")], 200, V1),
            ("web", "orders", "GET /", &[], 200, V1),
        ],
    ),
    (
        "paths",
        &[
            ("web", "orders", "GET /old/catalog", &[], 301, "http://www.example.com/catalog"),
            // The first rule matches testers and takes precedence.
            ("web", "orders", "GET /old/catalog", &[("x-tester", "1")], 200, V2),
            ("web", "orders", "GET /v1/a", &[("x-tester", "1")], 200, "GET /v1/a"),
            ("web", "orders", "GET /v1/a?b=c", &[], 200, "v1\nGET /a?b=c "),
            // The prefix ends with a slash.
            ("web", "orders", "GET /v1", &[], 200, "v1\nGET /v1 "),
            ("web", "orders", "GET /catalog/a", &[], 200, V2),
            ("web", "orders", "GET /CATALOGUE", &[], 200, V2),
            ("web", "orders", "GET /items/12", &[], 200, V2),
            ("web", "orders", "POST /items/12", &[], 200, V1),
            ("web", "orders", "GET /items/12/a", &[], 200, V1),
            // Prefixes match characters, not path segments.
            ("web", "orders", "GET /searches?beta=true", &[], 200, V2),
            ("web", "orders", "GET /search/a?beta=true", &[], 200, V2),
            ("web", "orders", "GET /search/a?beta=false", &[], 200, V1),
        ],
    ),
    (
        "sessions",
        &[
            ("web", "orders", "GET /checkout/pay", &[], 401, ""),
            ("web", "orders", "GET /checkouts", &[], 401, ""),
            ("web", "orders", "GET /checkout/pay", &[("x-session", "7")], 200, "x-rule: orders"),
            ("web", "orders", "GET /", &[("x-shop", "other")], 200, "x-shop: main"),
        ],
    ),
    (
        "faults",
        &[
            ("web", "orders", "GET /", &[("x-chaos", "abort")], 555, ""),
            ("web", "orders", "GET /", &[("x-chaos", "no")], 200, V1),
        ],
    ),
    (
        "limits",
        &[
            ("web", "orders", "GET /quick", &[], 504, ""),
            // Every second request fails and is retried.
            ("web", "orders", "GET /flaky", &[], 200, V1),
        ],
    ),
    (
        "readers",
        &[
            ("web", "orders", "GET /", &[], 403, ""),
            ("web", "orders", "GET /orders/1", &[], 200, V1),
            ("web", "orders", "POST /orders/1", &[], 403, ""),
            ("job", "orders", "GET /orders/1", &[], 403, ""),
            ("web", "pay", "GET /orders/1", &[], 403, ""),
        ],
    ),
    (
        "writers",
        &[
            ("job", "orders", "POST /", &[], 403, ""),
            ("job", "orders", "GET /", &[], 200, V1),
            ("web", "orders", "POST /", &[], 200, V1),
            ("web", "orders", "GET /", &[("x-attack", "1")], 403, ""),
            ("job", "pay", "POST /", &[], 200, V1),
        ],
    ),
    (
        "versions",
        &[
            ("job", "orders-v2", "GET /", &[], 403, ""),
            ("web", "orders-v2", "GET /", &[], 200, V2),
            ("job", "orders", "GET /", &[], 200, V1),
        ],
    ),
];

/// The services that callers use.
const SERVICES: [&str; 3] = ["orders", "orders-v2", "pay"];

struct Shop {
    callers: Vec<(&'static str, Sidecar)>,
    _served: Vec<Sidecar>,
    _iad: Cluster,
    mesh: Mesh,
}

impl Shop {
    fn start() -> (Self, [Web; 2]) {
        let mesh = Mesh::new("istio");
        let iad = mesh.cluster("iad").start();
        let apps = [Web::start("v1"), Web::start("v2")];
        let old = ["orders", "orders-v1", "pay"]
            .iter()
            .fold(mesh.sidecar(&iad, "old"), |sidecar, service| {
                sidecar.serve(&format!("{service}.shop:80/http"), apps[0].addr())
            });
        let new = mesh.sidecar(&iad, "new").serve("orders-v2.shop:80/http", apps[1].addr());
        let caller = |name| {
            let sidecar = SERVICES.iter().fold(mesh.sidecar(&iad, name), |sidecar, service| {
                sidecar.listen(&format!("{service}.shop:80"))
            });
            (name, sidecar.start())
        };
        let served = vec![old.start(), new.start()];
        let callers = vec![caller("web"), caller("job")];
        (Self { callers, _served: served, _iad: iad, mesh }, apps)
    }

    fn ask(&self, caller: &str, service: &str, line: &str, fields: &[(&str, &str)]) -> Answer {
        let (_, sidecar) = self.callers.iter().find(|(name, _)| *name == caller).unwrap();
        Client::new(sidecar.addr(&format!("{service}.shop:80"))).ask(line, fields)
    }

    /// Whether the row's request gets the expected response.
    fn holds(&self, (caller, service, line, fields, status, part): &Row) -> bool {
        let answer = self.ask(caller, service, line, fields);
        let rule = format!("x-rule: {}", answer.field("x-rule"));
        answer.status == *status
            && [answer.field("location"), &rule, &answer.body]
                .iter()
                .any(|text| text.contains(part))
    }

    /// Converts and applies `text`, and returns the path of the converted documents.
    fn apply(&self, name: &str, text: &str) -> String {
        let [from, to] = ["istio", "causeway"]
            .map(|kind| self.mesh.path(&format!("{name}-{kind}.yaml")).display().to_string());
        std::fs::write(&from, text).unwrap();
        let converted = self.mesh.run(&["import-config", "istio", "-f", &from]);
        assert!(
            !converted.stdout.is_empty() && !converted.stderr.contains("not converted"),
            "{}",
            converted.stderr
        );
        std::fs::write(&to, &converted.stdout).unwrap();
        self.mesh.ok(&["apply", "-f", &to, "--context", "iad"]);
        to
    }

    fn delete(&self, file: &str) {
        self.mesh.ok(&["delete", "-f", file, "--context", "iad"]);
    }
}

fn example(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../kubernetes/istio/examples");
    std::fs::read_to_string(folder.join(format!("{name}.yaml"))).unwrap()
}

#[test]
fn converted_objects_behave_as_in_istio() {
    let (shop, apps) = Shop::start();
    for service in SERVICES {
        wait_until(SOON, "the services answer", || {
            shop.ask("web", service, "GET /", &[]).status == 200
        });
    }
    for (name, rows) in EXAMPLES {
        assert!(!shop.holds(&rows[0]), "{name}: the first response has to need the example");
        let documents = shop.apply(name, &example(name));
        for row in *rows {
            wait_until(SOON, &format!("{name}: {row:?}"), || shop.holds(row));
        }
        assert!(rows.iter().all(|row| shop.holds(row)), "{name}");
        if *name == "limits" {
            // One request is active, one is queued, and the others are refused.
            let statuses = std::thread::scope(|scope| {
                let all = [(); 4]
                    .map(|()| scope.spawn(|| shop.ask("web", "orders", "GET /slow", &[]).status));
                all.map(|one| one.join().unwrap())
            });
            assert_eq!(statuses.iter().filter(|status| **status == 503).count(), 2, "{statuses:?}");
        }
        shop.delete(&documents);
        wait_until(SOON, &format!("{name} is gone"), || !shop.holds(&rows[0]));
    }

    // A fifth of the requests go to the new version.
    apps.iter().for_each(Web::forget);
    let weights = shop.apply("weights", &example("weights"));
    wait_until(SOON, "the new version gets requests", || {
        shop.ask("web", "orders", "GET /", &[]).tag() == "v2"
    });
    let responses = (0..50).map(|_| shop.ask("web", "orders", "GET /", &[]));
    let new = responses.filter(|response| response.tag() == "v2").count();
    assert!((8..=12).contains(&new), "{new} of 50");
    shop.delete(&weights);

    // End users with tokens from an external issuer.
    let login = Kubernetes::new("one");
    let keys = format!("jwks: '{}'", login.jwks());
    let users = example("users")
        .replace("jwksUri: https://login.example.com/keys", &keys)
        .replace("https://login.example.com", ISSUER);
    shop.apply("users", &users);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let asks = |line: &str, signer: Option<&Kubernetes>| {
        let token = signer
            .map(|signer| format!("Bearer {}", signer.sign(&claims("shop", "ann", "orders", now))));
        let fields: Vec<(&str, &str)> =
            token.iter().map(|token| ("Authorization", token.as_str())).collect();
        shop.ask("web", "orders", line, &fields).status
    };
    wait_until(SOON, "who has not signed in may not", || asks("GET /", None) == 403);
    let forger = Kubernetes::new("one");
    let statuses = [
        asks("GET /", Some(&login)),
        asks("GET /live", None),
        asks("POST /live", None),
        asks("GET /live", Some(&forger)),
    ];
    assert_eq!(statuses, [200, 200, 403, 401]);
}
