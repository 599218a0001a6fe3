//! A rolling upgrade and a rollback under load cause no failed request.

use super::fixture::{Backend, apply, cli, cli_json};
use super::{Release, Releases};
use crate::traffic::{ConnectionLoad, EchoStream, Traffic};
use causeway_test_mesh::{Cluster, SOON, Sidecar, wait_for, wait_until};
use serde_json::Value;

/// HTTP requests per second.
const RATE: u32 = 50;

/// A client in `iad` that calls two servers in `phx` over HTTP and TCP.
struct LoadedMesh {
    clusters: [Cluster; 2],
    backend: Backend,
    servers: [Sidecar; 2],
    client: Sidecar,
    requests: Traffic,
    connections: ConnectionLoad,
}

#[test]
fn an_upgrade_and_a_rollback_fail_no_request() {
    let Some(Releases { old, new }) = Releases::find("an_upgrade_and_a_rollback_fail_no_request")
    else {
        return;
    };
    let mut mesh = LoadedMesh::start(&old);

    mesh.replace_gateways(&new);
    wait_mix_reported(&new, "iad", "on 1 sidecar");
    mesh.replace_sidecars(&new);
    wait_until(SOON, "the upgrade is complete", || mixed_releases(&new, "iad").is_none());
    // The old release must read what the new one writes to the log. That excludes changes that it
    // does not have, such as credentials or the batch that `apply` writes for several documents.
    let token = cli(&new.mesh, "iad", "token create --account late");
    cli(&new.mesh, "phx", "export pay.shop --to iad");
    cli(&new.mesh, "iad", "link set phx --stale eject");

    mesh.replace_sidecars(&old);
    mesh.replace_gateways(&old);
    assert_eq!(cli_json(&old.mesh, "phx", "exports")[0]["to"][0], "iad");
    let late = old.mesh.sidecar(&mesh.clusters[0], "late").token(&token);
    mesh.backend.wait_reachable(&mesh.backend.called_by(late).start());

    let requests = mesh.requests.done();
    mesh.requests.assert_no_failures();
    let (connections, slowest) = mesh.connections.assert_no_failures();
    println!("{requests} requests and {connections} connections; the slowest took {slowest:?}");
}

/// The cause `mixed-releases`, if `diagnose` reports it.
fn mixed_releases(new: &Release, context: &str) -> Option<Value> {
    let ran = new.mesh.run(&["diagnose", "-o", "json", "--context", context]);
    let diagnosis: Value = serde_json::from_str(&ran.stdout).expect(&ran.stderr);
    let causes = diagnosis["causes"].as_array().unwrap();
    causes.iter().find(|cause| cause["reason"] == "mixed-releases").cloned()
}

/// Waits until `diagnose` reports mixed releases and mentions `text`.
fn wait_mix_reported(new: &Release, context: &str, text: &str) {
    let (cause, _) = wait_for(SOON, &format!("mixed-releases mentions {text:?}"), || {
        mixed_releases(new, context).filter(|cause| cause.to_string().contains(text))
    });
    println!("diagnose at {context}: mixed-releases: {} {}", cause["summary"], cause["detail"]);
}

impl LoadedMesh {
    fn start(release: &Release) -> Self {
        let mesh = &release.mesh;
        let (mut iad, phx) = mesh.pair(3);
        iad.add_forwarder();
        mesh.wait_voters("iad", 3);
        mesh.wait_voters("phx", 3);
        let backend = Backend::start("pay");
        let servers =
            ["pay-1", "pay-2"].map(|name| backend.served_by(mesh.sidecar(&phx, name)).start());
        let client = backend.called_by(mesh.sidecar(&iad, "web")).start();
        apply(mesh, "phx", &[backend.policy()]);
        apply(mesh, "iad", &[backend.route()]);
        cli(mesh, "phx", "export pay.shop");
        mesh.wait_offer("iad", "pay.shop", "phx", 2);
        backend.wait_reachable(&client);
        let requests = Traffic::paced(backend.http_addr(&client), RATE);
        let connections = ConnectionLoad::start(backend.tcp_addr(&client), 2);
        Self { clusters: [iad, phx], backend, servers, client, requests, connections }
    }

    /// Restarts the gateways one at a time. An open connection survives all of them.
    fn replace_gateways(&mut self, release: &Release) {
        let stream = EchoStream::start(self.backend.tcp_addr(&self.client));
        for cluster in &mut self.clusters {
            for (at, gateway) in cluster.gateways.iter_mut().enumerate() {
                let exit = gateway.process.terminate(SOON);
                assert_eq!(exit.code(), Some(0), "{}", gateway.process.tail());
                self.requests.wait_progress(u64::from(RATE / 2));
                gateway.set_binary(&release.binary);
                gateway.restart();
                gateway.wait_ready();
                release.mesh.wait_voters(&gateway.context, 3);
                if release.name == "new" && at == 0 {
                    wait_mix_reported(release, &gateway.context, " runs 0.");
                }
                self.requests.wait_progress(u64::from(RATE));
                stream.wait_progress();
            }
        }
        self.backend.wait_reachable(&self.client);
    }

    /// Restarts the servers one at a time, then hot-restarts the client.
    fn replace_sidecars(&mut self, release: &Release) {
        for server in &mut self.servers {
            assert_eq!(server.process.terminate(SOON).code(), Some(0), "{}", server.process.tail());
            server.set_binary(&release.binary);
            server.restart();
            server.wait_ready();
            let inbound = "direction=\"inbound\"";
            wait_until(SOON, "the restarted server gets connections", || {
                server.scrape().sum("causeway_sidecar_connections_total", inbound) > 0.0
            });
        }
        self.client.set_binary(&release.binary);
        let next = self.client.start_next();
        let mut previous = std::mem::replace(&mut self.client.process, next);
        assert_eq!(previous.wait_exit(SOON).code(), Some(0), "{}", previous.tail());
        self.requests.wait_progress(u64::from(RATE));
        self.connections.wait_progress(20);
        self.backend.wait_reachable(&self.client);
    }
}
