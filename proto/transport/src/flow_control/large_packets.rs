//! Sends stripes in large packets, which take a fraction of QUIC's work per byte.
//!
//! quinn cannot change a connection's packet size on request. So the writer of a long transfer
//! dials a *stripe connection* to the same peer, and returns to normal packets by opening the next
//! stripe on the main connection again. A stripe connection has no streams of its own, so the
//! identity and policies of the main connection apply, and it closes with that.

use super::path_quality::{LossMonitor, PacketCounts, suits_large_packets};
use super::stripe_sender::StripeSender;
use super::wire_bytes::WireBytes;
use super::{FlowControl, varint};
use crate::connection::{close, exporter, peer_identity};
use crate::endpoint::{LargePacketEndpoint, OverlayEndpoint};
use crate::error::{ConnectError, LargePacketError};
use causeway_identity::IdentityError;
use causeway_model::Backoff;
use causeway_wire::CloseCode;
use causeway_wire::data::{
    DataMessage, LargePacketBinding, LargePacketEnd, LargePacketOffer, LargePacketRequest,
};
use quinn::Connection;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

const BINDING_LABEL: &[u8] = b"EXPORTER-causeway-stripes";
/// A path is judged by this many bytes of long transfers.
const SAMPLE_BYTES: u64 = 4 << 20;
const SETUP_TIMEOUT: Duration = Duration::from_secs(2);
const LOSS_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A stripe connection is released if it carries less than one sample in this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long normal packets are used after loss or a failed setup. It grows while they recur.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(4);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(64);

type TlsSource = Box<dyn Fn() -> Result<Arc<rustls::ClientConfig>, IdentityError> + Send + Sync>;

/// Sets up the stripe connections to and from one peer.
pub struct LargePackets {
    endpoint: Arc<LargePacketEndpoint>,
    tls: TlsSource,
}

/// The stripe connections of a main connection.
#[derive(Debug, Default)]
pub(super) struct StripeConnections {
    pub(super) sending: Option<StripeSender>,
    pub(super) receiving: Option<Connection>,
    /// Takes the peer's replies during a setup.
    replies: Option<mpsc::Sender<DataMessage>>,
    /// The main connection's datagram size at the latest setup.
    datagram_size: u16,
    /// The packets of earlier stripe connections.
    released: WireBytes,
}

impl StripeConnections {
    pub(super) fn on_reply(&self, reply: &DataMessage) {
        if let Some(replies) = &self.replies {
            // a late or repeated reply is of no use
            let _ = replies.try_send(reply.clone());
        }
    }

    pub(super) fn on_end(&mut self) {
        if let Some(connection) = &self.receiving {
            close(connection, CloseCode::Done, "no more stripes");
        }
        self.release_receiving();
    }

    fn release_receiving(&mut self) {
        if let Some(connection) = self.receiving.take() {
            self.released.add_fragments(&connection, self.datagram_size);
        }
    }

    fn release_sending(&mut self) {
        if let Some(sender) = self.sending.take() {
            self.released.add_fragments(&sender.connection, self.datagram_size);
        }
    }

    fn connections(&self) -> impl Iterator<Item = &Connection> {
        self.sending.iter().map(|sender| &sender.connection).chain(&self.receiving)
    }

    /// The packets of the current and all earlier stripe connections.
    pub(super) fn wire_bytes(&self) -> WireBytes {
        let mut bytes = self.released;
        for connection in self.connections() {
            bytes.add_fragments(connection, self.datagram_size);
        }
        bytes
    }

    pub(super) fn close(&self) {
        for connection in self.connections() {
            close(connection, CloseCode::GoingAway, "the main connection has closed");
        }
    }
}

/// What starts the setup of a stripe connection.
#[derive(Debug, Default)]
pub(super) struct LargePacketDemand {
    written: AtomicU64,
    sampled: Notify,
    /// The peer has asked for one.
    pub(super) requested: Notify,
}

impl LargePacketDemand {
    /// Counts `bytes` of a long transfer.
    pub(super) fn count(&self, bytes: u64) {
        if self.written.fetch_add(bytes, Relaxed) % SAMPLE_BYTES + bytes >= SAMPLE_BYTES {
            self.sampled.notify_one();
        }
    }
}

impl LargePackets {
    /// Returns `None` if `endpoint` has large packets disabled. `tls` configures a connection to
    /// the peer.
    pub fn new(
        endpoint: &OverlayEndpoint,
        tls: impl Fn() -> Result<Arc<rustls::ClientConfig>, IdentityError> + Send + Sync + 'static,
    ) -> Option<Self> {
        Some(Self { endpoint: endpoint.large_packets()?, tls: Box::new(tls) })
    }

    pub(super) async fn run(&self, main: &FlowControl) -> ! {
        // boxed, because most connections never get here
        let send = async {
            main.demand.sampled.notified().await;
            Box::pin(self.send(main)).await
        };
        let receive = async {
            main.demand.requested.notified().await;
            Box::pin(self.receive(main)).await
        };
        tokio::join!(send, receive).0
    }

    async fn send(&self, main: &FlowControl) -> ! {
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut was_suitable = true;
        loop {
            let began = Instant::now();
            let before = packet_counts(&main.connection);
            main.demand.sampled.notified().await;
            let sample = packet_counts(&main.connection).since(before);
            if !suits_large_packets(sample, began.elapsed(), main.congestion.min_rtt()) {
                if was_suitable {
                    tracing::debug!(
                        sent = sample.sent, lost = sample.lost, took = ?began.elapsed(),
                        rtt = ?main.congestion.min_rtt(),
                        "keeping normal packets: the path does not suit large ones"
                    );
                }
                was_suitable = false;
                continue;
            }
            was_suitable = true;
            let Some(permit) = self.endpoint.reserve() else {
                tracing::debug!("keeping normal packets: too many connections use large ones");
                continue;
            };
            let dialed = set_up(self.dial(main)).await;
            main.lock().stripe_connections.replies = None;
            if let Some(stripes) = dialed {
                tracing::debug!("sending large packets");
                let is_lossy = wait_lossy_or_idle(&stripes, main).await;
                tracing::debug!(
                    is_lossy, closed = ?stripes.close_reason(),
                    "returning to normal packets"
                );
                self.endpoint.overlay.metrics().large_packet_fallbacks.inc_by(is_lossy.into());
                release(&stripes, main).await;
                if !is_lossy {
                    continue;
                }
            }
            drop(permit);
            if began.elapsed() > MAX_RETRY_DELAY {
                backoff.reset();
            }
            sleep(backoff.next_exact_delay()).await;
            // the next sample must be a whole one
            main.demand.sampled.notified().await;
        }
    }

    async fn dial(&self, main: &FlowControl) -> Result<Connection, LargePacketError> {
        let (sender, mut replies) = mpsc::channel(2);
        main.lock().stripe_connections.replies = Some(sender);
        main.send(&mut main.lock(), LargePacketRequest);
        let Some(DataMessage::LargePacketOffer(offer)) = replies.recv().await else {
            return Err(LargePacketError::Missing("offer"));
        };
        let datagram_size = main.connection.stats().path.current_mtu;
        let connection =
            self.endpoint.connect(offer.destination, (self.tls)()?, datagram_size).await?;
        let Some(DataMessage::LargePacketBinding(theirs)) = replies.recv().await else {
            return Err(LargePacketError::Missing("binding"));
        };
        if theirs != binding(&connection)? {
            return Err(LargePacketError::WrongPeer);
        }
        let state = &mut *main.lock();
        connection.set_send_window(state.send.applied);
        state.stripe_connections.datagram_size = datagram_size;
        state.stripe_connections.sending = Some(StripeSender::new(connection.clone()));
        Ok(connection)
    }

    /// Accepts a stripe connection for the request that has arrived, and for each later one.
    async fn receive(&self, main: &FlowControl) -> ! {
        loop {
            if let Some(connection) = set_up(self.accept(main)).await {
                tokio::select! {
                    _ = connection.closed() => {}
                    () = main.demand.requested.notified() => main.demand.requested.notify_one(),
                }
                close(&connection, CloseCode::Superseded, "the peer has asked for another");
                main.lock().stripe_connections.release_receiving();
                self.endpoint.overlay.drop_partial_packets();
            }
            // limits the handshakes that a peer can cause, which gateways do not see as such
            sleep(SETUP_TIMEOUT / 4).await;
            main.demand.requested.notified().await;
        }
    }

    async fn accept(&self, main: &FlowControl) -> Result<Connection, LargePacketError> {
        let offer = |destination| main.send(&mut main.lock(), LargePacketOffer { destination });
        let connection = self.endpoint.accept(offer).await?;
        if peer_identity(&connection)? != peer_identity(&main.connection)? {
            return Err(LargePacketError::WrongPeer);
        }
        let state = &mut *main.lock();
        connection.set_receive_window(varint(state.receive.applied));
        connection.set_max_concurrent_uni_streams(varint(state.uni_streams));
        main.send(state, binding(&connection)?);
        state.stripe_connections.datagram_size = main.connection.stats().path.current_mtu;
        state.stripe_connections.receiving = Some(connection.clone());
        Ok(connection)
    }
}

/// Runs one side of a setup within [`SETUP_TIMEOUT`], and logs why it fails.
async fn set_up(
    setup: impl Future<Output = Result<Connection, LargePacketError>>,
) -> Option<Connection> {
    let result = timeout(SETUP_TIMEOUT, setup).await;
    let result = result.unwrap_or(Err(LargePacketError::Timeout(SETUP_TIMEOUT)));
    result.inspect_err(|error| tracing::debug!(%error, "keeping normal packets")).ok()
}

/// Waits until `stripes` should not be used any more, and returns whether that is due to loss.
async fn wait_lossy_or_idle(stripes: &Connection, main: &FlowControl) -> bool {
    let idle =
        async { while timeout(IDLE_TIMEOUT, main.demand.sampled.notified()).await.is_ok() {} };
    let lossy = async {
        let mut monitor = LossMonitor::new(packet_counts(stripes));
        while is_intact(stripes) && !monitor.is_lossy(packet_counts(stripes)) {
            sleep(LOSS_CHECK_INTERVAL).await;
            prune(main);
        }
    };
    tokio::select! {
        () = idle => false,
        () = lossy => true,
    }
}

/// Delivers the remaining data. Then the reader closes `stripes`, once it knows all of them.
async fn release(stripes: &Connection, main: &FlowControl) {
    main.lock().stripe_connections.sending.iter_mut().for_each(StripeSender::finish);
    while prune(main) {
        sleep(LOSS_CHECK_INTERVAL).await;
    }
    main.send(&mut main.lock(), LargePacketEnd);
    stripes.closed().await;
    main.lock().stripe_connections.release_sending();
}

fn prune(main: &FlowControl) -> bool {
    main.lock().stripe_connections.sending.as_mut().is_some_and(StripeSender::prune)
}

/// Whether it is open, and quinn has not given up its packet size.
fn is_intact(stripes: &Connection) -> bool {
    stripes.close_reason().is_none() && stripes.stats().path.black_holes_detected == 0
}

fn packet_counts(connection: &Connection) -> PacketCounts {
    let path = connection.stats().path;
    PacketCounts { sent: path.sent_packets, lost: path.lost_packets }
}

fn binding(connection: &Connection) -> Result<LargePacketBinding, ConnectError> {
    Ok(LargePacketBinding { key: exporter(connection, BINDING_LABEL, b"")? })
}
