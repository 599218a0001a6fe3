//! Both sidecars count traffic by source and destination.

use causeway_test_mesh::{Mesh, SOON, Service, Sidecar, get, wait_until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

const HTTP: &str = "payments.shop:80";
const TCP: &str = "payments.shop:7";

/// Responds to `GET /STATUS` with that status and five bytes.
fn status_server() -> Service {
    Service::tcp(|mut stream| {
        let mut lines = BufReader::new(stream.try_clone()?).lines().map_while(Result::ok);
        while let Some(request) = lines.next() {
            lines.find(String::is_empty);
            let status = request.get("GET /".len()..).and_then(|rest| rest.get(..3)).unwrap();
            write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: 5\r\n\r\nhello")?;
        }
        Ok(())
    })
}

/// Waits until the series of `name` that contain all `labels` add up to `expected`.
#[track_caller]
fn wait_sum(sidecar: &Sidecar, name: &str, labels: &[&str], expected: f64) {
    let deadline = Instant::now() + SOON;
    loop {
        let scrape = sidecar.scrape();
        let lines = scrape.text().lines().filter(|line| line.split('{').next() == Some(name));
        let lines: Vec<&str> = lines.collect();
        let wanted = lines.iter().filter(|line| labels.iter().all(|label| line.contains(label)));
        let values = wanted.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        if values.reduce(|a, b| a + b) == Some(expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{labels:?} is not {expected}:\n{}", lines.join("\n"));
        sleep(Duration::from_millis(20));
    }
}

/// Checks the counts of three successes, one 404 and two 500s from `web` to `payments.shop`.
#[track_caller]
fn check_requests(sidecar: &Sidecar, direction: &str, reporter: &str) {
    // trust domains have a random part
    let logged = sidecar.process.wait_access("a request", |line| line["http.status"] == 200);
    let source = &logged["src.identity"];
    let destination = &logged["dst.identity"];
    let pair = format!(
        "{{direction=\"{direction}\",protocol=\"http\",\
        source_identity={source},source_workload=\"web\",\
        source_namespace=\"test\",source_cluster=\"iad\",source_region=\"us-ashburn-1\",\
        source_zone=\"AD-1\",destination_service=\"payments.shop\",\
        destination_identity={destination},\
        destination_workload=\"payments\",destination_namespace=\"shop\",\
        destination_cluster=\"phx\",destination_region=\"us-phoenix-1\",destination_zone=\"AD-2\""
    );
    for (name, labels, value) in [
        ("requests_total", r#""2xx",status_code="200",grpc_status="",failure="""#, 3.0),
        ("requests_total", r#""4xx",status_code="404",grpc_status="",failure="""#, 1.0),
        ("requests_total", r#""5xx",status_code="500",grpc_status="",failure="http-500""#, 2.0),
        ("response_seconds_count", "", 6.0),
        ("request_bytes_total", "", 0.0),
        ("response_bytes_total", "", 30.0),
    ] {
        wait_sum(sidecar, &format!("causeway_traffic_{name}"), &[&pair, labels], value);
    }
    let istio = [
        &format!("reporter=\"{reporter}\""),
        r#"source_workload="web",source_workload_namespace="test""#,
        r#"destination_workload="payments",destination_workload_namespace="shop""#,
        r#"destination_cluster="phx",destination_service="payments.shop.svc.cluster.local""#,
        r#"response_code="500""#,
    ];
    wait_sum(sidecar, "istio_requests_total", &istio, 2.0);
    wait_sum(sidecar, "istio_request_duration_milliseconds_count", &istio, 2.0);
    wait_sum(sidecar, "istio_response_bytes_sum", &istio, 10.0);
}

/// Checks the counts of one connection that has carried 1,000 bytes each way.
#[track_caller]
fn check_connection(sidecar: &Sidecar, open: f64) {
    for (name, value) in [
        ("causeway_traffic_connections_total", 1.0),
        ("causeway_traffic_open_connections", open),
        ("causeway_traffic_request_bytes_total", 1000.0),
        ("causeway_traffic_response_bytes_total", 1000.0),
        ("istio_tcp_connections_opened_total", 1.0),
        ("istio_tcp_connections_closed_total", 1.0 - open),
        ("istio_tcp_received_bytes_total", 1000.0),
    ] {
        wait_sum(sidecar, name, &[r#"protocol="tcp""#, r#"destination_cluster="phx""#], value);
    }
}

#[test]
fn both_sidecars_count_traffic_between_two_clusters() {
    let mesh = Mesh::new("traffic-metrics");
    let (iad, phx) = mesh.pair(1);
    let statuses = status_server();
    let echo = Service::echo();
    let pay = mesh.sidecar(&phx, "pay").serve(HTTP, statuses.addr()).serve(TCP, echo.addr());
    let pay = pay.flag("--region", "us-phoenix-1").flag("--zone", "AD-2");
    let pay = pay.flag("--metrics-naming", "istio").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    // The zone is only known once a client has caused the endpoints to cross the link.
    let _first = mesh.sidecar(&iad, "first").listen(HTTP).start();
    wait_until(SOON, "the endpoint is known", || {
        mesh.wait_offer("iad", "payments.shop", "phx", 1)["endpoints"][0]["zone"] == "AD-2"
    });
    let web = mesh.sidecar(&iad, "web").listen(HTTP).listen(TCP).listen("made-up.shop:80");
    let web = web.flag("--metrics-naming", "istio").start();

    for status in [200, 500, 200, 404, 500, 200] {
        assert_eq!(get(web.addr(HTTP), &format!("/{status}")).unwrap().status, status);
    }
    check_requests(&web, "outbound", "source");
    check_requests(&pay, "inbound", "destination");

    let mut stream = TcpStream::connect(web.addr(TCP)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.write_all(&[0; 1000]).unwrap();
    stream.read_exact(&mut [0; 1000]).unwrap();
    [&web, &pay].into_iter().for_each(|sidecar| check_connection(sidecar, 1.0));
    drop(stream);
    [&web, &pay].into_iter().for_each(|sidecar| check_connection(sidecar, 0.0));

    let bytes = "causeway_traffic_cross_region_bytes_total";
    wait_sum(&web, bytes, &[r#"to_region="us-phoenix-1",to_zone="AD-2""#], 1000.0);
    wait_sum(&web, bytes, &[r#"to_region="us-ashburn-1",to_zone="AD-1""#], 1030.0);
    assert_eq!(pay.scrape().sum(bytes, ""), 0.0, "each byte is counted once");

    assert_eq!(get(web.addr("made-up.shop:80"), "/").unwrap().status, 503);
    let unknown = [r#"destination_service="unknown""#, r#"failure="service-unknown""#];
    wait_sum(&web, "causeway_traffic_requests_total", &unknown, 1.0);
}
