//! Captured connections before the sidecar has joined.

use super::*;
use crate::config::SidecarLimits;
use crate::metrics::TrafficDirection;
use causeway_runtime::config::ConfigDuration;
use causeway_runtime::{Drain, Metrics};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const SOON: Duration = Duration::from_secs(20);

/// The application, its sidecar, and a server outside the mesh.
struct World {
    captured: Arc<Interceptor>,
    server: TcpListener,
    text: Metrics,
}

impl World {
    async fn new(limits: SidecarLimits) -> Self {
        let (_, drain) = Drain::new();
        let runtime = tokio::runtime::Handle::current();
        let workers = Arc::new(causeway_runtime::Workers::on(runtime, CancellationToken::new()));
        let entrance = OutboundAdmission::new(&limits, &workers, drain, CancellationToken::new());
        let text = Metrics::new();
        text.registry(|registry| entrance.metrics.register(registry));
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self {
            captured: Arc::new(Interceptor::new(
                entrance,
                EgressControl::new(Default::default(), Default::default()).into(),
                VipRange::default(),
                None,
                None,
            )),
            server,
            text,
        }
    }

    /// Returns the application's end of a captured connection to `original`.
    async fn connect(&self, original: SocketAddr) -> TcpStream {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, accepted) =
            tokio::join!(TcpStream::connect(port.local_addr().unwrap()), port.accept());
        let (tcp, from) = accepted.unwrap();
        let taken = self.captured.admission.admit(tcp, from, None, None).unwrap();
        let captured = Arc::clone(&self.captured);
        tokio::spawn(async move { captured.proxy_to(original, taken).await });
        client.unwrap()
    }

    /// Connects to the server, sends data both ways and returns both ends.
    async fn talk(&self) -> (TcpStream, TcpStream) {
        let mut client = self.connect(self.server.local_addr().unwrap()).await;
        let (mut server, _) = timeout(SOON, self.server.accept()).await.unwrap().unwrap();
        client.write_all(b"hello").await.unwrap();
        timeout(SOON, server.read_exact(&mut [0; 5])).await.unwrap().unwrap();
        server.write_all(b"you").await.unwrap();
        timeout(SOON, client.read_exact(&mut [0; 3])).await.unwrap().unwrap();
        (client, server)
    }

    /// Waits until a connection has ended for `reason`.
    async fn ended(&self, reason: &str) {
        let line = format!("outcomes_total{{direction=\"outbound\",reason=\"{reason}\"}} 1");
        let wait = async {
            while !self.text.encode().contains(&line) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(SOON, wait).await.unwrap_or_else(|_| panic!("{line}:\n{}", self.text.encode()));
    }

    /// The byte counters `(to_mesh, from_mesh)`.
    fn bytes(&self) -> (u64, u64) {
        let all = self.captured.admission.metrics.direction(TrafficDirection::Outbound);
        (all.bytes_to_mesh.get(), all.bytes_from_mesh.get())
    }
}

async fn is_reset(stream: &mut TcpStream) {
    let error = timeout(SOON, stream.read(&mut [0])).await.expect("it hangs").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn without_a_gateway_passthrough_works_and_mesh_traffic_times_out() {
    let limits = SidecarLimits {
        connect_timeout: ConfigDuration(Duration::from_millis(300)),
        ..SidecarLimits::default()
    };
    let world = World::new(limits).await;
    let mut inside = world.connect("240.0.0.1:80".parse().unwrap()).await;
    let (client, mut server) = world.talk().await;
    drop(client);
    assert_eq!(timeout(SOON, server.read(&mut [0])).await.unwrap().unwrap(), 0, "an end is an end");
    drop(server);
    world.ended("outside").await;
    is_reset(&mut inside).await;
    world.ended("vip-unavailable").await;
}

#[tokio::test]
async fn passthrough_bytes_are_counted_however_it_ends() {
    let world = World::new(SidecarLimits::default()).await;
    let (mut client, server) = world.talk().await;
    server.set_zero_linger().unwrap();
    drop(server);
    is_reset(&mut client).await;
    world.ended("outside-reset").await;
    assert_eq!(world.bytes(), (5, 3));
}

#[tokio::test]
async fn passthrough_delivers_data_before_a_reset() {
    let world = World::new(SidecarLimits::default()).await;
    for from_client in [true, false] {
        let (client, server) = world.talk().await;
        let (mut from, mut to) = if from_client { (client, server) } else { (server, client) };
        to.write_all(b"unread").await.unwrap();
        timeout(SOON, from.peek(&mut [0])).await.unwrap().unwrap();
        from.write_all(b"last words").await.unwrap();
        // Closing with unread data sends a reset.
        drop(from);
        let mut said = Vec::new();
        let error = timeout(SOON, to.read_to_end(&mut said)).await.unwrap().unwrap_err();
        assert_eq!(
            (error.kind(), said.as_slice()),
            (ErrorKind::ConnectionReset, &b"last words"[..])
        );
    }
}

#[tokio::test]
async fn an_idle_passthrough_connection_ends() {
    let limits = SidecarLimits {
        idle_timeout: ConfigDuration(Duration::from_millis(400)),
        ..SidecarLimits::default()
    };
    let world = World::new(limits).await;
    let (mut client, mut server) = world.talk().await;
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    world.ended("idle-timeout").await;
    let used = world.bytes();
    let entrance = &world.captured.admission;
    assert_eq!(
        (used, entrance.permits.available_permits()),
        ((5, 3), entrance.limits.max_connections as usize)
    );
}
