//! The flow control windows of one connection between sidecars. They grow with the path.
//!
//! quinn's stream window is fixed. A slow reader would hold all of it in memory, so readers grant
//! *credit* below it, according to their rate.
//!
//! That window must also stay small: quinn closes a connection if one stream has
//! more than 1,024 gaps. A transfer that needs more therefore continues on *stripes*:
//! unidirectional streams that each carry the next MiB. The reader grants as many as it consumes in
//! five round trips, so a slow reader gets none. Both sides draw on a process-wide
//! [`WindowBudget`].
//!
//! `control` exchanges the messages, and `writer` and `reader` are the two ends of a transfer.
//! On short paths, stripes also let a transfer use `large_packets`.

mod backlog;
mod budget;
mod control;
mod credit_reader;
mod credit_writer;
mod demand;
mod large_packets;
mod path_quality;
mod reader;
mod reset_notices;
mod stripe_sender;
mod tcp_keepalives;
mod wire_bytes;
mod writer;

pub use budget::WindowBudget;
pub(crate) use credit_reader::CreditReader;
pub(crate) use credit_writer::CreditWriter;
pub use large_packets::LargePackets;
pub(crate) use reader::StripeReader;
pub use wire_bytes::WireBytes;
pub(crate) use writer::{StripeWriter, poll_write_at_most};

use crate::congestion::CongestionHandle;
use crate::settings::{TransportSettings, UNI_STREAMS};
use backlog::BacklogState;
use budget::WindowReservation;
use causeway_wire::data::{DataMessage, INITIAL_CREDIT, STREAM_CREDIT, STRIPES};
use credit_reader::GrantedCredit;
use credit_writer::{MAX_ALLOWANCE, ReceivedCredits};
use demand::WindowDemand;
use large_packets::{LargePacketDemand, StripeConnections};
use quinn::{Connection, ConnectionError, VarInt};
use reader::InboundTransfer;
use reset_notices::TcpResetNotices;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tcp_keepalives::TcpKeepalives;
use tokio::sync::Notify;
use writer::OutboundTransfer;

/// The size of a stripe in bytes. Even at the smallest packet size, it has too few packets for
/// 1,024 gaps.
const STRIPE: u64 = 1 << 20;
/// A reader with a smaller stream window asks for stripes of that size, which is at least this.
const MIN_STRIPE: u64 = 64 << 10;
/// A transfer returns its window after this time without progress, or four round trips.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Stripes that replace a stream's own window, and so need no budget.
const FREE_STRIPES: u64 = 2;
/// A stream can be striped after this many bytes. Shorter ones have no state here.
pub(crate) const STRIPING_THRESHOLD: u64 = 256 << 10;
/// The first stripe starts at a multiple of this offset. A stream that ends elsewhere is thus
/// complete, without a message that says so.
const FIRST_STRIPE_ALIGNMENT: u64 = 4096;
/// The connection's windows are reviewed after this many bytes outside of stripes.
const REVIEW_BYTES: u64 = 2 << 20;

/// The windows of a connection. [`run`](Self::run) must be spawned for them to grow.
#[derive(Debug)]
pub struct FlowControl {
    connection: Connection,
    congestion: Arc<CongestionHandle>,
    budget: WindowBudget,
    /// Whether the peer supports stripes.
    peer_stripes: bool,
    /// Whether it supports credit.
    uses_credit: bool,
    /// This side's QUIC window per stream, and the size of the stripes that it grants.
    stream_window: u64,
    stripe_size: u64,
    /// The number of streams whose initial credit the connection's windows include.
    covered_streams: AtomicU64,
    /// Bytes written and read outside of stripes.
    written: AtomicU64,
    read: AtomicU64,
    state: Mutex<FlowControlState>,
    /// Wakes `run` to send messages, or to review the windows.
    outbox_filled: Notify,
    review_due: Notify,
    demand: LargePacketDemand,
}

#[derive(Debug)]
struct FlowControlState {
    /// Transfers by the ID of their stream.
    outbound: FxHashMap<u64, OutboundTransfer>,
    inbound: FxHashMap<u64, InboundTransfer>,
    credits: ReceivedCredits,
    granted: FxHashMap<u64, GrantedCredit>,
    /// The sum of their reservations, and its highest value.
    granted_bytes: u64,
    peak_granted: u64,
    /// The size of the stripes that the peer grants.
    peer_stripe_size: u64,
    /// Messages for the control stream.
    outbox: Vec<DataMessage>,
    send: ConnectionWindow,
    receive: ConnectionWindow,
    /// Receive window for stalled readers, in bytes.
    stalled: u64,
    uni_streams: u64,
    stripe_connections: StripeConnections,
    resets: TcpResetNotices,
    keepalives: TcpKeepalives,
    backlog: BacklogState,
    /// The position in the send order that is being served. See `writer::next_position`.
    virtual_time: i32,
    /// This side's control stream is open, so stripes may follow.
    has_control_stream: bool,
    /// The connection has closed.
    closed: bool,
}

/// One direction's window for all streams, in bytes.
#[derive(Debug)]
struct ConnectionWindow {
    configured: u64,
    /// The value that quinn has.
    applied: u64,
    /// What the streams without stripes need beyond `configured`.
    extra: WindowReservation,
    demand: WindowDemand,
}

impl ConnectionWindow {
    fn new(configured: u32, extra: WindowReservation) -> Self {
        let configured = configured.into();
        Self { configured, applied: configured, extra, demand: WindowDemand::new(Instant::now()) }
    }

    /// Sets the window to include `more` bytes. Returns it if it changed.
    fn update(&mut self, more: u64) -> Option<u64> {
        let window = self.configured + self.extra.bytes() + more;
        (std::mem::replace(&mut self.applied, window) != window).then_some(window)
    }
}

impl FlowControl {
    /// Manages the windows of an admitted `connection`, whose peer has the version `peer_protocol`.
    pub fn new(
        connection: Connection,
        settings: &TransportSettings,
        budget: &WindowBudget,
        peer_protocol: u16,
    ) -> Arc<Self> {
        let settings = settings.clamped();
        let state = FlowControlState {
            outbound: FxHashMap::default(),
            inbound: FxHashMap::default(),
            credits: ReceivedCredits::default(),
            granted: FxHashMap::default(),
            granted_bytes: 0,
            peak_granted: 0,
            peer_stripe_size: STRIPE,
            outbox: Vec::new(),
            send: ConnectionWindow::new(settings.send_window, budget.for_sending()),
            receive: ConnectionWindow::new(
                settings.connection_receive_window,
                budget.for_receiving(),
            ),
            stalled: 0,
            uni_streams: UNI_STREAMS.into(),
            stripe_connections: StripeConnections::default(),
            resets: TcpResetNotices::default(),
            keepalives: TcpKeepalives::default(),
            backlog: BacklogState::default(),
            virtual_time: 0,
            has_control_stream: false,
            closed: false,
        };
        let uses_credit = peer_protocol >= STREAM_CREDIT;
        let stream_window = settings.stream_receive_window.into();
        Arc::new(Self {
            congestion: CongestionHandle::of(&connection),
            connection,
            budget: budget.clone(),
            peer_stripes: peer_protocol >= STRIPES,
            uses_credit,
            stream_window,
            stripe_size: if uses_credit { STRIPE.min(stream_window) } else { STRIPE },
            covered_streams: AtomicU64::new(0),
            written: AtomicU64::new(0),
            read: AtomicU64::new(0),
            state: Mutex::new(state),
            outbox_filled: Notify::new(),
            review_due: Notify::new(),
            demand: LargePacketDemand::default(),
        })
    }

    /// The connection.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The frames with stream data that were sent to the peer, also in large packets.
    pub fn sent_stream_frames(&self) -> u64 {
        let stripes = &self.lock().stripe_connections.sending;
        let all = stripes.iter().map(|stripes| &stripes.connection).chain([&self.connection]);
        all.map(|connection| connection.stats().frame_tx.stream).sum()
    }

    /// All packets exchanged with the peer so far, also large ones.
    pub fn wire_bytes(&self) -> WireBytes {
        let mut bytes = self.lock().stripe_connections.wire_bytes();
        bytes.add_datagrams(&self.connection);
        bytes
    }

    /// Why a stripe was lost: the main connection's close, or else its own `error`.
    fn loss_cause(&self, error: ConnectionError) -> ConnectionError {
        self.connection.close_reason().unwrap_or(error)
    }

    /// Whether streams are limited by credit, so that stalled readers cannot block other streams.
    pub fn uses_credit(&self) -> bool {
        self.uses_credit
    }

    /// Makes room in the connection's windows for the initial credit of `open` streams.
    pub fn cover_streams(&self, open: u32) {
        let open = u64::from(open);
        if self.uses_credit && open > self.covered_streams.load(Relaxed) {
            self.covered_streams.fetch_max(open * 2, Relaxed);
            let state = &mut *self.lock();
            self.apply_send_window(state);
            self.apply_receive_window(state);
        }
    }

    fn initial_credits(&self) -> u64 {
        self.covered_streams.load(Relaxed) * INITIAL_CREDIT
    }

    /// Adds `bytes` to the receive window for readers that have stalled, replacing the last value.
    pub fn set_stalled_window(&self, bytes: u64) {
        let mut state = self.lock();
        state.stalled = bytes;
        self.apply_receive_window(&mut state);
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.count(&self.written, bytes);
    }

    /// Records that a stream took all of a write of `bytes`.
    pub(crate) fn on_whole_write(&self, bytes: usize) {
        self.congestion.on_write(bytes);
    }

    pub(crate) fn count_read(&self, bytes: usize) {
        self.count(&self.read, bytes);
    }

    fn count(&self, total: &AtomicU64, bytes: usize) {
        let before = total.fetch_add(bytes as u64, Relaxed);
        if before % REVIEW_BYTES + bytes as u64 >= REVIEW_BYTES {
            self.review_due.notify_one();
        }
    }

    /// Adapts the connection's windows, and takes back those of idle transfers. Returns whether any
    /// budget is still in use.
    fn review(&self, now: Instant) -> bool {
        let state = &mut *self.lock();
        let rtt = self.congestion.min_rtt();
        for (window, total) in [(&mut state.send, &self.written), (&mut state.receive, &self.read)]
        {
            if let Some(bytes) = window.demand.sample(now, total.load(Relaxed), rtt) {
                let needed = window.demand.update(bytes);
                window.extra.resize(needed.saturating_sub(window.configured));
            }
        }
        let timeout = IDLE_TIMEOUT.max(rtt * 4);
        for (&stream, transfer) in &mut state.inbound {
            state.outbox.extend(transfer.shrink_if_idle(stream, now, timeout));
        }
        for (&stream, credit) in &mut state.granted {
            if let Some(limit) = credit.withdraw_if_idle(now, timeout) {
                state.outbox.push(self.credit_message(stream, limit).into());
            }
        }
        state.granted_bytes = state.granted.values().map(GrantedCredit::reserved).sum();
        state.credits.expire(now);
        if !state.outbox.is_empty() {
            self.outbox_filled.notify_one();
        }
        state.outbound.retain(|_, transfer| !transfer.is_abandoned(now));
        self.apply_send_window(state);
        self.apply_receive_window(state);
        state.send.applied > state.send.configured + self.initial_credits()
            || state.receive.extra.bytes() + state.granted_bytes > 0
            || state.inbound.values().any(|transfer| transfer.reserved() > 0)
            || state.outbound.values().any(OutboundTransfer::is_finished)
    }

    fn apply_send_window(&self, state: &mut FlowControlState) {
        let stripes: u64 = state.outbound.values().map(OutboundTransfer::reserved).sum();
        if let Some(window) = state.send.update(stripes + self.initial_credits()) {
            self.connection.set_send_window(window);
            if let Some(stripes) = &state.stripe_connections.sending {
                stripes.connection.set_send_window(window);
            }
        }
    }

    fn apply_receive_window(&self, state: &mut FlowControlState) {
        let stripes: u64 = state.inbound.values().map(InboundTransfer::reserved).sum();
        let connections = || state.stripe_connections.receiving.iter().chain([&self.connection]);
        // quinn takes a reduction back only from later reads, so going up and down would add up
        state.peak_granted = state.peak_granted.max(state.granted_bytes.next_multiple_of(STRIPE));
        let allowance = if self.uses_credit { MAX_ALLOWANCE } else { 0 };
        let unread = state.stalled + self.initial_credits() + state.peak_granted + allowance;
        // quinn announces credit in eighths of the whole window, so that much must stay free
        if let Some(window) = state.receive.update(stripes + unread + unread / 7) {
            connections().for_each(|each| each.set_receive_window(varint(window)));
        }
        // doubled, because quinn announces freed streams in batches
        let needed = stripes / self.stripe_size + FREE_STRIPES * state.inbound.len() as u64;
        let allowed = u64::from(UNI_STREAMS) + 2 * needed;
        if std::mem::replace(&mut state.uni_streams, allowed) != allowed {
            connections().for_each(|each| each.set_max_concurrent_uni_streams(varint(allowed)));
        }
    }

    fn send(&self, state: &mut FlowControlState, message: impl Into<DataMessage>) {
        if !state.closed {
            state.outbox.push(message.into());
            self.outbox_filled.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, FlowControlState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn varint(value: u64) -> VarInt {
    VarInt::from_u64(value).unwrap_or(VarInt::MAX)
}
