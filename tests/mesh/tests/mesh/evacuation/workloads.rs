//! Servers and clients of HTTP, TCP and UDP that keep their own records of each call.

use causeway_test_mesh::{
    Cluster, Mesh, SOON, Service, Sidecar, SidecarBuilder, get, uninterrupted, wait_until,
};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The pause between the calls of a client.
const PACE: Duration = Duration::from_millis(10);
/// So many calls in a row include every protocol several times.
const STREAK: usize = 60;

static NEXT_CALL: AtomicU32 = AtomicU32::new(1);

/// Ends idle UDP flows sooner, in the releases that can.
fn with_short_flows(mesh: &Mesh, sidecar: SidecarBuilder) -> SidecarBuilder {
    let flag = "--limits.udp-idle-timeout";
    let is_supported = mesh.run(&["sidecar", flag, "10s", "--help"]).code == Some(0);
    if is_supported { sidecar.flag(flag, "10s") } else { sidecar }
}

#[derive(Default)]
struct InstanceLog {
    name: String,
    calls: Mutex<Vec<u32>>,
    /// One in so many HTTP requests fails; 0 for none.
    fail_every: AtomicUsize,
    requests: AtomicUsize,
    /// Whether it fails with 429.
    sheds: AtomicBool,
    /// The time until each HTTP response.
    delay: Mutex<Duration>,
}

impl InstanceLog {
    fn answer(&self, call: &str) -> &[u8] {
        self.calls.lock().unwrap().extend(call.parse::<u32>());
        self.name.as_bytes()
    }

    fn serve_http(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        while let Some(request) = lines.next() {
            lines.find(String::is_empty);
            let body = self.answer(request.split([' ', '/']).nth(2).unwrap_or_default());
            let turn =
                self.requests.fetch_add(1, Relaxed).checked_rem(self.fail_every.load(Relaxed));
            let status = match turn {
                Some(0) if self.sheds.load(Relaxed) => "429 Too Many Requests",
                Some(0) => "500 Failed",
                _ => "200 OK",
            };
            let delay = *self.delay.lock().unwrap();
            thread::sleep(delay);
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), body].concat())?;
        }
        Ok(())
    }

    fn serve_tcp(&self, mut stream: &TcpStream) -> io::Result<()> {
        BufReader::new(stream).lines().try_for_each(|call| stream.write_all(self.answer(&call?)))
    }
}

/// An endpoint that answers each call with its name.
pub(crate) struct RecordingServer {
    log: Arc<InstanceLog>,
    pub(crate) sidecar: Sidecar,
    _listeners: [Service; 2],
}

impl RecordingServer {
    pub(crate) fn start(mesh: &Mesh, cluster: &Cluster, service: &str, zone: &str) -> Self {
        let name = format!("{service}-{zone}");
        let log = InstanceLog { name: format!("{}-{name}", cluster.name()), ..Default::default() };
        let log = Arc::new(log);
        let [for_http, for_tcp, for_udp] = [(); 3].map(|()| Arc::clone(&log));
        let http = Service::tcp(move |stream| for_http.serve_http(&stream));
        let tcp = Service::tcp(move |stream| for_tcp.serve_tcp(&stream));
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let status = mesh.json(&["status", "--context", cluster.name()]);
        let sidecar = mesh
            .sidecar(cluster, &name)
            .serve(&format!("{service}:80/http"), http.addr())
            .serve(&format!("{service}:7000/opaque"), tcp.addr())
            .serve(&format!("{service}:5300/udp"), udp.local_addr().unwrap())
            .flag("--region", status["region"].as_str().unwrap())
            .flag("--zone", zone);
        let sidecar = with_short_flows(mesh, sidecar);
        thread::spawn(move || {
            let mut call = [0; 64];
            while let Ok((len, from)) = uninterrupted(|| udp.recv_from(&mut call)) {
                let _ = udp.send_to(for_udp.answer(&String::from_utf8_lossy(&call[..len])), from);
            }
        });
        let sidecar = sidecar.start();
        mesh.ok(&["export", service, "--context", cluster.name()]);
        Self { log, sidecar, _listeners: [http, tcp] }
    }

    pub(crate) fn name(&self) -> &str {
        &self.log.name
    }

    pub(crate) fn fail_every(&self, requests: usize) {
        self.log.fail_every.store(requests, Relaxed);
    }

    pub(crate) fn shed_every(&self, requests: usize) {
        self.log.sheds.store(true, Relaxed);
        self.fail_every(requests);
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        *self.log.delay.lock().unwrap() = delay;
    }

    /// How many of `calls` it has received.
    pub(crate) fn received(&self, calls: &[RecordedCall]) -> usize {
        let received = self.log.calls.lock().unwrap();
        calls.iter().filter(|(call, _)| received.contains(call)).count()
    }
}

/// The number of a call, and the name in its answer or its error.
pub(crate) type RecordedCall = (u32, Result<String, String>);

/// A sidecar in zone AD-1 whose application calls a service until it is dropped.
pub(crate) struct RecordingClient {
    calls: Arc<Mutex<Vec<RecordedCall>>>,
    tcp: SocketAddr,
    sidecar: Sidecar,
}

impl RecordingClient {
    pub(crate) fn start(mesh: &Mesh, cluster: &Cluster, service: &str) -> Self {
        let ports = ["80", "7000", "5300/udp"].map(|port| format!("{service}:{port}"));
        let builder = mesh.sidecar(cluster, &format!("client{}", NEXT_CALL.fetch_add(1, Relaxed)));
        let builder = with_short_flows(mesh, builder);
        let sidecar = ports.iter().fold(builder, |builder, port| builder.listen(port)).start();
        let [http, tcp, udp] = ports.map(|port| sidecar.addr(&port));
        let calls = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::downgrade(&calls);
        thread::spawn(move || {
            for (turn, calls) in std::iter::from_fn(|| shared.upgrade()).enumerate() {
                let call = NEXT_CALL.fetch_add(1, Relaxed);
                let answer = match turn % 10 {
                    0 => call_udp(udp, call),
                    3 | 6 => TcpStream::connect(tcp).and_then(|stream| call_tcp(&stream, call)),
                    _ => call_http(http, call),
                };
                let answer = answer.map_err(|error| format!("turn {turn}: {error}"));
                calls.lock().unwrap().push((call, answer));
                thread::sleep(PACE);
            }
        });
        Self { calls, tcp, sidecar }
    }

    pub(crate) fn calls(&self) -> Vec<RecordedCall> {
        self.calls.lock().unwrap().clone()
    }

    pub(crate) fn connect(&self) -> TcpStream {
        TcpStream::connect(self.tcp).unwrap()
    }

    /// Waits for the next `count` calls.
    #[track_caller]
    pub(crate) fn next(&self, count: usize) -> Vec<RecordedCall> {
        let made = || self.calls.lock().unwrap().len();
        let first = made();
        for done in first..first + count {
            wait_until(SOON, "the client makes a call", || made() > done);
        }
        self.calls()[first..first + count].to_vec()
    }

    /// Waits until `server` receives all calls.
    #[track_caller]
    pub(crate) fn wait_served_by(&self, server: &RecordingServer) {
        let what = format!("{} only calls {}", self.sidecar.process.name(), server.name());
        wait_until(2 * SOON, &what, || server.received(&self.next(STREAK)) == STREAK);
    }

    /// Every call so far has succeeded, and the server in its answer has received it.
    #[track_caller]
    pub(crate) fn assert_all_served(&self, servers: &[&RecordingServer]) {
        let calls = self.calls();
        let failed: Vec<_> = calls.iter().filter(|(_, answer)| answer.is_err()).collect();
        assert!(failed.is_empty(), "{}: {failed:?}", self.sidecar.process.name());
        let mut total = 0;
        for server in servers {
            let mut answered = calls.clone();
            answered.retain(|(_, answer)| answer.as_deref() == Ok(server.name()));
            assert_eq!(server.received(&answered), answered.len(), "{}", server.name());
            total += answered.len();
        }
        assert_eq!(total, calls.len());
        println!("{}: {total} calls, none failed", self.sidecar.process.name());
    }
}

fn call_http(addr: SocketAddr, call: u32) -> io::Result<String> {
    match get(addr, &format!("/{call}"))? {
        response if response.status == 200 => Ok(response.text()),
        response => Err(io::Error::other(format!("{} {}", response.status, response.text()))),
    }
}

pub(crate) fn call_tcp(mut stream: &TcpStream, call: u32) -> io::Result<String> {
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(format!("{call}\n").as_bytes())?;
    let mut name = [0; 64];
    let len = uninterrupted(|| stream.read(&mut name))?;
    Ok(String::from_utf8_lossy(&name[..len]).into_owned())
}

/// Each call has its own address, and so is a new flow.
fn call_udp(addr: SocketAddr, call: u32) -> io::Result<String> {
    let socket = UdpSocket::bind((Ipv4Addr::from(0x7f00_0000 + call), 0))?;
    socket.set_read_timeout(Some(SOON / 4))?;
    socket.send_to(call.to_string().as_bytes(), addr)?;
    let mut name = [0; 64];
    let len = uninterrupted(|| socket.recv(&mut name))?;
    Ok(String::from_utf8_lossy(&name[..len]).into_owned())
}
