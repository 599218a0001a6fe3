//! HTTP/1.1 behaviour that belongs to a connection is the same as without the mesh.

use causeway_test_mesh::{Mesh, SOON, Service, Sidecar};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;

const PORT: &str = "app.shop:80";

/// The next head in lowercase; empty at the end.
fn read_head(stream: &TcpStream) -> String {
    let lines = BufReader::with_capacity(1, stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n").to_lowercase()
}

fn ask(mut stream: &TcpStream, headers: &str) -> String {
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: app\r\n{headers}\r\n").as_bytes()).unwrap();
    read_head(stream)
}

/// Runs `check` with the application's own address, and then through two endpoints.
fn direct_and_meshed(name: &str, application: &Service, check: impl Fn(SocketAddr)) {
    check(application.addr());
    let mesh = Mesh::new(name);
    let iad = mesh.cluster("iad").start();
    let _servers: [Sidecar; 2] =
        ["a", "b"].map(|name| mesh.sidecar(&iad, name).serve(PORT, application.addr()).start());
    mesh.wait_offer("iad", "app.shop", "iad", 2);
    check(mesh.sidecar(&iad, "web").listen(PORT).start().addr(PORT));
}

#[test]
fn a_login_stays_with_its_connection_and_ends_with_it() {
    let (logout, logouts) = mpsc::channel();
    let application = Service::tcp(move |mut stream| {
        let mut user = None;
        while let Some(head) = Some(read_head(&stream)).filter(|head| !head.is_empty()) {
            assert!(!head.contains("causeway-connection"));
            let login = head.lines().find_map(|line| line.strip_prefix("authorization: ntlm "));
            user = login.map(str::to_owned).or(user);
            let name = user.as_deref().unwrap_or("nobody");
            let response = format!("HTTP/1.1 204 No Content\r\nUser: {name}\r\n\r\n");
            stream.write_all(response.as_bytes())?;
        }
        user.into_iter().for_each(|user| logout.send(user).unwrap());
        Ok(())
    });
    direct_and_meshed("pinned", &application, |addr| {
        let clients =
            ["ann", "bob", "nobody"].map(|name| (name, TcpStream::connect(addr).unwrap()));
        for (name, stream) in &clients[..2] {
            ask(stream, &format!("Authorization: NTLM {name}\r\n"));
        }
        for (name, stream) in clients.iter().cycle().take(90) {
            assert!(ask(stream, "").contains(&format!("user: {name}")));
        }
        for (name, stream) in clients.into_iter().take(2) {
            drop(stream);
            assert_eq!(logouts.recv_timeout(SOON).unwrap(), name);
        }
    });
}

#[test]
fn a_426_response_names_the_required_protocols() {
    let application = Service::tcp(|mut stream| {
        read_head(&stream);
        let head = "HTTP/1.1 426 X\r\nConnection: upgrade, close\r\nUpgrade: a/1, websocket";
        write!(stream, "{head}\r\nContent-Length: 0\r\n\r\n")
    });
    direct_and_meshed("upgrade-required", &application, |addr| {
        for headers in ["", "Connection: close\r\n", "Connection: upgrade\r\nUpgrade: b\r\n"] {
            let head = ask(&TcpStream::connect(addr).unwrap(), headers);
            assert!(head.contains("upgrade: a/1, websocket"), "{head}");
            assert!(head.contains("connection: upgrade"), "{head}");
        }
    });
}

#[test]
fn a_malformed_chunk_gets_400_wherever_it_is() {
    let application = Service::tcp(|mut stream| {
        if BufReader::new(&stream).lines().map_while(Result::ok).any(|line| line == "xyz") {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")?;
        }
        Ok(())
    });
    direct_and_meshed("malformed-chunk", &application, |addr| {
        for size in [1, 1 << 20] {
            let body = format!("{size:x}\r\n{}\r\nxyz", "a".repeat(size));
            let rest = format!("Transfer-Encoding: chunked\r\n\r\n{body}");
            let head = ask(&TcpStream::connect(addr).unwrap(), &rest);
            assert!(head.starts_with("http/1.1 400"), "{head}");
        }
    });
}

#[test]
fn a_request_arrives_although_its_client_leaves_at_once() {
    let (deliver, delivered) = mpsc::channel();
    let application = Service::tcp(move |mut stream| {
        if !read_head(&stream).is_empty() {
            deliver.send(std::io::copy(&mut stream, &mut std::io::sink())?).unwrap();
        }
        Ok(())
    });
    direct_and_meshed("fire-and-forget", &application, |addr| {
        for size in [0, 100, 4 << 20] {
            let head = format!("POST / HTTP/1.1\r\nHost: app\r\nContent-Length: {size}\r\n\r\n");
            let request = head + &"a".repeat(size);
            TcpStream::connect(addr).unwrap().write_all(request.as_bytes()).unwrap();
            assert_eq!(delivered.recv_timeout(SOON), Ok(size as u64));
        }
    });
}
