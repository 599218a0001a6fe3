//! A test issuer of end-user tokens, and the server that publishes its keys.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use causeway_identity::{ClusterCa, KeyPair, certificate_pem, web_server_config};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

/// The default `iss` claim.
pub(crate) const ISSUER: &str = "https://login.example";

/// An issuer with one key.
pub(crate) struct Signer {
    key: EcdsaKeyPair,
    /// The key ID, if any.
    kid: Option<&'static str>,
}

impl Signer {
    pub(crate) fn new() -> Self {
        Self { key: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap(), kid: None }
    }

    pub(crate) fn called(kid: &'static str) -> Self {
        Self { kid: Some(kid), ..Self::new() }
    }

    /// The issuer entry for an access policy, with the key inline.
    pub(crate) fn named(&self) -> Value {
        json!({ "issuer": ISSUER, "jwks": keys(&[self]) })
    }

    fn jwk(&self) -> Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| BASE64URL_NOPAD.encode(part));
        json!({ "kty": "EC", "kid": self.kid, "crv": "P-256", "x": x, "y": y })
    }

    /// Signs a token that expires at Unix time `exp`.
    pub(crate) fn token(&self, exp: u64, claims: &Value) -> String {
        let mut all = json!({ "iss": ISSUER, "exp": exp });
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let parts = [json!({ "alg": "ES256", "kid": self.kid }), all]
            .map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
        let signed = parts.join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
    }
}

/// The key set of `signers`.
pub(crate) fn keys(signers: &[&Signer]) -> Value {
    json!({ "keys": signers.iter().map(|signer| signer.jwk()).collect::<Vec<_>>() })
}

/// An HTTPS server that publishes keys. Its certificate comes from its own CA.
pub(crate) struct Login {
    addr: SocketAddr,
    /// The raw response. If it is empty, the server sends nothing.
    answer: Arc<Mutex<Vec<u8>>>,
    /// The arrival time of each request.
    asked: Arc<Mutex<Vec<Instant>>>,
    dir: TempDir,
    _serving: AbortOnDropHandle<()>,
}

impl Login {
    pub(crate) async fn start(signers: &[&Signer]) -> Self {
        let ca = ClusterCa::create(&"login.example".parse().unwrap(), SystemTime::now()).unwrap();
        let key = KeyPair::generate().unwrap();
        let hour = Duration::from_secs(3600);
        let names = ["localhost".to_owned()];
        let chain = ca.sign_web(&key.csr().unwrap(), &names, SystemTime::now(), hour).unwrap();
        let tls = TlsAcceptor::from(web_server_config(chain, &key).unwrap());
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca.pem"), certificate_pem(ca.root_der())).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let answer: Arc<Mutex<Vec<u8>>> = Arc::default();
        let asked: Arc<Mutex<Vec<Instant>>> = Arc::default();
        let says = Arc::clone(&answer);
        let notes = Arc::clone(&asked);
        let serving = tokio::spawn(async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                let tls = tls.clone();
                let says = Arc::clone(&says);
                let notes = Arc::clone(&notes);
                tokio::spawn(async move {
                    let Ok(mut tls) = tls.accept(tcp).await else { return };
                    let _ = tls.read(&mut [0; 4096]).await;
                    notes.lock().unwrap().push(Instant::now());
                    let answer: Vec<u8> = says.lock().unwrap().clone();
                    // The client may close the connection before it has read everything.
                    let _ = tls.write_all(&answer).await;
                    let _ = tls.read(&mut [0]).await;
                });
            }
        });
        let login = Self { addr, answer, asked, dir, _serving: AbortOnDropHandle::new(serving) };
        login.publish(signers);
        login
    }

    /// Serves the keys of `signers` for subsequent requests.
    pub(crate) fn publish(&self, signers: &[&Signer]) {
        self.say("200 OK", &keys(signers).to_string());
    }

    /// Sets the response for subsequent requests.
    pub(crate) fn say(&self, status: &str, body: &str) {
        let length = body.len();
        self.say_raw(format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}"));
    }

    pub(crate) fn say_raw(&self, answer: impl Into<Vec<u8>>) {
        *self.answer.lock().unwrap() = answer.into();
    }

    /// The number of requests received.
    pub(crate) fn asked(&self) -> usize {
        self.asked_at().len()
    }

    pub(crate) fn asked_at(&self) -> Vec<Instant> {
        self.asked.lock().unwrap().clone()
    }

    pub(crate) fn uri(&self) -> String {
        format!("https://localhost:{}/keys?a=b", self.addr.port())
    }

    /// The path of the CA certificate.
    pub(crate) fn ca_file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// The issuer entry for an access policy, with the URI of this server.
    pub(crate) fn named(&self) -> Value {
        json!({ "issuer": ISSUER, "jwksUri": self.uri() })
    }
}
