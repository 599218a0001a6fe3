//! A Kubernetes API server with fixed answers, and a kubeconfig for it.

use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use tungstenite::protocol::{Message, Role, WebSocket};

pub(crate) struct MockApiServer {
    pub(crate) addr: SocketAddr,
    pub(crate) dir: tempfile::TempDir,
    /// The entries of the kubeconfig.
    pub(crate) cluster: Value,
    pub(crate) user: Value,
    /// The heads of all requests.
    pub(crate) requests: Arc<Mutex<String>>,
}

impl MockApiServer {
    /// Responds with the value of the first pair whose string is in the request's head, and forbids
    /// other requests. For a port forward, the value is what the pod sends.
    pub(crate) fn start(answers: &[(&str, Value)]) -> Self {
        Self::with_certificate(answers, |_| {})
    }

    /// The certificate is self-signed and marked as a CA, unless `change` alters that.
    pub(crate) fn with_certificate(
        answers: &[(&str, Value)],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = CertificateParams::new(["api.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let chain = vec![certificate.der().clone()];
        let key = key.serialize_der().try_into();
        let tls = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = Arc::new(tls.with_single_cert(chain, key.unwrap()).unwrap());
        let answers: Vec<_> =
            answers.iter().map(|(part, answer)| (part.to_string(), answer.clone())).collect();
        let requests = Arc::<Mutex<String>>::default();
        let log = requests.clone();
        let addr = serve(move |tcp| {
            let stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), tcp);
            respond(BufReader::new(stream), &answers, &log)
        });
        let root = data_encoding::BASE64.encode(certificate.pem().as_bytes());
        let cluster = json!({
            "server": format!("https://{addr}"),
            "tls-server-name": "api.test",
            "certificate-authority-data": root,
        });
        Self { addr, dir: tempfile::tempdir().unwrap(), cluster, user: json!({}), requests }
    }

    /// The binary, without `kubectl`. Its kubeconfig is merged from three files and a missing one.
    pub(crate) fn command(&self) -> Command {
        let context = json!({ "cluster": "phx", "user": "phx" });
        let mut paths = vec![self.dir.path().join("missing")];
        for (key, entry) in
            [("cluster", &self.cluster), ("user", &self.user), ("context", &context)]
        {
            let file = json!({ format!("{key}s"): [{ "name": "phx", key: entry }] });
            paths.push(self.dir.path().join(key));
            std::fs::write(paths.last().unwrap(), file.to_string()).unwrap();
        }
        let mut command = crate::binary();
        command.env_clear().env("PATH", self.dir.path());
        command.env("KUBECONFIG", std::env::join_paths(paths).unwrap());
        command
    }
}

/// Serves each connection to the returned address on its own thread.
pub(crate) fn serve(
    handler: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for tcp in listener.incoming().flatten() {
            let handler = handler.clone();
            std::thread::spawn(move || handler(tcp));
        }
    });
    addr
}

pub(crate) fn read_head(stream: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    Ok(percent_encoding::percent_decode_str(&head).decode_utf8_lossy().into_owned())
}

fn respond(
    mut stream: BufReader<impl Read + Write>,
    answers: &[(String, Value)],
    log: &Mutex<String>,
) -> io::Result<()> {
    let head = read_head(&mut stream)?;
    log.lock().push_str(&head);
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let length = header("content-length: ").map_or(0, |length| length.parse().unwrap());
    stream.read_exact(&mut vec![0; length])?;
    let message = "this is forbidden: User \"ana\" cannot do it";
    let forbidden = json!({ "code": 403, "reason": "Forbidden", "message": message });
    let answer = answers.iter().find(|(part, _)| head.contains(part));
    let answer = answer.map_or(&forbidden, |(_, answer)| answer);
    let body = answer.as_str().map_or(answer.to_string(), str::to_owned);
    let code = answer["code"].as_u64().unwrap_or(200);
    let length = body.len();
    match header("sec-websocket-key: ") {
        Some(key) if code == 200 => {
            forward(stream.into_inner(), key, &body).map_err(io::Error::other)
        }
        _ => write!(
            stream.get_mut(),
            "HTTP/1.1 {code} \r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        ),
    }
}

/// Accepts a port forward, and responds to its data with `reply`.
fn forward(mut stream: impl Read + Write, key: &str, reply: &str) -> tungstenite::Result<()> {
    let accept = tungstenite::handshake::derive_accept_key(key.as_bytes());
    write!(
        stream,
        "HTTP/1.1 101 \r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-protocol: v4.channel.k8s.io\r\nsec-websocket-accept: {accept}\r\n\r\n"
    )?;
    let mut socket = WebSocket::from_raw_socket(stream, Role::Server, None);
    let data = |bytes: &[u8]| Message::binary([&[0], bytes].concat());
    socket.send(data(&7444_u16.to_le_bytes()))?;
    while socket.read()?.is_binary() {
        socket.send(data(reply.as_bytes()))?;
    }
    Ok(())
}
