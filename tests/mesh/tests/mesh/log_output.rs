//! A process keeps working when its log cannot be written, as on a full disk or a closed pipe.

use causeway_test_mesh::{Mesh, Process, SOON, get, loopback, wait_until};

#[test]
fn a_gateway_starts_and_stops_without_a_writable_log() {
    let mesh = Mesh::new("full-log");
    let ip = loopback();
    let line = format!("exec causeway {} 2>/dev/full", mesh.gateway_args("iad", ip).join(" "));
    let mut gateway = Process::shell(mesh.dir(), "gateway", &line);
    wait_until(SOON, "the gateway is ready", || {
        gateway.assert_running();
        get((ip, 7445).into(), "/ready").is_ok_and(|response| response.status == 200)
    });
    assert!(gateway.terminate(SOON).success());
}
