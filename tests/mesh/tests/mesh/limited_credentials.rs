//! A credential for the namespace `shop` neither changes nor learns about the namespace `zebra`.

use crate::admin::admin_request;
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, get, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const OPENAPI: &str = include_str!("../../../../docs/reference/openapi.json");

/// The routes that must refuse a limited credential.
const CLUSTER_ROUTES: &str = "
    GET /audit, GET /backup, GET /check, PUT /advertised, PUT /log-level, GET /trace-path,
    PUT /assignments, PATCH /assignments, PUT /ingresses, PATCH /ingresses, GET /descriptions,
    PUT /descriptions, GET /ca, POST /ca/activate, POST /ca/rotate, POST /ca/seal-key,
    DELETE /ca/roots/{root}, GET /credentials, POST /credentials, DELETE /credentials/{name},
    GET /evacuations, POST /evacuations, DELETE /evacuations, GET /evacuations/preview,
    GET /federation, POST /federation, DELETE /federation, POST /federation/invite,
    POST /federation/preview, PUT /federation/policy, PUT /federation/members/{cluster},
    DELETE /federation/members/{cluster}, PUT /federation/refusals/{cluster},
    DELETE /federation/refusals/{cluster}, GET /gateways, GET /gateways/{node},
    DELETE /gateways/{node}, PUT /gateways/{node}/drain, GET /links, POST /links/accept,
    POST /links/invite, GET /links/{cluster}, DELETE /links/{cluster}, POST /links/{cluster}/bench,
    PUT /links/{cluster}/pause, PUT /links/{cluster}/policy, GET /revocations, POST /revocations,
    DELETE /revocations";

/// The lists in which an admin sees both namespaces.
const LISTS: [&str; 11] = [
    "/access/report",
    "/edges",
    "/exports",
    "/history",
    "/resources/route",
    "/services",
    "/sidecars",
    "/stats",
    "/tap?after=0",
    "/tokens",
    "/workloads",
];
/// Those in which this cluster has nothing about `zebra`, or not at once.
const OTHER_LISTS: [&str; 4] = ["/diagnose", "/egress", "/locality", "/status"];

/// The route and the path of the requests about one object, in which `NS` stands for a namespace.
const OBJECT_REQUESTS: [(&str, &str); 9] = [
    ("GET /services/{service}", "/services/db.NS"),
    ("GET /resolve/{service}", "/resolve/db.NS"),
    ("GET /stats/{service}", "/stats/db.NS"),
    ("GET /edges", "/edges?service=db.NS"),
    ("GET /resources/{kind}/{name}", "/resources/route/db.NS"),
    ("PUT /exports/{service}", "/exports/db.NS"),
    ("DELETE /exports/{service}", "/exports/db.NS"),
    ("DELETE /resources/{kind}/{name}", "/resources/route/db.NS"),
    ("DELETE /resources/{kind}/{name}", "/resources/accesspolicy/db.NS"),
];

/// The routes that name something by an ID or revision.
const ROUTES_BY_ID: [&str; 3] = ["DELETE /tokens/{id}", "GET /watches/{id}", "POST /undo"];

fn apply(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({ "name": name });
    json!({ "documents": [{
        "apiVersion": "causeway/v1", "kind": kind, "metadata": metadata, "spec": spec
    }] })
}

/// The paths and bodies of `POST` requests that concern the namespace `NS`.
fn posts() -> Vec<(&'static str, Value)> {
    let route = |parent| json!({ "parentRefs": [parent], "rules": [{}] });
    let for_callers =
        json!({ "name": "db.NS", "from": [{ "namespace": "shop" }, { "namespace": "NS" }] });
    let token =
        |field: &str, value| json!({ "role": "workload", "namespace": "shop", field: value });
    let dry_run = |field: &str, value| json!({ "documents": [], "dry_run": true, field: value });
    vec![
        ("/access/test", json!({ "from": "shop/web", "to": "db.NS:80" })),
        ("/tokens", token("services", json!(["db.NS"]))),
        ("/tokens", token("namespace", json!("NS"))),
        ("/apply", dry_run("delete", json!([{ "kind": "Route", "name": "db.NS" }]))),
        ("/apply", dry_run("prune", json!(["NS"]))),
        ("/apply", apply("Service", "new.NS", &json!({}))),
        ("/apply", apply("Export", "db.NS", &json!({ "to": ["phx"] }))),
        ("/apply", apply("EgressPolicy", "new.NS", &json!({}))),
        ("/apply", apply("AccessPolicy", "new.NS", &json!({ "service": "db.shop" }))),
        ("/apply", apply("AccessPolicy", "one.shop", &json!({ "service": "db.NS" }))),
        ("/apply", apply("AccessPolicy", "all.shop", &json!({ "service": "*.NS" }))),
        ("/apply", apply("Route", "all.shop", &route(json!({ "name": "db.NS" })))),
        ("/apply", apply("Route", "some.shop", &route(for_callers))),
    ]
}

struct Teams {
    mesh: Mesh,
    iad: Cluster,
}

impl Teams {
    /// Also creates the context `shop`.
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let iad = mesh.cluster("iad").start();
        let file = mesh.path("contexts/shop.toml");
        let create = "credential create shop --role operator --namespace shop --context iad -o";
        mesh.ok(&Vec::from_iter(create.split(' ').chain(file.to_str())));
        Self { mesh, iad }
    }

    /// The status and body of the response to `method path`, for the context `who`.
    fn send(&self, who: &str, method: &str, path: &str, body: &Value) -> String {
        let path = format!("/v1{path}");
        let (status, body) = admin_request(&self.mesh, who, &self.iad, method, &path, body);
        format!("{status} {body}")
    }

    fn get(&self, who: &str, path: &str) -> String {
        self.send(who, "GET", path, &Value::Null)
    }

    #[track_caller]
    fn expect(&self, status: &str, who: &str, path: &str, body: &Value) -> Value {
        let response = self.send(who, "POST", path, body);
        let text = response.strip_prefix(status).unwrap_or_else(|| panic!("{body}: {response}"));
        serde_json::from_str(text).unwrap()
    }

    fn stored(&self) -> String {
        self.mesh.ok(&["get", "all", "--context", "iad"]) + &self.get("iad", "/tokens")
    }
}

fn cluster_routes() -> impl Iterator<Item = &'static str> {
    CLUSTER_ROUTES.split(',').map(str::trim)
}

#[test]
fn every_route_is_tested_with_a_limited_credential() {
    let lists = LISTS.into_iter().chain(OTHER_LISTS);
    let lists = lists.map(|path| path.replace("/route", "/{kind}").replace("?after=0", ""));
    let mut tested: BTreeSet<String> = lists.map(|path| format!("GET {path}")).collect();
    tested.extend(posts().iter().map(|(path, _)| format!("POST {path}")));
    let others = OBJECT_REQUESTS.map(|(route, _)| route).into_iter().chain(ROUTES_BY_ID);
    tested.extend(others.chain(cluster_routes()).map(str::to_owned));
    let api: Value = serde_json::from_str(OPENAPI).unwrap();
    let routes = api["paths"].as_object().unwrap().iter().flat_map(|(path, methods)| {
        let route = move |method: &String| format!("{} {}", method.to_uppercase(), &path[3..]);
        methods.as_object().unwrap().keys().map(route)
    });
    assert_eq!(routes.collect::<BTreeSet<_>>(), tested);
}

#[test]
fn a_limited_credential_is_confined_to_its_namespace_on_every_route() {
    let teams = Teams::start("limited-credential");
    let Teams { mesh, iad } = &teams;
    let app = Service::http("ok");
    let sidecars = ["shop", "zebra"].map(|namespace| {
        let name = format!("db.{namespace}");
        let port = format!("{name}:80");
        let sidecar = mesh.sidecar(iad, namespace).serve(&port, app.addr()).listen(&port).start();
        mesh.ok(&["export", &name, "--context", "iad"]);
        let route = json!({ "parentRefs": [{ "name": name }], "rules": [{}] });
        let policy = json!({ "service": name, "mode": "dry-run" });
        teams.expect("200", "iad", "/apply", &apply("Route", &name, &route));
        teams.expect("200", "iad", "/apply", &apply("AccessPolicy", &name, &policy));
        (sidecar, port)
    });
    // its name is in the team's namespace, but its effect is not
    let hidden = json!({ "service": "db.zebra", "mode": "dry-run" });
    teams.expect("200", "iad", "/apply", &apply("AccessPolicy", "hidden.shop", &hidden));
    let token = json!({ "role": "workload", "namespace": "zebra" });
    let token = teams.expect("200", "iad", "/tokens", &token)["id"].as_str().unwrap().to_owned();

    for path in LISTS {
        wait_until(SOON, &format!("{path} has both namespaces"), || {
            sidecars.iter().for_each(|(sidecar, port)| drop(get(sidecar.addr(port), "/")));
            teams.get("iad", path).contains("zebra") && teams.get("shop", path).contains("shop")
        });
    }
    let more = ["/resources/accesspolicy", "/resources/route?limit=1", "/stats/db.shop"];
    for path in LISTS.into_iter().chain(OTHER_LISTS).chain(more) {
        let response = teams.get("shop", path);
        assert!(response.starts_with("200") && !response.contains("zebra"), "{path}: {response}");
    }
    let watch = "services --watch --context shop".split(' ').map(str::to_owned);
    let mut watch = mesh.process("watch", &Vec::from_iter(watch));
    wait_until(SOON, "the watch has begun", || watch.log().contains("db.shop"));

    let mut watched = apply("AccessPolicy", "later.zebra", &hidden);
    watched["watch_seconds"] = 1.into();
    let id = teams.expect("200", "iad", "/apply", &watched)["watch"].as_str().unwrap().to_owned();
    let before = teams.stored();
    let statuses =
        ["iad", "shop"].map(|who| teams.get(who, &format!("/watches/{id}"))[..3].to_owned());
    assert_eq!(statuses, ["200", "404"]);
    for change in mesh.json(&["history", "--context", "iad"]).as_array().unwrap() {
        if change.to_string().contains("zebra") {
            teams.expect("404", "shop", "/undo", &json!({ "revision": change["revision"] }));
        }
    }
    for route in cluster_routes() {
        let (method, path) = route.split_once(' ').unwrap();
        let response = teams.send("shop", method, &path.replace(['{', '}'], ""), &json!({}));
        assert!(response.starts_with("403") && response.contains("whole cluster"), "{response}");
    }
    let objects =
        OBJECT_REQUESTS.map(|(route, path)| (route.split(' ').next().unwrap(), path, json!({})));
    let posts = posts().into_iter().map(|(path, body)| ("POST", path, body));
    let requests = Vec::from_iter(posts.chain(objects));
    let send = |(method, path, body): &(&str, &str, Value), namespace| {
        let body = body.to_string().replace("NS", namespace).parse().unwrap();
        teams.send("shop", method, &path.replace("NS", namespace), &body).replace(namespace, "NS")
    };
    for request in &requests {
        let response = send(request, "zebra");
        assert!(response.starts_with("403"), "{request:?}: {response}");
        assert_eq!(response, send(request, "absent"), "it reveals what exists");
    }
    for path in [&format!("/tokens/{token}"), "/resources/accesspolicy/hidden.shop"] {
        assert!(teams.send("shop", "DELETE", path, &Value::Null).starts_with("403"), "{path}");
    }
    for body in [
        apply("AccessPolicy", "hidden.shop", &json!({ "service": "db.shop" })),
        apply("AccessPolicy", "new.shop", &json!({ "service": "*.*" })),
        apply("EgressPolicy", "new.shop", &json!({ "allNamespaces": true })),
        apply("Attestor", "new.shop", &json!({})),
    ] {
        teams.expect("403", "shop", "/apply", &body);
    }
    teams.expect("403", "shop", "/tokens", &json!({ "role": "gateway" }));
    teams.expect(
        "403",
        "shop",
        "/tokens",
        &json!({ "role": "workload", "namespace": "shop", "account": "edge-causeway" }),
    );
    assert_eq!(teams.stored(), before);

    let misspelt = json!({ "service": "db.shop", "rules": [
        { "action": "allow", "from": [{ "namespace": "zebrra" }] }
    ] });
    let misspelt = apply("AccessPolicy", "typo.shop", &misspelt);
    assert!(teams.expect("200", "iad", "/apply", &misspelt).to_string().contains("zebra"));
    assert!(!teams.expect("200", "shop", "/apply", &misspelt).to_string().contains("zebra"));
    for request in &requests {
        let response = send(request, "shop");
        assert!(response.starts_with("200"), "{request:?}: {response}");
    }
    watch.terminate(SOON);
    assert!(!watch.log().contains("zebra"), "{}", watch.log());
}

#[test]
fn a_namespace_leaves_room_for_others() {
    let teams = Teams::start("limited-quota");
    let policies = |names: std::ops::Range<usize>| {
        let one = |n| {
            apply(
                "AccessPolicy",
                &format!("p{n}.shop"),
                &json!({ "service": format!("s{n}.shop") }),
            )
        };
        json!({ "documents": Value::from_iter(names.map(|n| one(n)["documents"][0].take())) })
    };
    let file = teams.mesh.path("policies.json");
    let apply_all = |names| {
        let documents = policies(names)["documents"].take();
        let text = Vec::from_iter(documents.as_array().unwrap().iter().map(Value::to_string));
        std::fs::write(&file, text.join("\n---\n")).unwrap();
        teams.mesh.run(&["apply", "-f", file.to_str().unwrap(), "--context", "shop"])
    };
    apply_all(0..10).ok();
    apply_all(10..4688).refused(&["namespace shop would have 4688", "its quota is 4687"]);
}

#[test]
fn a_temporary_credential_is_limited_and_not_stored() {
    let teams = Teams::start("temporary-credential");
    let mut request = json!({ "name": "ana", "role": "viewer", "temporary": true });
    teams.expect("400", "iad", "/credentials", &request);
    request["namespaces"] = json!(["bank"]);
    let created = teams.expect("200", "iad", "/credentials", &request);
    let context = std::fs::read_to_string(teams.mesh.path("contexts/shop.toml")).unwrap();
    let own = context.lines().find(|line| line.starts_with("credential")).unwrap();
    let context = context.replace(own, &format!("credential = {}", created["credential"]));
    std::fs::write(teams.mesh.path("contexts/ana.toml"), context).unwrap();
    assert!(teams.get("ana", "/status").contains(r#""namespaces":["bank"]"#));
    teams.expect("403", "ana", "/tokens", &json!({ "role": "workload", "namespace": "bank" }));
    assert!(!teams.get("iad", "/credentials").contains("ana"));
}

#[test]
fn with_the_new_defaults_only_an_admin_gets_the_identity_of_a_gateways_ingress() {
    let mesh = Mesh::new("ingress-token");
    let _iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let file = mesh.path("contexts/ben.toml");
    let create = "credential create ben --role operator --context iad -o";
    mesh.ok(&Vec::from_iter(create.split(' ').chain(file.to_str())));
    let token =
        |account, who| mesh.run(&["token", "create", "--account", account, "--context", who]);
    wait_until(SOON, "it is refused", || token("edge-causeway", "ben").stderr.contains("TLS keys"));
    token("edge", "ben").ok();
    token("edge-causeway", "iad").ok();
}
