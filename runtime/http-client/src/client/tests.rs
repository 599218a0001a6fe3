//! Real sockets on loopback. Only the test's proxy knows [`SERVER`], so no name is resolved.

use super::*;
use crate::connection::read_response;
use bytes::Bytes;
use http::Request;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{RootCertStore, ServerConfig};
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

const SERVER: &str = "login.test:443";
const SOON: Duration = Duration::from_secs(20);
const KEYS: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nkeys";

/// Accepts one connection. The task ends with it, and returns the head of its request.
struct Peer {
    addr: SocketAddr,
    head: JoinHandle<String>,
}

async fn peer<F>(serve: impl FnOnce(TcpStream) -> F + Send + 'static) -> Peer
where
    F: Future<Output = String> + Send,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let head = tokio::spawn(async move { serve(listener.accept().await.unwrap().0).await });
    Peer { addr, head }
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

/// A new certificate for [`SERVER`], and a client that trusts only that.
fn tls_pair() -> (TlsAcceptor, HttpClient) {
    let issued = rcgen::generate_simple_self_signed(["login.test".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let config = ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = HttpClient::new(HttpProtocol::Http1).with_tls(config.into(), "login.test");
    (Arc::new(server).into(), client)
}

/// Sends `response`, and leaves it to the client to close the connection.
async fn server(tls: &TlsAcceptor, response: &str) -> Peer {
    let tls = tls.clone();
    let response = response.to_owned();
    peer(|tcp| async move {
        let Ok(mut stream) = tls.accept(tcp).await else { return String::new() };
        let head = read_head(&mut stream).await;
        let _ = stream.write_all(response.as_bytes()).await;
        let _ = stream.flush().await;
        let _ = stream.read_u8().await;
        head
    })
    .await
}

/// Answers CONNECT with `status`, and relays to `to` if that is 200.
async fn proxy(status: u16, to: SocketAddr) -> Peer {
    peer(move |mut tcp| async move {
        let head = read_head(&mut tcp).await;
        tcp.write_all(format!("HTTP/1.1 {status} me:secret\r\n\r\n").as_bytes()).await.unwrap();
        if status == 200 {
            let _ = copy_bidirectional(&mut tcp, &mut TcpStream::connect(to).await.unwrap()).await;
        }
        head
    })
    .await
}

fn settings(proxy: SocketAddr, no_proxy: &str) -> ProxySettings {
    let environment = |name: &str| match name {
        "HTTPS_PROXY" => Some(format!("http://me:secret@{proxy}")),
        "NO_PROXY" => Some(no_proxy.to_owned()),
        _ => None,
    };
    ProxySettings::new(environment).unwrap()
}

/// A port that is reserved, and refuses connections.
fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = socket.local_addr().unwrap();
    (socket, addr)
}

/// Accepts a body of up to 4 bytes.
async fn get(mut connection: HttpConnection) -> Result<Bytes, HttpClientError> {
    let request = Request::get("https://login.test/keys?a=b").body(Bytes::new()).unwrap();
    Ok(read_response(connection.send(request).await?, 4).await?.into_body())
}

async fn call(
    client: &HttpClient,
    direct: impl Future<Output = Result<HttpConnection, HttpClientError>>,
    proxy: &ProxySettings,
) -> Result<Bytes, HttpClientError> {
    let server = SERVER.parse().unwrap();
    let call =
        client.race_with_proxy(direct, &server, Some(proxy), HttpDeadline::after(SOON * 2), get);
    timeout(SOON, Box::pin(call)).await.expect("the call waits for its deadline")
}

#[tokio::test]
async fn a_blocked_server_is_reached_by_name_and_only_the_proxy_gets_the_password() {
    let (tls, client) = tls_pair();
    let (_reserved, closed) = closed_port();
    for direct in [Either::Left(pending()), Either::Right(client.connect_directly(closed))] {
        let server = server(&tls, KEYS).await;
        let proxy = proxy(200, server.addr).await;
        assert_eq!(call(&client, direct, &settings(proxy.addr, "")).await.unwrap(), "keys");
        assert_eq!(
            proxy.head.await.unwrap(),
            "CONNECT login.test:443 HTTP/1.1\r\nHost: login.test:443\r\n\
             Proxy-Authorization: Basic bWU6c2VjcmV0\r\n\r\n"
        );
        assert_eq!(
            server.head.await.unwrap(),
            "GET /keys?a=b HTTP/1.1\r\nhost: login.test\r\n\r\n"
        );
    }
}

#[tokio::test]
async fn a_slow_direct_connection_succeeds_however_the_proxy_fails() {
    let (tls, client) = tls_pair();
    let (untrusted, _) = tls_pair();
    let block_page = "HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\nblocked";
    for (status, inspector) in [(403, &tls), (407, &tls), (200, &untrusted), (200, &tls)] {
        let proxy = proxy(status, server(inspector, block_page).await.addr).await;
        let settings = settings(proxy.addr, "");
        let direct = async {
            proxy.head.await.unwrap();
            client.connect_directly(server(&tls, KEYS).await.addr).await
        };
        assert_eq!(call(&client, direct, &settings).await.unwrap(), "keys", "{status}");
    }
}

#[tokio::test]
async fn the_failure_of_a_reachable_server_is_final() {
    let (tls, client) = tls_pair();
    let proxy = proxy(200, server(&tls, KEYS).await.addr).await;
    let direct = client.connect_directly(server(&tls, "SSH-2.0\r\n").await.addr).await;
    let error = call(&client, async { direct }, &settings(proxy.addr, "")).await.unwrap_err();
    assert!(matches!(error, HttpClientError::Response(_)), "{error}");
}

#[tokio::test]
async fn no_proxy_and_loopback_never_use_a_proxy_that_would_work() {
    let (tls, client) = tls_pair();
    let (_reserved, closed) = closed_port();
    let settings = settings(proxy(200, server(&tls, KEYS).await.addr).await.addr, ".test");
    let listed = call(&client, client.connect_directly(closed), &settings).await;
    assert!(matches!(listed, Err(HttpClientError::Connect(_))), "{listed:?}");
    let deadline = HttpDeadline::after(SOON);
    let local =
        client.call_with_proxy_fallback(&closed.into(), Some(&settings), deadline, get).await;
    assert!(matches!(local, Err(HttpClientError::Connect(_))), "{local:?}");
}

#[tokio::test]
async fn an_error_has_both_causes_and_no_credentials() {
    let (_, client) = tls_pair();
    let (untrusted, _) = tls_pair();
    let (_reserved, closed) = closed_port();
    for (proxy, text) in [
        (closed, "is unreachable"),
        (proxy(407, closed).await.addr, "rejects the credentials"),
        (proxy(200, server(&untrusted, KEYS).await.addr).await.addr, "connects, but the TLS"),
    ] {
        let error =
            call(&client, client.connect_directly(closed), &settings(proxy, "")).await.unwrap_err();
        let shown = format!("{error} {error:?}");
        assert!(shown.starts_with("cannot connect: Connection refused"), "{shown}");
        assert!(shown.contains(&format!("the proxy {proxy} in HTTPS_PROXY {text}")), "{shown}");
        assert!(!shown.contains("secret") && !shown.contains("bWU6"), "{shown}");
    }
}

#[tokio::test]
async fn the_proxys_failure_is_reported_when_the_direct_connection_times_out() {
    let (_reserved, closed) = closed_port();
    let settings = settings(closed, "");
    let server = SERVER.parse().unwrap();
    let deadline = HttpDeadline::after(Duration::from_secs(1));
    let client = HttpClient::new(HttpProtocol::Http1);
    let error = client
        .race_with_proxy(pending(), &server, Some(&settings), deadline, get)
        .await
        .unwrap_err();
    assert!(error.to_string().starts_with("no response within 1s; the proxy"), "{error}");
}

#[tokio::test]
async fn a_response_beyond_a_limit_fails_and_its_connection_closes() {
    let (tls, client) = tls_pair();
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n";
    let short = Duration::from_millis(200);
    for (response, limit, text) in [
        ("", short, "no response within 200ms"),
        (chunked, short, "no response within 200ms"),
        (&format!("{chunked}2\r\nde\r\n"), SOON, "larger than 4 bytes"),
        (&format!("{chunked}x\r\n"), SOON, "chunk size"),
        (&format!("HTTP/1.1 200 OK\r\nx: {}", "x".repeat(200_000)), SOON, "too large"),
    ] {
        let server = server(&tls, response).await;
        let connection = client.connect_directly(server.addr).await.unwrap();
        let error = HttpDeadline::after(limit).run(get(connection)).await.unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
        timeout(SOON, server.head).await.expect("the connection stays open").unwrap();
    }
}

#[tokio::test]
async fn a_cancelled_http2_request_closes_its_connection() {
    let silent = peer(|mut tcp| async move {
        let preface = read_head(&mut tcp).await;
        let _ = tcp.read_to_end(&mut Vec::new()).await;
        preface
    })
    .await;
    let connection =
        HttpClient::new(HttpProtocol::Http2).connect_directly(silent.addr).await.unwrap();
    HttpDeadline::after(Duration::from_millis(200)).run(get(connection)).await.unwrap_err();
    let preface = timeout(SOON, silent.head).await.expect("the connection stays open").unwrap();
    assert_eq!(preface, "PRI * HTTP/2.0\r\n\r\n");
}

#[tokio::test]
async fn the_next_address_is_tried() {
    let (tls, client) = tls_pair();
    let (_reserved, closed) = closed_port();
    let addrs = [closed, server(&tls, KEYS).await.addr];
    assert_eq!(get(client.connect_directly(&addrs[..]).await.unwrap()).await.unwrap(), "keys");
}
