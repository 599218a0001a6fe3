//! The preview and the progress agree with where calls really go.

use super::workloads::{RecordingClient, RecordingServer, call_tcp};
use super::{PAY, preview, query, run};
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use serde_json::json;

#[test]
#[ignore = "slow: run by .ci/slow"]
fn a_zone_is_safe_to_stop_once_its_last_quiet_connection_has_closed() {
    let mesh = Mesh::new("evacuate-safe");
    let iad = mesh.cluster("iad").start();
    let [mut near, far] =
        ["AD-1", "AD-2"].map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    let client = RecordingClient::start(&mesh, &iad, PAY);
    client.wait_served_by(&near);
    let quiet = client.connect();
    assert_eq!(call_tcp(&quiet, 0).unwrap(), near.name());
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 0s").ok();
    wait_until(3 * SOON, "only the connection remains", || {
        let all = query(&mesh, "iad", "evacuations");
        all[0]["progress"]["obstacles"] == json!(["1 open connection: pay.shop"])
    });
    assert_eq!(preview(&mesh, "iad", "--zone AD-1", PAY)["open_connections"], 1);
    run(&mesh, "iad", "evacuate --zone AD-1 --wait-safe 3s -o json")
        .refused(&["1 open connection"]);

    drop(quiet);
    assert!(run(&mesh, "iad", "evacuate --zone AD-1 --wait-safe 1m").ok().contains("safe to stop"));
    near.sidecar.process.kill();
    client.next(50);
    client.assert_all_served(&[&near, &far]);
}

#[test]
fn overlapping_evacuations_are_previewed_as_they_happen() {
    let mesh = Mesh::new("evacuate-overlap");
    let (iad, phx) = mesh.pair(1);
    let [near, _far] = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    let client = RecordingClient::start(&mesh, &iad, PAY);
    let evacuate =
        |context, flags| run(&mesh, context, &format!("evacuate {flags} --ramp 0s")).ok();
    evacuate("iad", "--zone AD-1");
    let notes = preview(&mesh, "iad", "--zone AD-2", PAY)["notes"].to_string();
    assert!(notes.contains("calls can go to zone AD-1 of cluster iad"), "{notes}");
    evacuate("iad", "--zone AD-2");
    client.wait_served_by(&near);
    wait_until(SOON, "the progress has the calls that came back", || {
        let progress = query(&mesh, "iad", "evacuations")[0]["progress"].clone();
        progress["calls_per_second"].as_f64() > Some(1.0)
            && progress["obstacles"][0] == "cannot move: pay.shop"
    });

    // Callers prefer an evacuated cluster to an evacuated zone.
    evacuate("phx", "--cluster phx");
    let abroad = RecordingServer::start(&mesh, &phx, PAY, "AD-1");
    client.wait_served_by(&abroad);
    assert_eq!(preview(&mesh, "iad", "--cluster iad", PAY)["effect"], "moves");

    // They skip the other zone if its cluster is evacuated.
    evacuate("phx", "--cluster phx --undo");
    evacuate("iad", "--cluster iad");
    evacuate("iad", "--zone AD-2 --undo");
    client.wait_served_by(&abroad);
    assert_eq!(preview(&mesh, "iad", "--zone AD-1", PAY)["destinations"], json!(["phx"]));
}

#[test]
fn a_port_that_only_the_evacuated_zone_serves_cannot_move() {
    let mesh = Mesh::new("evacuate-port");
    let iad = mesh.cluster("iad").start();
    let idle = Service::tcp(|_| Ok(()));
    let far = mesh.sidecar(&iad, "far").serve(&format!("{PAY}:80/http"), idle.addr());
    let _far = far.flag("--region", "us-ashburn-1").flag("--zone", "AD-2").start();
    let more_ports = json!({
        "apiVersion": "causeway/v1", "kind": "Service", "metadata": { "name": PAY },
        "spec": { "ports": ["80/http", "7000/opaque", "5300/udp"] },
    });
    let file = mesh.path("service.json");
    std::fs::write(&file, more_ports.to_string()).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    let _near = RecordingServer::start(&mesh, &iad, PAY, "AD-1");
    mesh.wait_offer("iad", PAY, "iad", 2);
    wait_until(SOON, "the preview names the port", || {
        let pay = preview(&mesh, "iad", "--zone AD-1", PAY);
        pay["effect"] == "partly" && pay["notes"].to_string().contains("7000")
    });
}
