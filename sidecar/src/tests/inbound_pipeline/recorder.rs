//! An application that records what it receives, over HTTP/1.1, HTTP/2 or raw TCP.

use crate::tests::mesh::POD;
use crate::tests::requests::{Body, text};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 0x16;

/// Has `ID PATH GROUP` for each request, and the last line of each raw connection.
#[derive(Clone, Default)]
pub(super) struct Recorder(Arc<Mutex<Vec<String>>>);

impl Recorder {
    pub(super) async fn start() -> (Self, SocketAddr) {
        let listener = TcpListener::bind(POD).await.unwrap();
        let addr = listener.local_addr().unwrap();
        (Self::on(listener), addr)
    }

    pub(super) fn on(listener: TcpListener) -> Self {
        let recorder = Self::default();
        let shared = recorder.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(shared.clone().serve(tcp));
            }
        });
        recorder
    }

    /// What has arrived since the last call.
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }

    async fn serve(self, mut tcp: TcpStream) -> io::Result<()> {
        tcp.set_nodelay(true)?;
        let mut first = [0];
        tcp.peek(&mut first).await?;
        if first == [HANDSHAKE] {
            let mut bytes = Vec::new();
            // a connection that is reset has arrived too
            let _ = tcp.read_to_end(&mut bytes).await;
            self.0.lock().extend(String::from_utf8_lossy(&bytes).lines().last().map(String::from));
            return tcp.write_all(&bytes).await;
        }
        let service =
            service_fn(move |request| std::future::ready(Ok::<_, !>(self.respond(request))));
        let builder = auto::Builder::new(TokioExecutor::new());
        builder
            .serve_connection_with_upgrades(TokioIo::new(tcp), service)
            .await
            .map_err(io::Error::other)
    }

    fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let header = |name| {
            let values = request.headers().get_all(name).iter();
            values.map(|value| value.to_str().unwrap()).collect::<Vec<_>>().join(",")
        };
        let path = request.uri().path();
        self.0.lock().push(format!("{} {path} {}", header("x-id"), header("x-group")));
        if path == "/early" {
            tokio::spawn(request.into_body().collect());
            return Response::new(text(""));
        }
        if !request.headers().contains_key("upgrade") {
            return Response::new(request.into_body().boxed());
        }
        tokio::spawn(async move {
            let tunnel = hyper::upgrade::on(request).await.map_err(io::Error::other)?;
            let (mut read, mut write) = tokio::io::split(TokioIo::new(tunnel));
            tokio::io::copy(&mut read, &mut write).await
        });
        let response = Response::builder().status(101).header("connection", "upgrade");
        response.header("upgrade", "echo").body(text("")).unwrap()
    }
}
