//! Shed calls, calls that leave their zone or region, and their bytes, from sidecars to commands.

use causeway_test_mesh::{Gateway, Mesh, SOON, Service, Sidecar, get, wait_for, wait_until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};

pub(crate) const PAY: &str = "pay.shop:80";
const HEADER_BYTES: usize = 30_000;

/// Sheds the requests for `/busy`. Its responses have a large header and no body.
pub(crate) fn shedding_server() -> Service {
    Service::tcp(|mut stream| {
        let padding = "x".repeat(HEADER_BYTES);
        let mut lines = BufReader::new(stream.try_clone()?).lines().map_while(Result::ok);
        while let Some(request) = lines.next() {
            lines.find(String::is_empty);
            let status = if request.contains("/busy") { 429 } else { 200 };
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\nx: {padding}\r\n\r\n");
            stream.write_all(head.as_bytes())?;
        }
        Ok(())
    })
}

/// Makes four requests per round, of which three are shed.
pub(crate) fn call(client: &Sidecar, rounds: usize) {
    for (path, status) in
        [("/", 200), ("/busy", 429), ("/busy", 429), ("/busy", 429)].repeat(rounds)
    {
        assert_eq!(get(client.addr(PAY), path).unwrap().status, status);
    }
}

/// Waits until `gateway` has counted `requests` to the only service, and returns their summary.
#[track_caller]
pub(crate) fn wait_requests(mesh: &Mesh, gateway: &Gateway, requests: u64) -> Value {
    let what = format!("{} counts {requests} requests", gateway.context);
    let (traffic, _) = wait_for(SOON, &what, || {
        let stats = mesh.json(&["stat", "--window", "1h", "--context", &gateway.context]);
        let traffic = &stats["services"][0]["traffic"];
        (traffic["requests"] == requests).then(|| traffic.clone())
    });
    traffic
}

/// What the gateway's socket has received for others, with IPv4 and UDP headers. Nearly all of its
/// own packets are probes of 64 bytes.
fn forwarded_bytes(gateway: &Gateway) -> f64 {
    let scrape = gateway.scrape();
    let forwarded = scrape.sum("causeway_forwarder_packets_forwarded_total", "");
    let own = scrape.sum("causeway_forwarder_packets_received_total", "") - forwarded;
    scrape.sum("causeway_forwarder_bytes_received_total", "") - 64.0 * own + 28.0 * forwarded
}

#[track_caller]
fn assert_has_row(text: &str, cells: &[&str]) {
    let has_all = |line: &str| cells.iter().all(|cell| line.split(' ').any(|word| word == *cell));
    assert!(text.lines().any(has_all), "no row has {cells:?}:\n{text}");
}

#[test]
fn every_gateway_shows_shed_calls_spills_and_the_bytes_that_were_forwarded() {
    let mesh = Mesh::new("cross-zone-traffic");
    let iad = mesh.cluster("iad").start();
    let phx = mesh.cluster("phx").gateways(2).start();
    mesh.link(&iad, &phx);
    let application = shedding_server();
    let _pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80/http", application.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    let near = mesh.sidecar(&phx, "near").listen(PAY);
    let near = near.flag("--region", "us-phoenix-1").flag("--zone", "AD-2").start();
    let far = mesh.sidecar(&iad, "far").listen(PAY).start();
    call(&near, 5);
    // This gateway sees each packet of the calls once.
    let before = forwarded_bytes(&iad.gateways[0]);
    call(&far, 50);
    let forwarded = forwarded_bytes(&iad.gateways[0]) - before;
    let is_forwarded = |bytes: f64| {
        println!("counted {bytes} bytes, forwarded {forwarded}");
        (bytes / forwarded - 1.0).abs() < 0.03
    };

    for gateway in iad.gateways.iter().chain(&phx.gateways) {
        let traffic = wait_requests(&mesh, gateway, 220);
        assert_eq!(
            [&traffic["shed_requests"], &traffic["success_ratio"]],
            [&json!(165), &json!(1.0)]
        );
        let command = ["stat", "--locality", "--window", "1h", "--context", &gateway.context];
        let in_region = if gateway.context == "iad" { 0.0 } else { 20.0 * HEADER_BYTES as f64 };
        wait_until(SOON, &format!("{} has counted the packets", gateway.context), || {
            let found = mesh.json(&command);
            let [server, caller] = found["namespaces"].as_array().unwrap().as_slice() else {
                return false;
            };
            let sent =
                |field: &str| server[field].as_f64().unwrap() + caller[field].as_f64().unwrap();
            server["namespace"] == "shop"
                && is_forwarded(sent("cross_region_bytes"))
                && (in_region..=in_region * 1.5).contains(&sent("cross_zone_bytes"))
        });
    }
    let metrics = far.scrape();
    assert!(is_forwarded(metrics.sum("causeway_traffic_wire_bytes_total", "boundary=\"region\"")));
    assert_eq!(metrics.sum("causeway_traffic_cross_region_bytes_total", ""), 0.0, "only bodies");

    let text = mesh.ok(&["stat", "pay.shop", "--window", "1h", "--context", "iad"]);
    assert_has_row(&text, &["pay.shop", "1/1", "shedding", "75.0%"]);
    assert_has_row(&text, &["region", "no-endpoint", "200", "100%", "phx"]);
    let text = mesh.ok(&["stat", "--locality", "--window", "1h", "--context", "phx"]);
    assert_has_row(&text, &["zone", "no-endpoint", "20", "100%", "pay.shop"]);
    assert_has_row(&text, &["test", "us-phoenix-1/AD-2", "us-phoenix-1/AD-1"]);
    wait_until(SOON, "the diagnosis names the service", || {
        call(&far, 1);
        mesh.run(&["diagnose", "--context", "iad"]).stdout.contains("pay.shop in phx sheds")
    });
}
