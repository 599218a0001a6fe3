//! One application behind real sidecars, with every way to call it.

use super::auth_server::AuthServer;
use super::model::{Call, Check, Outcome, Rule, Scenario, Source, Via, Wire};
use crate::tests::mesh::{Ingress, Node, Pod, SOON, ask};
use crate::tests::requests::{Body, all, field, http, one, text, two};
use causeway_control::CachedRoute;
use causeway_model::{Defaults, Revision, Route};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub(super) struct World {
    pub(super) pod: Pod,
    pub(super) ingress: Ingress,
    pub(super) auth: Arc<AuthServer>,
    mesh: SocketAddr,
    shared_port: SocketAddr,
    routes: AtomicU32,
    _auth_node: Node,
}

impl World {
    /// Starts with a policy that allows everyone.
    pub(super) async fn start(app: SocketAddr) -> Self {
        let pod = Pod::start(app, "plaintext = 'enforce'\nshared-ports = 'enforce'").await;
        let ingress = Ingress::start(&pod, app).await;
        let auth = AuthServer::start().await;
        let serve = format!("serve = 'auth.shop:80={}'", auth.addr);
        let _auth_node = pod.neighbour(3, "auth", &serve).await;
        let mut offer = pod.cluster.offer("auth");
        offer.ports = http();
        offer.endpoints = vec![pod.cluster.endpoint(3)];
        for node in [&pod.server, &ingress.node] {
            node.learns_of("auth.shop", vec![offer.clone()]);
        }
        let mesh = pod.through_mesh("new.shop", 80).await;
        let shared_port = pod.through_mesh("pay.shop", 80).await;
        let world = Self { pod, ingress, auth, mesh, shared_port, routes: 0.into(), _auth_node };
        world.apply(&Scenario { rules: vec![super::model::ALLOW], ..Scenario::default() });
        world
    }

    /// Configures `scenario`, with new counts for its limit.
    pub(super) fn apply(&self, scenario: &Scenario) {
        self.apply_policy(scenario);
        let mut rule = json!({ "name": format!("r{}", self.routes.fetch_add(1, Relaxed)) });
        if let Some(burst) = scenario.burst {
            rule["rateLimit"] = json!({ "requestsPerSecond": 1, "burst": burst, "per": "client" });
        }
        let spec = json!({ "parentRefs": [{ "name": "new.shop" }], "rules": [rule] });
        let route = Arc::new(Route::from_json(&spec.to_string()).unwrap());
        let route = CachedRoute { name: "a.shop".parse().unwrap(), created: Revision(1), route };
        let defaults = if scenario.has_new_defaults { Defaults::V0_3 } else { Defaults::V0_2 };
        for node in [&self.pod.server, &self.ingress.node] {
            node.defaults.send_replace(defaults);
            node.routes.send_modify(|routes| {
                Arc::make_mut(routes).set(&"new.shop".parse().unwrap(), vec![route.clone()].into());
            });
        }
    }

    pub(super) fn apply_policy(&self, scenario: &Scenario) {
        let rules: Vec<_> = scenario.rules.iter().map(rule_document).collect();
        let mut policy = json!({ "service": "new.shop", "rules": rules });
        if scenario.reads_tokens {
            policy["jwt"] = json!([self.auth.issuer()]);
        }
        if let Some(check) = scenario.check {
            let except = json!([{ "paths": ["/public"] }]);
            policy["externalAuth"] = json!({ "server": server_document(check), "except": except });
        }
        let policies = if rules.is_empty() { Vec::new() } else { vec![policy] };
        self.pod.policies(Some(&policies));
        self.ingress.policies(&policies);
    }

    pub(super) fn addr(&self, via: Via, wire: Wire) -> SocketAddr {
        match via {
            Via::Mesh => self.mesh,
            Via::SharedPort => self.shared_port,
            Via::NoSidecar => self.pod.plain,
            Via::Ingress if wire == Wire::Raw => self.ingress.passthrough,
            Via::Ingress => self.ingress.http,
        }
    }

    /// Makes `call` on a new connection, to its end.
    pub(super) async fn call(&self, call: Call) -> Outcome {
        if call.wire == Wire::Raw {
            let sent = [self.ingress.client_hello(), format!("\n{}", call.id).into()].concat();
            let echoed = ask(self.addr(call.via, call.wire), &sent).await;
            return if echoed.ok() == Some(sent) { Outcome::Served } else { Outcome::Denied };
        }
        let response = self.send(call, text("body")).await.unwrap();
        match field(&response, "causeway-reason") {
            "" => {}
            "denied" => return Outcome::Denied,
            "invalid-token" => return Outcome::InvalidToken,
            "rate-limited" => return Outcome::RateLimited,
            "auth-denied" => return Outcome::ServerDenied,
            "auth-unavailable" => return Outcome::ServerFailed,
            _ => panic!("{call:?}: {response:?}"),
        }
        if call.wire == Wire::Upgrade {
            let mut tunnel = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
            tunnel.write_u8(7).await.unwrap();
            assert_eq!(timeout(SOON, tunnel.read_u8()).await.unwrap().unwrap(), 7);
        } else {
            assert_eq!(all(response).await, "body", "{call:?}");
        }
        Outcome::Served
    }

    /// Sends a POST with `body`, or an upgrade, on a new connection.
    pub(super) async fn send(&self, call: Call, body: Body) -> hyper::Result<Response<Incoming>> {
        let addr = self.addr(call.via, call.wire);
        let mut request = Request::post(call.path).header("host", "a.test").header("x-id", call.id);
        for (name, value) in [
            ("cookie", call.cookie.map(|user| format!("session={user}"))),
            ("x-group", call.group.map(String::from)),
            ("authorization", call.token.map(|user| self.auth.bearer(user))),
            ("content-type", (call.wire == Wire::Grpc).then(|| "application/grpc".into())),
        ] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        let response = async {
            match call.wire {
                Wire::Http2 | Wire::Grpc => {
                    let request = request.uri(format!("http://a.test{}", call.path));
                    two(addr).await.send_request(request.body(body).unwrap()).await
                }
                Wire::Upgrade => {
                    let request = request
                        .method("GET")
                        .header("connection", "upgrade")
                        .header("upgrade", "echo");
                    one(addr).await.send_request(request.body(text("")).unwrap()).await
                }
                _ => one(addr).await.send_request(request.body(body).unwrap()).await,
            }
        };
        timeout(SOON, response).await.unwrap()
    }
}

fn rule_document(rule: &Rule) -> Value {
    let from = match rule.from {
        Source::Anyone => json!([{ "namespace": "shop" }, { "cidr": "127.0.0.0/8" }]),
        Source::Account(account) => json!([{ "namespace": "shop", "serviceAccount": account }]),
        Source::Network => json!([{ "cidr": "127.0.0.0/8" }]),
    };
    let action = if rule.allows { "allow" } else { "deny" };
    let mut document = json!({ "action": action, "from": from });
    if let Some(path) = rule.path {
        document["to"] = json!([{ "paths": [path] }]);
    }
    if let Some(group) = rule.group {
        document["when"]["headers"] = json!({ "x-group": [group] });
    }
    if let Some(subject) = rule.subject {
        document["when"]["claims"] = json!({ "sub": [subject] });
    }
    document
}

fn server_document(check: Check) -> Value {
    let backend = json!({ "name": "auth.shop", "port": 80 });
    let returned = match check {
        Check::HttpGroup => json!(["x-group"]),
        Check::HttpGroupAndToken => json!(["x-group", "authorization"]),
        Check::Grpc => return json!({ "protocol": "GRPC", "backendRef": backend, "timeout": "1m" }),
    };
    let http = json!({ "allowedHeaders": ["cookie"], "allowedResponseHeaders": returned });
    json!({ "protocol": "HTTP", "backendRef": backend, "timeout": "1m", "http": http })
}
