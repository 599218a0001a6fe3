//! HTTP requests: each is proxied on its own, transparently to both applications.

use super::mesh::{Node, Pair, SOON, Setup, WINDOW, application, ask, echo, pair, until};
use bytes::Bytes;
use causeway_http::{HOP, IDENTITY, REASON};
use causeway_model::PortSet;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub(super) type Body = BoxBody<Bytes, hyper::Error>;

pub(super) fn text(text: impl Into<Bytes>) -> Body {
    Full::new(text.into()).map_err(|never: !| match never {}).boxed()
}

/// Echoes the body and trailers, and reports the request line in a header.
async fn respond(tag: &str, request: Request<Incoming>) -> Response<Body> {
    let asked = format!("{tag} {:?} {} {}", request.version(), request.method(), request.uri());
    let mut fields = request.headers().clone();
    fields.remove("content-length");
    let mut response = match request.uri().path() {
        "/upgrade" => {
            let mut response = Response::new(text(""));
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            tokio::spawn(async move {
                let mut io = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                let mut buffer = [0; 5];
                io.read_exact(&mut buffer).await.unwrap();
                io.write_all(&buffer).await.unwrap();
                io.shutdown().await.unwrap();
            });
            response
        }
        "/missing" => Response::builder().status(404).body(text("no such thing")).unwrap(),
        _ => Response::new(request.into_body().boxed()),
    };
    fields.extend(
        response.headers().clone().into_iter().filter_map(|(name, value)| Some((name?, value))),
    );
    for (name, value) in &fields {
        response.headers_mut().insert(name, value.clone());
    }
    response.headers_mut().insert("x-asked", asked.parse().unwrap());
    if let Some(caller) = fields.get(IDENTITY) {
        response.headers_mut().insert("x-caller", caller.clone());
    }
    response.headers_mut().insert("causeway-reason", "forged".parse().unwrap());
    response
}

/// Starts an HTTP application. Returns its address and a connection counter.
pub(super) async fn web(tag: &'static str) -> (SocketAddr, Arc<AtomicUsize>) {
    web_on(application().await.0, tag)
}

/// Like [`web`], on `listener`.
pub(super) fn web_on(listener: TcpListener, tag: &'static str) -> (SocketAddr, Arc<AtomicUsize>) {
    let addr = listener.local_addr().unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            counted.fetch_add(1, Relaxed);
            tokio::spawn(async move {
                let answer =
                    service_fn(|request| async { Ok::<_, !>(respond(tag, request).await) });
                let builder = auto::Builder::new(TokioExecutor::new());
                let _ = builder.serve_connection_with_upgrades(TokioIo::new(tcp), answer).await;
            });
        }
    });
    (addr, count)
}

pub(super) fn http() -> PortSet {
    PortSet::try_from(vec!["80/http".parse().unwrap()]).unwrap()
}

/// A pair whose port is declared for HTTP.
pub(super) async fn http_pair(upstream: SocketAddr) -> Pair {
    let pair = pair(upstream).await;
    let mut offer = pair.cluster.offer("pay");
    (offer.ports, offer.endpoints) = (http(), vec![pair.cluster.endpoint(2)]);
    pair.client.learns(vec![offer]);
    pair
}

pub(super) async fn one(addr: SocketAddr) -> http1::SendRequest<Body> {
    let tcp = TcpStream::connect(addr).await.unwrap();
    let (sender, connection) = http1::handshake(TokioIo::new(tcp)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender
}

pub(super) async fn two(addr: SocketAddr) -> http2::SendRequest<Body> {
    let tcp = TcpStream::connect(addr).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    let (sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(tcp)).await.unwrap();
    tokio::spawn(connection);
    sender
}

pub(super) fn get(path: &str) -> Request<Body> {
    Request::builder().uri(path).header("host", "pay.shop.mesh").body(text("")).unwrap()
}

pub(super) fn post(path: &str, body: Body) -> Request<Body> {
    let builder = Request::builder().method(Method::POST).uri(path).header("host", "pay.shop.mesh");
    builder.body(body).unwrap()
}

pub(super) fn field<'a>(response: &'a Response<Incoming>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

pub(super) async fn all(response: Response<Incoming>) -> Bytes {
    timeout(SOON, response.into_body().collect()).await.unwrap().unwrap().to_bytes()
}

#[tokio::test]
async fn requests_of_one_connection_are_answered_one_by_one() {
    let (addr, connections) = web("a").await;
    let pair = http_pair(addr).await;
    let mut sender = one(pair.listen).await;
    for turn in 0..50 {
        sender.ready().await.unwrap();
        let said = Bytes::from(vec![b'x'; turn * 2_000]);
        let response = timeout(SOON, sender.send_request(post("/a?b=c", text(said.clone()))))
            .await
            .unwrap()
            .unwrap();
        assert_eq!((response.status(), response.version()), (StatusCode::OK, Version::HTTP_11));
        assert_eq!(field(&response, "x-asked"), "a HTTP/1.1 POST /a?b=c");
        assert_eq!(field(&response, "host"), "pay.shop.mesh");
        assert_eq!(all(response).await, said);
    }
    sender.ready().await.unwrap();
    let response = sender.send_request(get("/missing")).await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
    assert_eq!(all(response).await, "no such thing");
    // A request may arrive before the previous connection is back in the pool.
    let connections = connections.load(Relaxed);
    assert!(connections <= 5, "the application's connection is kept: {connections}");
    for (node, direction) in [(&pair.client, "outbound"), (&pair.server, "inbound")] {
        node.shows(&format!("causeway_sidecar_requests_total{{direction=\"{direction}\"}} 51"))
            .await;
    }
}

#[tokio::test]
async fn large_bodies_arrive_whole_both_ways() {
    let pair = http_pair(web("a").await.0).await;
    let said: Bytes =
        (0..2 << 20).map(|at: u32| at.to_le_bytes()[usize::from(at.is_multiple_of(5))]).collect();
    let mut senders = one(pair.listen).await;
    let response = senders.send_request(post("/", text(said.clone()))).await.unwrap();
    assert!(all(response).await == said);
    let mut sender = two(pair.listen).await;
    let request = Request::post("http://pay.shop.mesh/").body(text(said.clone())).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert!(all(response).await == said);
    let over = "service_request_outcomes_total{direction=\"outbound\"";
    until("both are over, for one reason", || pair.client.metric(over) == 2).await;
    assert!(!pair.client.text().contains("tcp-reset"));
}

#[tokio::test]
async fn grpc_calls_stream_both_ways_and_end_in_trailers() {
    let pair = http_pair(web("a").await.0).await;
    let mut sender = two(pair.listen).await;
    let (say, heard) = mpsc::channel::<Result<Frame<Bytes>, hyper::Error>>(1);
    let stream = futures_util::stream::unfold(heard, |mut heard| async {
        Some((heard.recv().await?, heard))
    });
    let request =
        Request::post("http://pay.shop.mesh/Chat/Talk").header("content-type", "application/grpc");
    let request = request
        .header("te", "trailers")
        .body(BoxBody::new(StreamBody::new(Box::pin(stream))))
        .unwrap();
    let mut response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
    assert_eq!(field(&response, "x-asked"), "a HTTP/2.0 POST http://pay.shop.mesh/Chat/Talk");
    for word in ["one", "two", "three"] {
        say.send(Ok(Frame::data(word.into()))).await.unwrap();
        let frame = timeout(SOON, response.body_mut().frame()).await.unwrap().unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), word);
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    say.send(Ok(Frame::trailers(trailers.clone()))).await.unwrap();
    drop(say);
    let frame = timeout(SOON, response.body_mut().frame()).await.unwrap().unwrap().unwrap();
    assert_eq!(frame.into_trailers().unwrap(), trailers);
}

#[tokio::test]
async fn a_connection_may_upgrade_to_another_protocol() {
    let pair = http_pair(web("a").await.0).await;
    let mut sender = one(pair.listen).await;
    let mut request = get("/upgrade");
    request.headers_mut().insert("connection", "upgrade".parse().unwrap());
    request.headers_mut().insert("upgrade", "echo".parse().unwrap());
    let response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
    assert_eq!((response.status().as_u16(), field(&response, "upgrade")), (101, "echo"));
    let mut io = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    io.write_all(b"hello").await.unwrap();
    let mut back = Vec::new();
    timeout(SOON, io.read_to_end(&mut back)).await.unwrap().unwrap();
    assert_eq!(back, b"hello");
}

#[tokio::test]
async fn mesh_and_identity_headers_cannot_be_forged() {
    let pair = http_pair(web("a").await.0).await;
    let mut sender = one(pair.listen).await;
    let mut request = get("/");
    for (name, value) in [
        ("x-forwarded-client-cert", "URI=spiffe://iad.mesh/ns/shop/sa/root"),
        ("causeway-id", "root"),
    ] {
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    let response = sender.send_request(request).await.unwrap();
    let expected = "By=spiffe://iad.mesh/ns/shop/sa/pay;URI=spiffe://iad.mesh/ns/shop/sa/web";
    assert_eq!(field(&response, "x-caller"), expected);
    assert_eq!((field(&response, "causeway-id"), field(&response, REASON.as_str())), ("", ""));
}

#[tokio::test]
async fn a_head_response_has_a_content_length_and_no_body() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        let (mut tcp, _) = listener.accept().await.unwrap();
        let mut buffer = [0; 1024];
        while tcp.read(&mut buffer).await.unwrap() > 0 {
            tcp.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1234\r\n\r\n").await.unwrap();
        }
    });
    let pair = http_pair(addr).await;
    let mut sender = one(pair.listen).await;
    for _ in 0..2 {
        sender.ready().await.unwrap();
        let request = Request::head("/").header("host", "a").body(text("")).unwrap();
        let response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
        assert_eq!(field(&response, "content-length"), "1234");
        assert!(all(response).await.is_empty());
    }
}

#[tokio::test]
async fn other_protocols_pass_unchanged() {
    let pair = http_pair(echo(b"").await).await;
    assert_eq!(ask(pair.listen, b"\x16\x03\x01hello").await.unwrap(), b"\x16\x03\x01hello");
}

#[tokio::test]
async fn local_responses_give_the_reason() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let pair = http_pair(closed).await;
    let mut sender = one(pair.listen).await;
    let response = timeout(SOON, sender.send_request(get("/"))).await.unwrap().unwrap();
    let said = (
        response.status().as_u16(),
        field(&response, REASON.as_str()),
        field(&response, HOP.as_str()),
    );
    assert_eq!(said, (503, "upstream-refused", "server-sidecar"));
    sender.ready().await.unwrap();
    let mut call = get("/Chat/Talk");
    call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    let response = timeout(SOON, sender.send_request(call)).await.unwrap().unwrap();
    assert_eq!((response.status().as_u16(), field(&response, "grpc-status")), (200, "14"));
}

/// An application that closes the connection after each response, without `connection: close`.
async fn fickle() -> SocketAddr {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                if tcp.read(&mut buffer).await.is_ok_and(|count| count > 0) {
                    let _ = tcp.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
                }
            });
        }
    });
    addr
}

#[tokio::test]
async fn a_closed_pooled_connection_fails_no_request() {
    let pair = http_pair(fickle().await).await;
    let mut sender = one(pair.listen).await;
    for turn in 0..100 {
        sender.ready().await.unwrap();
        let response = timeout(SOON, sender.send_request(get("/"))).await.unwrap().unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{turn}");
        assert_eq!(all(response).await, "ok");
    }
}

/// Another endpoint of the pair's service.
pub(super) async fn another(pair: &Pair, upstream: SocketAddr) -> Node {
    let node = Setup {
        forwarder: &pair.forwarder,
        cluster: &pair.cluster,
        instance: 3,
        account: "pay",
        trusts: &[&pair.cluster],
        upstream: Some(upstream),
        direct: false,
        window: WINDOW,
    };
    let node = node.start().await;
    let mut offer = pair.cluster.offer("pay");
    (offer.ports, offer.endpoints) = (http(), [2, 3].map(|n| pair.cluster.endpoint(n)).to_vec());
    pair.client.learns(vec![offer]);
    node
}

#[tokio::test]
async fn requests_of_one_connection_are_spread_over_the_endpoints() {
    let pair = http_pair(web("a").await.0).await;
    let _other = another(&pair, web("b").await.0).await;
    let mut sender = two(pair.listen).await;
    let mut counts = [0; 2];
    // Their shares follow the latency, so a pause of this thread shifts them for a while.
    let began = std::time::Instant::now();
    while counts.iter().any(|count| *count < 100) {
        assert!(began.elapsed() < SOON, "{counts:?}");
        let request = Request::get("http://pay.shop.mesh/").body(text("")).unwrap();
        let response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
        counts[usize::from(field(&response, "x-asked").starts_with('b'))] += 1;
    }
}

/// An application that closes the connection on each request.
pub(super) async fn crashing() -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, addr) = application().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let _ = tcp.read(&mut [0; 4096]).await;
            counted.fetch_add(1, Relaxed);
        }
    });
    (addr, count)
}

#[tokio::test]
async fn an_application_that_closes_early_is_reported() {
    let pair = http_pair(crashing().await.0).await;
    let mut sender = one(pair.listen).await;
    let response = timeout(SOON, sender.send_request(post("/", text("x")))).await.unwrap().unwrap();
    let said = (
        response.status().as_u16(),
        field(&response, REASON.as_str()),
        field(&response, HOP.as_str()),
    );
    assert_eq!(said, (502, "upstream-closed", "server-sidecar"));
}

#[tokio::test]
async fn a_request_without_a_host_is_refused() {
    let pair = http_pair(web("a").await.0).await;
    let answer = ask(pair.listen, b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let answer = String::from_utf8(answer).unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 400") && answer.contains("causeway-reason: bad-request"),
        "{answer}"
    );
}

/// An application that reads requests and never responds. Returns its address and a request
/// counter.
async fn silent() -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, addr) = application().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let counted = Arc::clone(&counted);
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while tcp.read(&mut buffer).await.is_ok_and(|count| count > 0) {
                    counted.fetch_add(1, Relaxed);
                }
            });
        }
    });
    (addr, count)
}

#[tokio::test]
async fn an_idempotent_request_is_retried_when_its_endpoint_is_gone() {
    let (addr, count) = silent().await;
    let pair = http_pair(addr).await;
    let ask = |request| {
        let listen = pair.listen;
        tokio::spawn(async move { one(listen).await.send_request(request).await.unwrap() })
    };
    let repeated = ask(get("/"));
    let told = ask(post("/", text("pay")));
    until("both requests arrived", || count.load(Relaxed) >= 2).await;
    let _other = another(&pair, web("b").await.0).await;
    pair.server.crash();
    let response = timeout(SOON, repeated).await.unwrap().unwrap();
    assert_eq!((response.status(), &field(&response, "x-asked")[..1]), (StatusCode::OK, "b"));
    let response = timeout(SOON, told).await.unwrap().unwrap();
    let said = (
        response.status().as_u16(),
        field(&response, REASON.as_str()),
        field(&response, HOP.as_str()),
    );
    assert_eq!(said, (503, "going-away", "client-sidecar"));
}

/// The application receives a request on a pooled connection and exits, so the resend finds the
/// port closed.
#[tokio::test]
async fn a_request_fails_over_when_its_application_exits() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let (end, ended) = oneshot::channel::<()>();
    let (arrived, arrival) = oneshot::channel();
    tokio::spawn(async move {
        let mut buffer = [0; 4096];
        let (mut tcp, _) = listener.accept().await.unwrap();
        assert!(tcp.read(&mut buffer).await.unwrap() > 0);
        tcp.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        assert!(tcp.read(&mut buffer).await.unwrap() > 0);
        arrived.send(()).unwrap();
        let _ = ended.await;
    });
    let mut client = one(pair.listen).await;
    assert_eq!(timeout(SOON, client.send_request(get("/"))).await.unwrap().unwrap().status(), 200);
    client.ready().await.unwrap();
    let asked = tokio::spawn(async move { client.send_request(get("/")).await.unwrap() });
    timeout(SOON, arrival).await.unwrap().unwrap();
    let _other = another(&pair, web("b").await.0).await;
    end.send(()).unwrap();
    let response = timeout(SOON, asked).await.unwrap().unwrap();
    assert_eq!((response.status(), &field(&response, "x-asked")[..1]), (StatusCode::OK, "b"));
}

#[tokio::test]
async fn a_body_of_unknown_length_arrives_with_whatever_method() {
    let pair = http_pair(web("a").await.0).await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    let asked = "GET /search HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\nconnection: \
        close\r\n\r\n5\r\nquery\r\n0\r\n\r\n";
    tcp.write_all(asked.as_bytes()).await.unwrap();
    let mut answer = String::new();
    timeout(SOON, tcp.read_to_string(&mut answer)).await.unwrap().unwrap();
    assert!(answer.contains("query"), "{answer}");
}

#[tokio::test]
async fn a_request_is_cancelled_when_its_client_leaves() {
    // An application that reads everything and never responds.
    let (listener, addr) = application().await;
    let (left, mut gone) = mpsc::channel(8);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let left = left.clone();
            tokio::spawn(async move {
                let _ = tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await;
                left.send(()).await
            });
        }
    });
    let pair = http_pair(addr).await;
    let open = |node: &Node, direction: &str| {
        node.metric(&format!("causeway_sidecar_requests_open{{direction=\"{direction}\"}}"))
    };
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    until("the application has it", || open(&pair.server, "inbound") == 1).await;
    drop(tcp);
    timeout(SOON, gone.recv()).await.expect("the application hears of it");
    until("both sidecars forget it", || {
        open(&pair.client, "outbound") == 0 && open(&pair.server, "inbound") == 0
    })
    .await;
}
