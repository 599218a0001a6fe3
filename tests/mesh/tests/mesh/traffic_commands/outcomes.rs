//! How the commands show routes, paths, waiting requests and text that a client chose.

use super::{PAYMENTS, ShopMesh, row, words};
use causeway_test_mesh::{Mesh, SOON, get, wait_until};
use std::io::Write;
use std::net::TcpStream;

#[test]
fn stat_shows_each_route_and_path() {
    let shop = ShopMesh::start("commands-groups");
    let file = shop.mesh.path("route.yaml");
    let route = "{apiVersion: causeway/v1, kind: Route, metadata: {name: pay.shop}, \
        spec: {parentRefs: [{name: payments.shop}], rules: [{timeouts: {request: 30s}}]}}";
    std::fs::write(&file, route).unwrap();
    shop.run(&format!("apply -f {}", file.display())).ok();
    let mut text = String::new();
    wait_until(SOON, "stat lists the route and both paths", || {
        assert_eq!(["/orders/17", "/fail"].map(|path| shop.call(path)), [200, 500]);
        text = shop.run("stat payments.shop").ok();
        ["pay.shop", "GET /orders/{id}", "GET /fail"].iter().all(|name| text.contains(name))
    });
    let shown = |path| {
        let cells = words(text.lines().rfind(|line| line.ends_with(path)).unwrap());
        [1, 6, 7].map(|column| cells[column])
    };
    assert_eq!(shown("GET /orders/{id}"), ["100%", "-", "-"], "{text}");
    assert_eq!(shown("GET /fail"), ["0.0%", "http-500", "application"], "{text}");
}

#[test]
fn a_request_without_a_response_is_shown_with_its_age() {
    let shop = ShopMesh::start("commands-waiting");
    assert_eq!(shop.call("/"), 200);
    let mut client = TcpStream::connect(shop.orders.addr(PAYMENTS)).unwrap();
    client.write_all(b"GET /?hang HTTP/1.1\r\nhost: payments.shop\r\n\r\n").unwrap();
    for command in ["stat", "top --count 1", "edges"] {
        let mut text = String::new();
        wait_until(SOON, "the request is overdue", || {
            text = shop.run(command).ok();
            text.contains("overdue")
        });
        let cells = row(&text, if command == "edges" { "orders.shop" } else { "payments.shop" });
        let [waiting, oldest, _shed] = *cells.last_chunk().unwrap();
        let seconds: f64 = oldest.trim_end_matches('s').parse().unwrap();
        assert!(waiting == "1" && seconds >= 5.0, "{text}");
    }
}

#[test]
fn invisible_characters_in_a_path_are_never_printed() {
    const HIDDEN: [char; 5] = ['\u{202e}', '\u{9b}', '\u{2028}', '\u{3164}', '\u{e0041}'];
    let path = format!("/fail-{}", String::from_iter(HIDDEN));
    let shop = ShopMesh::start("commands-invisible");
    let clients = ["json", "text", "combined"].map(|format| {
        let sidecar = shop.mesh.sidecar(&shop.iad, format).listen(PAYMENTS);
        sidecar.flag("--access-log-format", format).start()
    });
    let formats = ["json", "yaml", "table"];
    let taps =
        formats.map(|format| shop.spawn(&format!("tap-{format}"), &format!("tap -o {format}")));
    let mut outputs = Vec::new();
    wait_until(SOON, "every output has the path", || {
        for client in &clients {
            assert_eq!(get(client.addr(PAYMENTS), &path).unwrap().status, 500);
        }
        outputs = formats
            .map(|format| shop.run(&format!("stat payments.shop -o {format}")).ok())
            .to_vec();
        outputs.extend(clients.iter().map(|client| client.process.log()));
        outputs.extend(taps.iter().map(|tap| tap.log()));
        outputs.iter().all(|text| text.contains("/fail-"))
    });
    outputs.iter().for_each(|text| assert!(!text.contains(HIDDEN), "{text:?}"));
    clients[0].process.wait_access("the same path", |line| line["http.path"] == path);
    // Sidecars replace control characters before they report.
    assert_eq!(taps[0].records()[0]["path"], path.replace('\u{9b}', "?"));
}

#[test]
fn yaml_with_escapes_keeps_its_value() {
    let mesh = Mesh::new("commands-escapes");
    let file = mesh.path("manifest.yaml");
    let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n\
        data:\n  text: |\n    a\u{200d}\u{e0041}\n";
    std::fs::write(&file, manifest).unwrap();
    let text = mesh.ok(&["inject", "--image", "causeway", "-f", file.to_str().unwrap()]);
    assert!(text.contains(r#"text: "a\u200d\U000e0041\n""#), "{text}");
}
