//! Services with a small replica beside the client and a large one in another region.

use super::replica::Replica;
use crate::open_loop::{Call, OpenLoopLoad, counts};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, get, wait_until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

/// Intervals between calls: half of the near replica's capacity, and two and a half times it.
pub(crate) const LIGHT: Duration = Duration::from_millis(200);
pub(crate) const HEAVY: Duration = Duration::from_millis(40);
/// A replica must get its calls back within a minute. The rest is for a busy machine.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) struct TwoRegions {
    /// One for each port.
    pub(crate) near: Vec<Replica>,
    /// The client's address for each port.
    pub(crate) addrs: Vec<SocketAddr>,
    _far: Replica,
    _sidecars: [Sidecar; 3],
    _clusters: [Cluster; 2],
    // Dropped last, because its directory holds the logs.
    mesh: Mesh,
}

impl TwoRegions {
    /// `ports` are like `pool.test:80/http`.
    pub(crate) fn start(mesh: &Mesh, ports: &[&str]) -> Self {
        Self::start_mixed(mesh, mesh, mesh, ports)
    }

    /// Runs the gateways with the binary of `mesh`, and the sidecars with the other two.
    pub(crate) fn start_mixed(mesh: &Mesh, clients: &Mesh, servers: &Mesh, ports: &[&str]) -> Self {
        let (iad, phx) = mesh.pair(1);
        let near: Vec<_> = ports.iter().map(|_| Replica::start("near", 2)).collect();
        let far = Replica::start("far", 1000);
        let targets: Vec<_> = ports.iter().map(|port| port.split_once('/').unwrap().0).collect();
        let mut near_sidecar = servers.sidecar(&iad, "near");
        let mut far_sidecar = servers.sidecar(&phx, "far");
        for (port, replica) in ports.iter().zip(&near) {
            near_sidecar = near_sidecar.serve(port, replica.addr());
            far_sidecar = far_sidecar.serve(port, far.addr());
        }
        let near_sidecar = near_sidecar.start();
        let far_sidecar = far_sidecar.start();
        let mut client = clients.sidecar(&iad, "client");
        for target in &targets {
            let service = target.split_once(':').unwrap().0;
            mesh.ok(&["export", service, "--context", "phx"]);
            mesh.wait_offer("iad", service, "iad", 1);
            mesh.wait_offer("iad", service, "phx", 1);
            client = client.listen(target);
        }
        let client = client.start();
        Self {
            near,
            addrs: targets.iter().map(|target| client.addr(target)).collect(),
            _far: far,
            _sidecars: [client, near_sidecar, far_sidecar],
            _clusters: [iad, phx],
            mesh: mesh.clone(),
        }
    }

    /// Applies a route with this rule. It also redirects `/routed`, for [`wait_routed`].
    pub(crate) fn route(&self, service: &str, rule: &Value) {
        let marker = json!({
            "matches": [{ "path": { "type": "Exact", "value": "/routed" } }],
            "filters": [{ "requestRedirect": { "hostname": "routed.test", "statusCode": 301 } }],
        });
        let route = json!({
            "apiVersion": "causeway/v1",
            "kind": "Route",
            "metadata": { "name": service },
            "spec": { "parentRefs": [{ "name": service }], "rules": [marker, rule] },
        });
        apply(&self.mesh, "iad", &route);
    }
}

/// Applies a policy that denies `/denied`, under a name that only `cluster` uses.
pub(crate) fn deny_path(mesh: &Mesh, cluster: &str, service: &str) {
    let rules =
        json!([{ "action": "deny", "to": [{ "paths": ["/denied"] }] }, { "action": "allow" }]);
    let policy = json!({
        "apiVersion": "causeway/v1",
        "kind": "AccessPolicy",
        "metadata": { "name": format!("{cluster}.test") },
        "spec": { "service": service, "rules": rules },
    });
    apply(mesh, cluster, &policy);
}

fn apply(mesh: &Mesh, cluster: &str, document: &Value) {
    let file = mesh.path("document.yaml");
    std::fs::write(&file, document.to_string()).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", cluster]);
}

pub(crate) fn wait_routed(addr: SocketAddr) {
    wait_until(SOON, "the client has the route", || {
        get(addr, "/routed").is_ok_and(|response| response.status == 301)
    });
}

/// How a series of calls ended, as the client saw it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Served {
    pub(crate) near: usize,
    pub(crate) far: usize,
    pub(crate) failed: usize,
}

impl Served {
    pub(crate) fn of(calls: &[Call]) -> Self {
        let counts = counts(calls);
        let [near, far] = ["near", "far"].map(|name| counts.get(name).copied().unwrap_or(0));
        Self { near, far, failed: calls.len() - near - far }
    }

    pub(crate) fn is_local(self) -> bool {
        self.far == 0 && self.failed == 0
    }

    /// Whether the excess of [`HEAVY`] has left, while the near replica still does its part.
    pub(crate) fn is_overflow(self) -> bool {
        self.failed == 0 && self.far >= self.near && self.near * 4 >= self.far
    }
}

/// Waits for a batch of `size` consecutive new calls that is as expected. A total would not do: on
/// a busy machine, a sidecar that is suspect for a moment also diverts calls.
#[track_caller]
pub(crate) fn wait_for_batch(
    load: &OpenLoopLoad,
    size: usize,
    what: &str,
    is_expected: impl Fn(Served) -> bool,
) {
    let mut first = load.so_far().len();
    wait_until(SETTLE_TIMEOUT, what, || {
        let Some(served) = load.so_far().get(first..first + size).map(Served::of) else {
            return false;
        };
        first += size;
        println!("{what}: {served:?}");
        is_expected(served)
    });
}

/// Sends a light load until the near replicas serve all of it.
#[track_caller]
pub(crate) fn wait_local(addrs: &[SocketAddr]) {
    let load = OpenLoopLoad::start(addrs, LIGHT);
    wait_for_batch(&load, 15 * addrs.len(), "a light load stays local", Served::is_local);
    load.end();
}
