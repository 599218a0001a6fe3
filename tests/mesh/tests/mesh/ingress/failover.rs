//! Changes and faults behind an ingress, under load.

use super::browser::Browser;
use super::fixture::{Edge, WEB, assert_has, read_head};
use crate::company_ca::pki::EC;
use causeway_test_mesh::{Process, SOON, Service, Sidecar, is_measured, wait_until};

const FLAGS: &str = "--https IP:8443=web.shop:80";

/// Runs of h2load, one after the other.
struct LoadLoop(Process);

impl LoadLoop {
    fn start(edge: &Edge, name: &str, flags: &str) -> Self {
        let stop = edge.pki.file("load", "stop");
        let ip = edge.ip;
        let load = format!("h2load {flags} -c 4 -N 20 https://{ip}:8443/ | grep ^requests:");
        Self(Process::shell(
            edge.mesh.dir(),
            name,
            &format!("until [ -e {stop} ]; do {load}; done"),
        ))
    }

    fn wait_progress(&self) {
        let before = self.0.log().lines().count();
        wait_until(SOON, "h2load completes a run", || self.0.log().lines().count() > before + 1);
    }

    fn assert_no_failures(mut self, edge: &Edge) {
        std::fs::write(edge.pki.file("load", "stop"), "").unwrap();
        self.0.wait_exit(SOON);
        let log = self.0.log();
        log.lines().for_each(|run| assert_has(run, &["succeeded, 0 failed, 0 errored, 0 timeout"]));
        let counts = log.lines().map(|run| run.split(' ').nth(1).unwrap().parse::<u64>().unwrap());
        println!("{}: {} requests, 0 failed", self.0.name(), counts.sum::<u64>());
    }
}

fn start_loads(edge: &Edge) -> [LoadLoop; 2] {
    let loads = [("http2", "-n 40 -m 10"), ("http1", "-n 100 --h1")];
    let loads = loads.map(|(name, flags)| LoadLoop::start(edge, name, flags));
    loads.iter().for_each(LoadLoop::wait_progress);
    loads
}

#[test]
fn requests_move_to_another_cluster_when_the_local_backends_are_killed() {
    let Some(edge) = Edge::new("ingress-failover", "h2load") else { return };
    let mesh = &edge.mesh;
    let phx = edge.mesh.cluster("phx").start();
    mesh.link(&edge.iad, &phx);
    let [near, far] = ["near", "far"].map(Browser::site);
    // More than a request has attempts.
    let mut local: [Sidecar; 4] = ["a", "b", "c", "d"]
        .map(|name| mesh.sidecar(&edge.iad, name).serve(WEB, near.addr()).start());
    let _remote = mesh.sidecar(&phx, "remote").serve(WEB, far.addr()).start();
    mesh.ok(&["export", "web.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "web.shop", "phx", 1);
    edge.certify("a.test", EC);
    let _ingress = edge.start(&["a.test"], FLAGS);
    assert_has(&edge.curl("https://a.test:8443"), &["\n\nnear"]);
    let loads = start_loads(&edge);
    let browser = Browser::open(&edge);
    browser.iter().for_each(|browser| browser.wait_for("near"));
    local.iter_mut().for_each(|sidecar| sidecar.process.kill());
    assert_has(&edge.curl("https://a.test:8443"), &["\n\nfar"]);
    browser.into_iter().for_each(|browser| browser.finish("far"));
    loads.iter().for_each(LoadLoop::wait_progress);
    loads.into_iter().for_each(|load| load.assert_no_failures(&edge));
}

#[test]
fn only_an_idempotent_request_is_repeated_after_a_crash_and_only_once() {
    let Some(edge) = Edge::new("ingress-crash", "curl") else { return };
    let (seen, heads) = std::sync::mpsc::channel();
    let app = Service::tcp(move |mut tcp| read_head(&mut tcp).map(|head| drop(seen.send(head))));
    let _web = edge.serve(WEB, &app);
    let rule = "{ backendRefs: [{ name: web.shop }] }";
    edge.apply("Route", &format!("{{ parentRefs: [{{ name: edge.shop }}], rules: [{rule}] }}"));
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80 --http routed@IP:8080=edge.shop:80");
    for host in ["direct", "routed"] {
        for (method, attempts) in [("GET", 2), ("POST", 1)] {
            assert_has(&edge.curl(&format!("-X {method} {host}:8080")), &["upstream-closed"]);
            assert_eq!(heads.try_iter().count(), attempts, "{method} {host}");
        }
    }
    edge.curl("--http2-prior-knowledge -H content-type:application/grpc -d x direct:8080");
    assert_has(&heads.recv_timeout(SOON).unwrap(), &["PRI * HTTP/2.0"]);
}

#[test]
fn route_changes_a_new_certificate_and_a_restart_fail_no_request() {
    let Some(edge) = Edge::new("ingress-changes", "h2load") else { return };
    let apps = ["web", "new"].map(Service::http);
    let _sidecars = [edge.serve(WEB, &apps[0]), edge.serve("new.shop:80", &apps[1])];
    edge.certify("a.test", EC);
    let mut ingress = edge.start(&["a.test"], FLAGS);
    let loads = start_loads(&edge);
    let changes = if is_measured() { 1000 } else { 10 };
    for backend in ["web", "new"].iter().cycle().take(changes) {
        let rule = format!("{{ backendRefs: [{{ name: {backend}.shop }}] }}");
        edge.set_rule(&rule);
    }
    let second = edge.certify("a.test", EC);
    wait_until(SOON, "the new certificate", || edge.presents("a.test", &second));
    assert!(ingress.hot_restart().wait_exit(SOON).success());
    assert_has(&edge.curl("https://a.test:8443"), &["\n\nnew"]);
    loads.iter().for_each(LoadLoop::wait_progress);
    println!("{changes} route changes, a new certificate and a hot restart");
    loads.into_iter().for_each(|load| load.assert_no_failures(&edge));
}
