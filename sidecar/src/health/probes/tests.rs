use super::*;
use bytes::Bytes;
use causeway_runtime::{Metrics, Readiness, TelemetryServer};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

/// The address of both the node and the application.
const NODE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

async fn answer(request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let response = Response::builder();
    let has = |name| request.headers().contains_key(name);
    let response = match request.uri().path() {
        "/" if has("x-declared") && !has("x-forwarded-client-cert") => response,
        "/a/moved" => response.status(302).header(LOCATION, "../broken"),
        "/loop" => response.status(302).header(LOCATION, "/loop"),
        "/away" => response.status(302).header(LOCATION, "http://localhost/broken"),
        "/broken" => response.status(500),
        "/grpc.health.v1.Health/Check" => {
            let asked = request.collect().await.unwrap().to_bytes();
            let status = if asked == b"\0\0\0\0\x04\x0a\x02up"[..] { 1 } else { 2 };
            return response.header("grpc-status", 0).body(vec![0, 0, 0, 0, 2, 8, status].into());
        }
        _ => response.status(404),
    };
    response.body("secret".into())
}

/// Starts an application that accepts HTTP/1.1, HTTP/2 and TLS, and returns its port.
async fn application() -> u16 {
    let listener = TcpListener::bind((NODE, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = |tcp: TcpStream| async move {
        let mut first = [0];
        tcp.peek(&mut first).await.unwrap();
        let tls = causeway_identity::tunnel_server_config(b"http/1.1").unwrap();
        let io = match first {
            [0x16] => Either::Left(tokio_rustls::TlsAcceptor::from(tls).accept(tcp).await.unwrap()),
            _ => Either::Right(tcp),
        };
        let service = hyper::service::service_fn(answer);
        let _ =
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(io), service).await;
    };
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(serve(tcp));
        }
    });
    port
}

/// Sends `request` from the node to a sidecar with `settings` and one `probe`. Returns the status.
async fn status(settings: &str, probe: &str, request: &str) -> u16 {
    let server = TelemetryServer::bind((NODE, 0).into(), Metrics::new(), Readiness::new()).unwrap();
    let addr = server.local_addr();
    let text =
        format!("state-dir = 's'\ntelemetry = '{addr}'\ninbound.probes = '{probe}'\n{settings}");
    let config = SidecarConfig::from_toml("x".as_ref(), &text, Default::default()).unwrap();
    tokio::spawn(server.with_routes(probe_routes(&config)).serve(CancellationToken::new()));
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((NODE, 0).into()).unwrap();
    let mut tcp = socket.connect(addr).await.unwrap();
    let mut response = String::new();
    let headers = "connection: close\r\nx-declared: 1\r\nx-forwarded-client-cert: a";
    let request = format!("{request} HTTP/1.1\r\nhost: {addr}\r\n{headers}\r\n\r\n");
    tcp.write_all(request.as_bytes()).await.unwrap();
    let read = tokio::time::timeout(Duration::from_secs(30), tcp.read_to_string(&mut response));
    read.await.unwrap().unwrap();
    assert!(!response.contains("secret"), "{response}");
    response[9..12].parse().unwrap()
}

#[tokio::test]
async fn a_probe_returns_only_the_status() {
    let port = application().await;
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind((NODE, 0).into()).unwrap();
    for (probe, expected) in [
        (format!("tcp:{port}"), 200),
        (format!("tcp:{}", closed.local_addr().unwrap().port()), 503),
        (format!("http:{port}/"), 200),
        (format!("https:{port}/"), 200),
        (format!("https:{port}/broken"), 500),
        (format!("http:{port}/a/moved"), 500),
        (format!("http:{port}/away"), 200),
        (format!("http:{port}/loop"), 503),
        (format!("grpc:{port}/up"), 200),
        (format!("grpc:{port}/down"), 503),
    ] {
        assert_eq!(status("", &probe, "GET /probe/0").await, expected, "{probe}");
    }
}

#[tokio::test]
async fn only_the_node_requests_probes_and_only_declared_ones() {
    let probe = format!("http:{}/", application().await);
    for (mode, node, request, expected) in [
        ("refuse", "127.0.0.9", "GET /probe/0", 200),
        ("refuse", "127.0.0.8", "GET /probe/0", 403),
        ("enforce", "127.0.0.8", "GET /probe/0", 403),
        ("enforce", "127.0.0.9", "GET /probe/1", 404),
        ("enforce", "127.0.0.9", "GET /probe/0/broken", 404),
        ("enforce", "127.0.0.9", "POST /probe/0", 405),
    ] {
        let settings = format!("inbound.plaintext = '{mode}'\nprobe-from = '{node}'");
        assert_eq!(status(&settings, &probe, request).await, expected, "{settings} {request}");
    }
}
