//! An authorization server, for HTTP and gRPC, that exchanges a cookie for a group and a token.

use crate::tests::mesh::application;
use crate::tests::requests::{Body, text};
use crate::tests::tokens::Signer;
use causeway_runtime::clock::unix_now;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::Mutex;

/// Each user is in the group of the same name. The token of the last one is invalid.
pub(super) const USERS: [&str; 3] = ["admin", "guest", "expired"];

pub(super) struct AuthServer {
    pub(super) addr: SocketAddr,
    signer: Signer,
    asked: AtomicUsize,
    /// It does not respond while this is locked.
    pub(super) pause: Mutex<()>,
}

impl AuthServer {
    pub(super) async fn start() -> Arc<Self> {
        let (listener, addr) = application().await;
        let server = Arc::new(Self {
            addr,
            signer: Signer::new(),
            asked: 0.into(),
            pause: Mutex::default(),
        });
        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tcp.set_nodelay(true).unwrap();
                let server = Arc::clone(&shared);
                let service = service_fn(move |request| Arc::clone(&server).respond(request));
                tokio::spawn(async move {
                    let builder = auto::Builder::new(TokioExecutor::new());
                    builder.serve_connection(TokioIo::new(tcp), service).await
                });
            }
        });
        server
    }

    /// The number of checks so far.
    pub(super) fn asked(&self) -> usize {
        self.asked.load(Relaxed)
    }

    pub(super) fn issuer(&self) -> Value {
        self.signer.named()
    }

    /// The `Authorization` header of `user`.
    pub(super) fn bearer(&self, user: &str) -> String {
        let expires = if user == "expired" { 1 } else { unix_now() + 600 };
        format!("Bearer {}", self.signer.token(expires, &json!({ "sub": user })))
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, !> {
        self.asked.fetch_add(1, Relaxed);
        drop(self.pause.lock().await);
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let everything = format!("{:?} {body:?}", head.headers);
        let has_cookie = |value: &&str| everything.contains(&format!("session={value}"));
        let headers = USERS
            .into_iter()
            .find(has_cookie)
            .map(|user| [("x-group", user.to_owned()), ("authorization", self.bearer(user))]);
        let mut response = Response::builder();
        if has_cookie(&"crash") {
            return Ok(response.status(500).body(text("")).unwrap());
        }
        if causeway_http::is_grpc(&head.headers) {
            return Ok(response
                .header("grpc-status", 0)
                .body(text(check_response(headers)))
                .unwrap());
        }
        response = response.status(if headers.is_some() { 200 } else { 302 });
        for (name, value) in headers.into_iter().flatten() {
            response = response.header(name, value);
        }
        Ok(response.body(text("")).unwrap())
    }
}

/// Envoy's `CheckResponse` that allows a request with `headers`, or denies it.
fn check_response(headers: Option<[(&str, String); 2]>) -> Vec<u8> {
    let option = |(name, value): (&str, String)| {
        let header = [field(1, name.as_bytes()), field(2, value.as_bytes())].concat();
        field(2, &field(1, &header))
    };
    let message = match headers {
        Some(headers) => field(3, &headers.map(option).concat()),
        // PERMISSION_DENIED
        None => field(1, &[8, 7]),
    };
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat()
}

fn field(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![tag << 3 | 2];
    prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
    bytes.extend(content);
    bytes
}
