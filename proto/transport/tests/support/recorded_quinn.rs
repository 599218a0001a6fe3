//! A plain quinn client that records how quinn calls its runtime, socket and congestion controller.

use super::{Identities, NAME};
use quinn::congestion::{Controller, ControllerFactory};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{
    AsyncTimer, AsyncUdpSocket, ClientConfig, Endpoint, EndpointConfig, Runtime, ServerConfig,
    TokioRuntime, TransportConfig, UdpPoller,
};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

const UPLOAD_BYTES: usize = 100_000;
/// So large that only quinn's own limits end a burst.
const WINDOW: u64 = 1 << 32;
const MAX_SEGMENTS: usize = 64;

/// A call from quinn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuinnCall {
    PollBegins,
    PollEnds,
    MaxTransmitSegments,
    TrySend { bytes: usize, datagrams: usize },
    OnSent { at: Instant, bytes: usize },
    OnAck { sent: Instant },
    OnEndAcks,
}

thread_local! {
    static CALLS: RefCell<Vec<QuinnCall>> = const { RefCell::new(Vec::new()) };
}

fn record(call: QuinnCall) {
    CALLS.with_borrow_mut(|calls| calls.push(call));
}

/// The client's calls during a handshake and an upload. Needs a runtime with one thread.
pub async fn record_upload() -> Vec<QuinnCall> {
    let identities = Identities::new();
    let tls = QuicServerConfig::try_from(identities.server("server")).unwrap();
    let loopback = "127.0.0.1:0".parse().unwrap();
    let server = Endpoint::server(ServerConfig::with_crypto(Arc::new(tls)), loopback).unwrap();

    let tls = QuicClientConfig::try_from(identities.client("client", "server")).unwrap();
    let mut transport = TransportConfig::default();
    transport.congestion_controller_factory(Arc::new(QuinnCallRecorder)).mtu_discovery_config(None);
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport));
    let socket = UdpSocket::bind(loopback).unwrap();
    let client =
        Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(QuinnCallRecorder))
            .unwrap();

    let send = async {
        let connecting = client.connect_with(config, server.local_addr().unwrap(), NAME);
        let connection = connecting.unwrap().await.unwrap();
        let mut stream = connection.open_uni().await.unwrap();
        stream.write_all(&vec![0; UPLOAD_BYTES]).await.unwrap();
        stream.finish().unwrap();
        stream.stopped().await.unwrap();
        connection
    };
    let receive = async {
        let connection = server.accept().await.unwrap().await.unwrap();
        connection.accept_uni().await.unwrap().read_to_end(UPLOAD_BYTES).await.unwrap();
        connection
    };
    let _connections = tokio::join!(send, receive);
    CALLS.take()
}

/// A runtime and a congestion controller that record quinn's calls.
#[derive(Debug)]
struct QuinnCallRecorder;

impl Runtime for QuinnCallRecorder {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(poll_fn(move |cx| {
            record(QuinnCall::PollBegins);
            let polled = task.as_mut().poll(cx);
            record(QuinnCall::PollEnds);
            polled
        }));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let sender = socket.try_clone()?;
        Ok(Arc::new(RecordingSocket { inner: TokioRuntime.wrap_udp_socket(socket)?, sender }))
    }
}

impl ControllerFactory for QuinnCallRecorder {
    fn build(self: Arc<Self>, _: Instant, _: u16) -> Box<dyn Controller> {
        Box::new(Self)
    }
}

impl Controller for QuinnCallRecorder {
    fn on_sent(&mut self, at: Instant, bytes: u64, _: u64) {
        record(QuinnCall::OnSent { at, bytes: bytes.try_into().unwrap() });
    }

    fn on_ack(&mut self, _: Instant, sent: Instant, _: u64, _: bool, _: &RttEstimator) {
        record(QuinnCall::OnAck { sent });
    }

    fn on_end_acks(&mut self, _: Instant, _: u64, _: bool, _: Option<u64>) {
        record(QuinnCall::OnEndAcks);
    }

    fn on_congestion_event(&mut self, _: Instant, _: Instant, _: bool, _: u64) {}

    fn on_mtu_update(&mut self, _: u16) {}

    fn window(&self) -> u64 {
        WINDOW
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self)
    }

    fn initial_window(&self) -> u64 {
        WINDOW
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Sends datagrams one by one, so that it takes batches also on a kernel without GSO.
#[derive(Debug)]
struct RecordingSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    sender: UdpSocket,
}

impl AsyncUdpSocket for RecordingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let bytes = transmit.contents.len();
        let datagrams = transmit.contents.chunks(transmit.segment_size.unwrap_or(bytes));
        record(QuinnCall::TrySend { bytes, datagrams: datagrams.len() });
        for datagram in datagrams {
            // QUIC repairs a loss
            let _ = self.sender.send_to(datagram, transmit.destination);
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_recv(cx, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        record(QuinnCall::MaxTransmitSegments);
        MAX_SEGMENTS
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }
}
