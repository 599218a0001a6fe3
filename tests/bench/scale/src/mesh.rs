//! A real gateway with many links, and a real sidecar that uses a few of the imported services.

use crate::args::Args;
use crate::fake_cluster::{Counts, Peer};
use crate::imports::{FULL_SYNC_S, SERVICE_BYTES};
use crate::results::Figures;
use crate::{process, services};
use causeway_test_chaos::{Admin, Answer};
use causeway_test_mesh::{Cluster, Mesh, wait_until};
use causeway_wire::join_token::LinkToken;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The services that the sidecar uses.
const USED: u64 = 10;
/// The sidecar's memory goal, in MB.
const SIDECAR_MB: f64 = 24.0;
/// The number of imports at which they dominate a gateway's resident memory. Below it, connections
/// dominate.
const MANY: f64 = 200_000.0;
/// How long to let memory and CPU usage settle, and how long to measure them.
const QUIET: Duration = Duration::from_secs(5);

/// Runs once for each number of sending gateways.
pub(crate) fn run(args: &Args, figures: &mut Figures) {
    for &gateways in &args.gateways {
        one(args, gateways, figures);
    }
}

fn one(args: &Args, gateways: u64, figures: &mut Figures) {
    let mesh = Mesh::new("scale-gateway");
    let runtime = Runtime::new().unwrap();
    let cluster = mesh.cluster("iad").flag("--log", "warn").start();
    let admin = Admin::of("iad", &mesh.path("contexts/iad.toml"));
    let pid = cluster.gateways[0].process.pid();
    let called = if args.spread > 0 { format!(" within {} s", args.spread) } else { String::new() };
    let of = format!("{} x {}, {gateways} gateways each{called}", args.clusters, args.services);
    let count = f64::from(args.clusters) * args.services as f64;
    let counts = Arc::new(Counts::default());
    let peers = link(args, gateways, &runtime, &cluster, &admin, &counts);
    std::thread::sleep(QUIET);

    let resident = process::pss(pid);
    let worked = process::worked(pid);
    let begun = Instant::now();
    let gateway = cluster.gateways[0].overlay();
    let apart = Duration::from_secs(args.spread) / args.clusters;
    for (peer, turn) in peers.iter().zip(0..) {
        for node in 1..=gateways {
            let connection = peer.clone().stay_connected(node, gateway);
            runtime.spawn(async move {
                tokio::time::sleep(apart * turn).await;
                connection.await;
            });
        }
    }
    wait_until(Duration::from_secs(300), "everything is imported", || {
        imports(&admin) as f64 >= count
    });
    let synced = begun.elapsed().as_secs_f64();
    let busy = process::worked(pid).saturating_sub(worked).as_secs_f64();
    let settled = settle(&counts, u64::from(args.clusters) * gateways);
    let worked = process::worked(pid);
    std::thread::sleep(QUIET);
    let rest = (process::worked(pid) - worked).as_secs_f64() / QUIET.as_secs_f64();
    assert!((imports(&admin) as f64 - count).abs() < 0.5, "the number of imports changed");
    let each = (process::pss(pid) - resident) / count;
    figures.record_with_goal(
        format!("{of}: full sync, from the first connection"),
        synced,
        "s",
        FULL_SYNC_S,
    );
    figures.record(format!("{of}: gateway CPU time for the sync"), busy, "s");
    figures.record(
        format!("{of}: until all linked gateways are in sync"),
        (settled - begun).as_secs_f64(),
        "s",
    );
    figures.record(
        format!("{of}: link connections lost until then"),
        counts.lost.load(Relaxed) as f64,
        "",
    );
    figures.record(format!("{of}: snapshots requested"), counts.snapshots.load(Relaxed) as f64, "");
    figures.record(format!("{of}: packets dropped by a full queue"), queue_full(&admin), "");
    let what = format!("{of}: PSS per service");
    if count >= MANY {
        figures.record_with_goal(what, each, "bytes", SERVICE_BYTES)
    } else {
        figures.record(what, each, "bytes")
    }
    figures.record(format!("{of}: gateway PSS"), process::pss(pid) / 1e6, "MB");
    figures.record(format!("{of}: idle gateway CPU"), rest * 1e2, "%");
    sidecar(args, &mesh, &cluster, &counts, &of, figures);
}

/// Creates and links the simulated clusters.
fn link(
    args: &Args,
    gateways: u64,
    runtime: &Runtime,
    cluster: &Cluster,
    admin: &Admin,
    counts: &Arc<Counts>,
) -> Vec<Arc<Peer>> {
    let gateway = cluster.gateways[0].overlay();
    let one = |number| {
        let made = admin.post("/v1/links/invite", &json!({})).done();
        let token: LinkToken =
            made["token"].as_str().expect("a token").parse().expect("a link token");
        let linking = Peer::link(number, args.services, gateways, gateway, &token, counts.clone());
        Arc::new(runtime.block_on(linking))
    };
    (0..args.clusters).map(one).collect()
}

/// Waits until all connections have been up for a while without a loss. Returns when that period
/// began.
fn settle(counts: &Counts, connections: u64) -> Instant {
    let mut since = (Instant::now(), u64::MAX);
    wait_until(Duration::from_secs(300), "all links are connected", || {
        let lost = counts.lost.load(Relaxed);
        if counts.kept.load(Relaxed) < connections || lost != since.1 {
            since = (Instant::now(), lost);
        }
        since.0.elapsed() > QUIET
    });
    since.0
}

fn queue_full(admin: &Admin) -> f64 {
    admin.get("/v1/status").done()["packets"]["dropped"]["queue-full"].as_f64().unwrap_or(0.0)
}

fn imports(admin: &Admin) -> u64 {
    match admin.get("/v1/status") {
        Answer::Done(status) => status["imports"].as_u64().unwrap_or(0),
        // A gateway that is busy with imports may respond slowly.
        _ => 0,
    }
}

/// Measures a sidecar that has the endpoints of every service it uses.
fn sidecar(
    args: &Args,
    mesh: &Mesh,
    cluster: &Cluster,
    counts: &Counts,
    of: &str,
    figures: &mut Figures,
) {
    let mut sidecar = mesh.sidecar(cluster, "web").flag("--log", "warn");
    for number in 0..USED {
        sidecar = sidecar.listen(&format!("{}:80", services::name(0, number)));
    }
    let sidecar = sidecar.start();
    let most = USED * u64::from(services::SHARED.min(args.clusters));
    wait_until(Duration::from_secs(60), "endpoints are sent", || {
        counts.endpoint_lists.load(Relaxed) >= most
    });
    std::thread::sleep(QUIET);
    let resident = process::pss(sidecar.process.pid()) / 1e6;
    figures.record_with_goal(
        format!("{of}: PSS of a sidecar that uses {USED} services"),
        resident,
        "MB",
        SIDECAR_MB,
    );
    figures.record(
        format!("{of}: endpoint lists sent"),
        counts.endpoint_lists.load(Relaxed) as f64,
        "",
    );
}
