//! Test servers that reply with their name, and clients that are unaware of the mesh. Servers run
//! until the test process ends; their sockets stay in the namespace that created them.

use causeway_capture::original_destination;
use socket2::{Domain, Socket, Type};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

/// Timeout for every operation.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);

/// Replies to every connection to `addr` with `name`.
pub(crate) fn serve(addr: &str, name: &'static str) {
    let listener = TcpListener::bind(addr).unwrap_or_else(|error| panic!("{addr}: {error}"));
    thread::spawn(move || {
        for tcp in listener.incoming() {
            tcp.unwrap().write_all(name.as_bytes()).unwrap();
        }
    });
}

/// Replies to every connection to `addr` with its original destination.
pub(crate) fn serve_captured(addr: &str) {
    let listener = TcpListener::bind(addr).unwrap_or_else(|error| panic!("{addr}: {error}"));
    thread::spawn(move || {
        for tcp in listener.incoming() {
            let mut tcp = tcp.unwrap();
            let said = match original_destination(&tcp) {
                Ok(original) => format!("captured {original}"),
                Err(error) => format!("not captured: {:?}", error.kind()),
            };
            tcp.write_all(said.as_bytes()).unwrap();
        }
    });
}

/// Replies to every datagram to `addr` with `name`.
pub(crate) fn serve_udp(addr: &str, name: &'static str) {
    let socket = UdpSocket::bind(addr).unwrap_or_else(|error| panic!("{addr}: {error}"));
    thread::spawn(move || {
        let mut buffer = [0; 2048];
        loop {
            // An ICMP error from a closed port surfaces as an error on the next call.
            if let Ok((_, from)) = socket.recv_from(&mut buffer) {
                let _ = socket.send_to(name.as_bytes(), from);
            }
        }
    });
}

/// Connects and reads to the end.
pub(crate) fn ask(addr: &str) -> io::Result<String> {
    let mut tcp = TcpStream::connect_timeout(&addr.parse().unwrap(), DEADLINE)?;
    tcp.set_read_timeout(Some(DEADLINE))?;
    let mut text = String::new();
    tcp.read_to_string(&mut text)?;
    Ok(text)
}

/// Sends a datagram and waits for the reply, which the kernel accepts only from `addr`.
pub(crate) fn ask_udp(addr: &str) -> io::Result<String> {
    ask_udp_from(0, addr)
}

/// Like `ask_udp`, from the given source port.
pub(crate) fn ask_udp_from(port: u16, addr: &str) -> io::Result<String> {
    let socket = application_udp_from(port, addr);
    socket.send(b"ping")?;
    let mut buffer = [0; 2048];
    let length = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// A socket that is connected to `addr`.
pub(crate) fn application_udp(addr: &str) -> UdpSocket {
    application_udp_from(0, addr)
}

fn application_udp_from(port: u16, addr: &str) -> UdpSocket {
    let addr: SocketAddr = addr.parse().unwrap();
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None).unwrap();
    // A process spawned by another test may briefly hold a copy of the previous socket.
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from((any, port)).into()).unwrap();
    let socket = UdpSocket::from(socket);
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.connect(addr).unwrap_or_else(|error| panic!("{addr}: {error}"));
    socket
}

/// An open connection, with both ends.
pub(crate) struct OpenConnection {
    client: TcpStream,
    server: TcpStream,
}

impl OpenConnection {
    pub(crate) fn new(listener: &TcpListener, connect: impl FnOnce() -> TcpStream) -> Self {
        let client = connect();
        let (server, _) = listener.accept().unwrap();
        for tcp in [&client, &server] {
            tcp.set_read_timeout(Some(DEADLINE)).unwrap();
        }
        Self { client, server }
    }

    /// Sends a byte each way.
    #[track_caller]
    pub(crate) fn works(&mut self) {
        let mut byte = [0];
        self.client.write_all(b"a").unwrap();
        self.server.read_exact(&mut byte).unwrap();
        self.server.write_all(b"b").unwrap();
        self.client.read_exact(&mut byte).unwrap();
        assert_eq!(&byte, b"b");
    }
}
