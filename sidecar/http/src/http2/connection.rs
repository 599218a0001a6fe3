//! HTTP/2 connections to an application, with tracking of their stream limits.

use super::limits::send_buffer_size;
use super::paced_reads::PacedReads;
use super::window_tuner::{RecvWindowUsage, WindowTuner, first_window};
use super::{CONNECTION_WINDOW, MAX_HEADER_LIST_SIZE};
use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

/// The stream limit that `h2` reports until the application's SETTINGS arrive. No application can
/// send this value.
const UNKNOWN_STREAM_LIMIT: usize = usize::MAX - 1;
/// How long a new connection waits for SETTINGS before it sends its first request anyway.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// How many reset streams to remember, since the application may still send frames on them.
const MAX_RESET_STREAMS: usize = 1024;
/// How many frames on forgotten streams are tolerated before the connection is closed.
const MAX_LATE_FRAMES: usize = 1 << 16;

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Http2ConnectionState {
    /// No SETTINGS have arrived yet.
    New,
    /// Open, with this limit of concurrent streams.
    Open(usize),
    /// It accepts no more requests.
    Closed,
    /// The application's first bytes were not HTTP/2.
    OtherProtocol,
}

#[derive(Debug)]
struct Http2Shared {
    state: watch::Sender<Http2ConnectionState>,
    /// The number of requests in flight.
    open: AtomicUsize,
    last_used: Mutex<Instant>,
    bodies: Arc<RecvWindowUsage>,
}

/// A connection to an application. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Http2Connection {
    sender: SendRequest<Bytes>,
    shared: Arc<Http2Shared>,
}

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Http2ConnectError {
    /// The application responded in another protocol.
    #[error("the application does not support HTTP/2")]
    OtherProtocol,
    /// The connection closed before the application sent anything.
    #[error("the application closed the connection without sending anything")]
    Closed,
    /// The connection failed.
    #[error(transparent)]
    Failed(#[from] h2::Error),
}

/// A permit for one request on a connection, released on drop.
#[derive(Debug)]
pub struct Http2StreamPermit {
    connection: Http2Connection,
    /// The task that sends the rest of the body after the response has begun.
    pub(super) upload: parking_lot::Mutex<Option<tokio::task::JoinHandle<()>>>,
}

impl Http2Connection {
    /// Starts HTTP/2 on `io`. `guard` is dropped when the connection closes.
    pub(crate) async fn new<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        io: S,
        unread_bytes: fn(&S) -> usize,
        guard: impl Send + 'static,
    ) -> Result<Self, Http2ConnectError> {
        let window = first_window();
        let mut builder = Builder::new();
        builder
            .max_send_buffer_size(send_buffer_size())
            .initial_window_size(window)
            .initial_connection_window_size(CONNECTION_WINDOW);
        builder
            .max_header_list_size(MAX_HEADER_LIST_SIZE)
            .initial_max_send_streams(UNKNOWN_STREAM_LIMIT)
            .enable_push(false);
        builder
            .max_concurrent_reset_streams(MAX_RESET_STREAMS)
            .max_local_error_reset_streams(Some(MAX_LATE_FRAMES));
        let (sender, connection) = builder.handshake(PacedReads::new(io, unread_bytes)).await?;
        let (state, mut update) = watch::channel(Http2ConnectionState::New);
        let shared = Http2Shared {
            state,
            open: AtomicUsize::new(0),
            last_used: Mutex::new(Instant::now()),
            bodies: Arc::default(),
        };
        let this = Self { sender, shared: Arc::new(shared) };
        tokio::spawn(drive(connection, Arc::clone(&this.shared), window, guard));
        let update =
            timeout(SETTINGS_TIMEOUT, update.wait_for(|state| *state != Http2ConnectionState::New))
                .await;
        match update.map(|state| state.map_or(Http2ConnectionState::Closed, |state| *state)) {
            Ok(Http2ConnectionState::OtherProtocol) => Err(Http2ConnectError::OtherProtocol),
            Ok(Http2ConnectionState::Closed) => Err(Http2ConnectError::Closed),
            Ok(Http2ConnectionState::New | Http2ConnectionState::Open(_)) | Err(_) => Ok(this),
        }
    }

    /// Reserves a stream, if the limit allows.
    pub(crate) fn try_reserve(&self) -> Option<Http2StreamPermit> {
        let allowed = match *self.shared.state.borrow() {
            Http2ConnectionState::New => 1,
            Http2ConnectionState::Open(allowed) => allowed,
            Http2ConnectionState::Closed | Http2ConnectionState::OtherProtocol => return None,
        };
        let more = |open| (open < allowed).then_some(open + 1);
        self.shared.open.try_update(Relaxed, Relaxed, more).ok()?;
        Some(Http2StreamPermit { connection: self.clone(), upload: Default::default() })
    }

    /// Whether it accepts no more requests.
    pub(crate) fn is_closed(&self) -> bool {
        self.shared.state.borrow().is_final()
    }

    /// The time since its last request ended; zero while it is in use.
    pub(crate) fn idle_time(&self) -> Duration {
        if self.shared.open.load(Relaxed) > 0 {
            return Duration::ZERO;
        }
        self.shared.last_used.lock().elapsed()
    }
}

impl Http2ConnectionState {
    fn is_final(self) -> bool {
        matches!(self, Self::Closed | Self::OtherProtocol)
    }
}

impl Http2Shared {
    /// Sets the state, unless the connection is already closed.
    fn set_state(&self, now: Http2ConnectionState) {
        self.state.send_if_modified(|state| {
            let changes = *state != now && !state.is_final();
            if changes {
                *state = now;
            }
            changes
        });
    }
}

/// Drives `connection` to completion and publishes its state.
async fn drive(
    mut connection: h2::client::Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    shared: Arc<Http2Shared>,
    window: u32,
    _guard: impl Send + 'static,
) {
    let mut tuner = WindowTuner::new(Arc::clone(&shared.bodies), connection.ping_pong(), window);
    let ended = poll_fn(|cx| {
        let polled = Pin::new(&mut connection).poll(cx);
        tuner.poll(cx, |tuned| connection.set_initial_window_size(tuned.stream));
        let allowed = connection.max_concurrent_send_streams();
        if allowed != UNKNOWN_STREAM_LIMIT {
            shared.set_state(Http2ConnectionState::Open(allowed));
        }
        polled
    });
    // Pending requests receive the error themselves.
    let ended = ended.await;
    let is_other_protocol = *shared.state.borrow() == Http2ConnectionState::New
        && ended.is_err_and(|error| error.is_library());
    shared.set_state(if is_other_protocol {
        Http2ConnectionState::OtherProtocol
    } else {
        Http2ConnectionState::Closed
    });
}

impl Drop for Http2StreamPermit {
    fn drop(&mut self) {
        let shared = &self.connection.shared;
        *shared.last_used.lock() = Instant::now();
        shared.open.fetch_sub(1, Relaxed);
    }
}

impl Http2StreamPermit {
    pub(crate) fn take_upload(&self) -> Option<tokio::task::JoinHandle<()>> {
        self.upload.lock().take()
    }

    pub(super) fn bodies(&self) -> &Arc<RecvWindowUsage> {
        &self.connection.shared.bodies
    }

    pub(super) fn sender(&self) -> SendRequest<Bytes> {
        self.connection.sender.clone()
    }

    /// Stops using the connection for further requests.
    pub(super) fn mark_closed(&self) {
        self.connection.shared.set_state(Http2ConnectionState::Closed);
    }
}
