//! An ingress with certificates, clients for it, and an application that shows what it receives.

use crate::company_ca::pki::{Issued, Pki};
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, loopback, skip};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use rustls::{ClientConnection, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

pub(super) const WEB: &str = "web.shop:80";
pub(super) const HTTP: u16 = 8080;
pub(super) const HTTPS: u16 = 8443;

pub(super) struct Edge {
    pub(super) iad: Cluster,
    pub(super) pki: Pki,
    pub(super) ip: Ipv4Addr,
    pub(super) mesh: Mesh,
}

impl Edge {
    /// `None` if the test is skipped, because OpenSSL or its `client` is missing.
    pub(super) fn new(name: &str, client: &str) -> Option<Self> {
        if Command::new(client).arg("--version").output().is_err() {
            skip(name, &format!("{client} is not installed"));
            return None;
        }
        let mesh = Mesh::new(name);
        let pki = Pki::new(&mesh)?;
        Some(Self { iad: mesh.cluster("iad").start(), pki, ip: loopback(), mesh })
    }

    /// Issues a certificate for `host` into the files of that name.
    pub(super) fn certify(&self, host: &str, key: &str) -> Issued {
        let issued =
            self.pki.sign(&self.pki.issuing, key, 9, &format!("subjectAltName=DNS:{host}"));
        self.pki.install(host, &issued);
        issued
    }

    /// Starts an ingress with the certificates of `hosts`. In `flags`, `IP` is its address.
    pub(super) fn start(&self, hosts: &[&str], flags: &str) -> Sidecar {
        let mut ingress = self.mesh.sidecar(&self.iad, "ingress");
        for host in hosts {
            let files = ["crt", "key"].map(|extension| self.pki.file(host, extension));
            ingress = ingress.flag("--certificate", &files.join(","));
        }
        let flags = flags.replace("IP", &self.ip.to_string());
        for pair in flags.split_whitespace().collect::<Vec<_>>().chunks(2) {
            ingress = ingress.flag(pair[0], pair[1]);
        }
        ingress.start_ingress()
    }

    pub(super) fn serve(&self, service: &str, app: &Service) -> Sidecar {
        let name = service.split('.').next().unwrap();
        self.mesh.sidecar(&self.iad, name).serve(service, app.addr()).start()
    }

    /// Returns the response with its head, and any error. Every host name leads to the ingress.
    pub(super) fn curl(&self, arguments: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "-m20", "--noproxy", "*", "--cacert", &self.pki.file("root", "crt")]);
        curl.args(["--connect-to", &format!("::{}:", self.ip)]).args(arguments.split_whitespace());
        let done = curl.current_dir(self.mesh.dir()).output().unwrap();
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap().replace('\r', "")
    }

    /// Replaces the route of web.shop with this rule.
    pub(super) fn set_rule(&self, rule: &str) {
        self.apply("Route", &format!("{{ parentRefs: [{{ name: web.shop }}], rules: [{rule}] }}"));
    }

    pub(super) fn connect(&self, port: u16) -> TcpStream {
        let tcp = TcpStream::connect((self.ip, port)).unwrap();
        tcp.set_read_timeout(Some(SOON)).unwrap();
        tcp
    }

    /// Opens a connection for HTTP/1.1 and verifies the certificate.
    pub(super) fn connect_tls(&self, host: &str) -> StreamOwned<ClientConnection, TcpStream> {
        let root = CertificateDer::from_pem_slice(self.pki.root.as_bytes());
        let config = causeway_identity::external_client_config(root).unwrap();
        let tls = ClientConnection::new(config, host.to_owned().try_into().unwrap()).unwrap();
        let mut stream = StreamOwned::new(tls, self.connect(HTTPS));
        stream.conn.complete_io(&mut stream.sock).unwrap();
        stream
    }

    pub(super) fn presents(&self, host: &str, issued: &Issued) -> bool {
        let expected = CertificateDer::from_pem_slice(issued.chain.as_bytes()).unwrap();
        self.connect_tls(host).conn.peer_certificates().unwrap()[0] == expected
    }

    pub(super) fn apply(&self, kind: &str, spec: &str) {
        let head = format!("apiVersion: causeway/v1\nkind: {kind}\nmetadata: {{ name: a.shop }}");
        let file = self.pki.file("document", "yaml");
        std::fs::write(&file, format!("{head}\nspec: {spec}\n")).unwrap();
        self.mesh.ok(&["apply", "-f", &file, "--context", "iad"]);
    }
}

/// Reads a message head, without reading ahead.
pub(super) fn read_head(stream: &mut impl Read) -> io::Result<String> {
    let mut head = String::new();
    let mut reader = BufReader::with_capacity(1, stream);
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// An HTTP/1.1 server that responds with the request. `/endless` never ends, and a WebSocket
/// echoes.
pub(super) fn reflector() -> Service {
    Service::tcp(|mut tcp| {
        socket2::SockRef::from(&tcp).set_send_buffer_size(16 << 10)?;
        let mut reader = BufReader::new(tcp.try_clone()?);
        loop {
            let mut request = read_head(&mut reader)?;
            let is_upgrade = request.contains("upgrade: websocket");
            if is_upgrade {
                tcp.write_all(
                    b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
                )?;
            }
            if request.starts_with("GET /endless") {
                tcp.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
                return io::copy(&mut io::repeat(b'x'), &mut tcp).map(drop);
            } else if is_upgrade {
                return io::copy(&mut reader, &mut tcp).map(drop);
            }
            let length = request
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
            let response =
                format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{request}", request.len());
            tcp.write_all(response.as_bytes())?;
        }
    })
}

pub(super) fn upgrade_request(path: &str) -> Vec<u8> {
    format!(
        "GET {path} HTTP/1.1\r\nhost: a.test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
    )
    .into()
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "no {part:?} in {text:.2000}"));
}
