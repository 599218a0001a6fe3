//! `causeway-data/1`: the end-to-end protocol between sidecars.
//!
//! The client opens the first bidirectional stream, on which both sides send [`DataHello`]. It may
//! open more streams immediately. Each carries one TCP connection: the client sends
//! [`StreamHeader`] followed by application data, and the server sends [`StreamAnswer`] followed by
//! application data if it accepts.
//!
//! A long transfer may continue on stripes: unidirectional streams with the next part of its data.
//! Each side controls them with messages on a unidirectional stream of its own.
//!
//! A UDP stream carries one flow. [`FlowStart`] follows the header, and payloads travel in capsules
//! on the stream or in DATAGRAM frames ([`crate::datagram`]). The flow ends with the stream.

use crate::cid::Cid;
use crate::codec::messages;
use crate::datagram::FlowId;
use crate::view::VersionInfo;
use causeway_model::{ClusterId, Locality, Protocol, ServiceName, Since, WorkloadId};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

/// Maximum size of a stream header frame, in bytes.
pub const MAX_STREAM_HEADER: usize = 1024;

/// How long the acceptance of an HTTP request waits, to share a packet with the response.
pub const REQUEST_ACCEPT_DELAY: Duration = Duration::from_millis(5);

/// The first protocol version that supports HTTP resets with a code, `100 Continue` and
/// [`HalfClosed`].
pub const HTTP_SIGNALS: u16 = 2;

/// The first protocol version that supports stripes and [`RedundancyRequest`].
pub const STRIPES: u16 = 3;

/// The first protocol version that supports [`UnpinConnection`].
pub const PINNED_CONNECTIONS: u16 = 4;

/// The first protocol version that supports [`LargePacketRequest`].
pub const LARGE_PACKETS: u16 = 5;

/// The first protocol version that supports [`TcpResetNotice`].
pub const RESET_NOTICES: u16 = 6;

/// The first protocol version that supports [`StreamCredit`].
pub const STREAM_CREDIT: u16 = 7;

/// The first protocol version that supports [`OrderMarker`](crate::datagram::OrderMarker).
pub const ORDER_MARKERS: u16 = 7;

/// The limit of a stream before its first [`StreamCredit`], in bytes.
pub const INITIAL_CREDIT: u64 = 32 << 10;
/// The highest DSCP of background traffic. The range includes LE (1), CS1 (8) and AF11 to AF13.
pub const MAX_BACKGROUND_DSCP: u8 = 15;

/// The most services in [`CompressedServices`].
pub const MAX_COMPRESSED_SERVICES: usize = 64;

/// The version that this release sends in [`DataHello`].
pub fn own_version() -> VersionInfo {
    VersionInfo { protocol: STREAM_CREDIT, ..VersionInfo::current() }
}

/// Identifies the sender, once per connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DataHello {
    /// The release.
    pub version: VersionInfo,
    /// The cluster.
    pub cluster: ClusterId,
    /// The instance.
    pub instance: WorkloadId,
    /// Addresses at which sidecars of the same cluster can reach it directly; at most 8.
    pub direct: Vec<SocketAddr>,
}

/// Where the client runs, for metrics. Follows its [`DataHello`] on the same stream, which older
/// releases do not read any further.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLocality {
    /// Receivers ignore names longer than [`Locality::MAX_LEN`].
    pub locality: Locality,
}

/// What a sidecar says about its workload, for metrics and diagnosis. It follows the
/// [`DataHello`] on its stream. Nothing verifies it, and unknown values are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadDescription {
    /// What its replicas are deployed as, such as the name of a Deployment.
    pub owner: String,
    /// The version of the application.
    pub version: String,
    /// Its host name, which is the pod's name on Kubernetes.
    pub host: String,
}

/// The server's hello, sent with its handshake flight on a unidirectional stream. The client can
/// then open streams together with its own hello. It has no direct addresses, because the client is
/// not authenticated yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlyHello {
    /// The server.
    pub hello: DataHello,
    /// What it serves before the handshake of a resumed connection is complete.
    pub early_data: EarlyDataPolicy,
}

/// Which streams a server serves from 0-RTT data. Others wait for the handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EarlyDataPolicy {
    /// None. It issues no tickets.
    Off,
    /// HTTP requests with a safe method (RFC 9110 section 9.2.1).
    #[default]
    Safe,
    /// All HTTP requests and TCP connections.
    All,
}

impl FromStr for EarlyDataPolicy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "off" => Ok(Self::Off),
            "safe" => Ok(Self::Safe),
            "all" => Ok(Self::All),
            _ => Err("expected off, safe or all"),
        }
    }
}

/// The server sends the connection's small packets twice, and asks the client to do so too. Sent on
/// the control stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedundancyRequest;

/// The destination and protocol of a stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StreamHeader {
    /// The target service.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// The stream's protocol.
    pub protocol: Protocol,
    /// A trace context: trace id and parent span id (W3C Trace Context, section 3.2.2).
    pub trace: Option<([u8; 16], [u8; 8])>,
    /// How long the caller waits for the [`StreamAnswer`], in milliseconds; 0 means no limit.
    /// Request timeouts are in the request head instead.
    pub deadline_ms: u32,
    /// A service in which the caller claims to have a name. From version [`STREAM_CREDIT`].
    #[serde(with = "Since::<5>")]
    pub member_of: Option<ServiceName>,
    /// The client for which an ingress calls. From version [`STREAM_CREDIT`].
    #[serde(with = "Since::<5>")]
    pub client: Option<std::net::IpAddr>,
}

/// Follows the header of a UDP flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowStart {
    /// Identifies the flow's DATAGRAM frames in both directions, until the stream ends.
    pub id: FlowId,
}

/// The client of a request has closed the write half of its connection, and appears to be still
/// reading. Sent on a separate stream without a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalfClosed {
    /// The QUIC stream that carries the request.
    pub stream: u64,
}

/// A client has closed the connection that its requests named in `causeway-connection`. Sent on a
/// separate stream without a header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpinConnection {
    /// The service of the requests.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// The value of that header.
    pub id: u64,
}

/// Whether the server accepts the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamAnswer {
    /// The application accepted the connection.
    Accepted,
    /// The stream was refused with this [`crate::CloseCode`].
    Refused(u32),
}

/// The reader of `stream` allows stripes. Replaces earlier grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeGrant {
    /// The bidirectional QUIC stream that the transfer started on.
    pub stream: u64,
    /// How many of its stripes have been read.
    pub read: u64,
    /// How many more may be opened. The writer may always have two unread stripes.
    pub window: u32,
}

/// The writer's next unidirectional stream is a stripe of `stream`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeStart {
    /// The stream that the transfer started on.
    pub stream: u64,
    /// The position of the stripe's first byte. For the first stripe, it is a multiple of 4,096,
    /// and the stream itself has no data beyond it.
    pub offset: u64,
}

/// The writer opens no further stripes. Also the reply to a grant for a stream that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeEnd {
    /// The stream that the transfer started on.
    pub stream: u64,
}

/// The reader needs nothing more about `stream`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeClose {
    /// The stream that the transfer started on.
    pub stream: u64,
    /// The code with which it stopped reading; `None` if all stripes have arrived.
    pub code: Option<u64>,
}

/// The writer wants to send its stripes on a second connection, whose packets are
/// [fragmented](crate::fragment). That replaces its earlier one. The reader need not reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePacketRequest;

/// The reader accepts one such connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePacketOffer {
    /// The destination of its first flight.
    pub destination: Cid,
}

/// The reader has accepted the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePacketBinding {
    /// A key exported from it. If the writer exports the same, both connections have the same ends.
    pub key: [u8; 32],
}

/// Announces the next unidirectional stream of that connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePacketStripe {
    /// Its place in the transfer.
    pub start: StripeStart,
}

/// All of its stripes have arrived, and no more follow. The reader closes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePacketEnd;

/// The services whose streams from other clusters should be compressed. If there are any, this
/// follows each of the server's hellos.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompressedServices {
    /// The start of each name's SHA-256, because the client may not know all of the names.
    pub digests: Vec<[u8; 8]>,
}

impl CompressedServices {
    /// Lists `services`.
    pub fn new(services: &[ServiceName]) -> Self {
        Self { digests: services.iter().map(Self::digest).collect() }
    }

    /// Whether `service` is listed.
    pub fn contains(&self, service: &ServiceName) -> bool {
        self.digests.contains(&Self::digest(service))
    }

    fn digest(service: &ServiceName) -> [u8; 8] {
        Sha256::digest(service.to_string()).first_chunk().copied().unwrap_or_default()
    }
}

/// Precedes the header of a stream to one of those services. All further data of the stream is in
/// compression blocks, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompressionStart;

/// The end of the sender's data on `stream` will stand for a TCP reset. Sent on the control stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpResetNotice {
    /// The QUIC stream that carries the TCP connection.
    pub stream: u64,
}

/// The reply to each [`TcpResetNotice`], in the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetConfirmation;

/// Asks whether the application at the other end of an idle `stream` sends TCP keepalives. Sent on
/// the control stream, from protocol version [`STREAM_CREDIT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpKeepaliveQuery {
    /// The QUIC stream that carries the TCP connection.
    pub stream: u64,
}

/// The reply to each [`TcpKeepaliveQuery`], in the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpKeepaliveReply {
    /// Whether it does.
    pub is_enabled: bool,
}

/// New streams wait until the sender has memory for them. Repeated on the control stream while
/// they do, from protocol version [`STREAM_CREDIT`]. As the reply to a stream header, it means
/// that the stream was discarded, and may be opened again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogNotice;

/// How much data the reader of `stream` accepts. Sent on the control stream, once it has read
/// [`INITIAL_CREDIT`] bytes. Replaces earlier limits, also higher ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCredit {
    /// The bidirectional QUIC stream.
    pub stream: u64,
    /// An offset in its data, including that of its stripes.
    pub limit: u64,
    /// The size of the stripes that this reader grants: 64 KiB to 1 MiB.
    pub stripe_size: u64,
    /// Whether this reader is near its memory limit, so that no stream may exceed its credit.
    pub is_strict: bool,
}

/// The services whose streams need a connection of their own that yields to other traffic. If
/// there are any, this is the last message after each of the server's hellos.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackgroundServices {
    /// They are listed like those with compression.
    pub services: CompressedServices,
    /// The DSCP of their packets.
    pub dscp: u8,
}

/// The client uses this connection for those services. Sent on the control stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackgroundRequest {
    /// The DSCP that the server has named.
    pub dscp: u8,
}

messages! {
    /// Messages between sidecars, sent before any application data.
    DataMessage {
        /// Identifies the sender.
        1 = Hello(DataHello),
        /// Starts a stream.
        2 = Header(StreamHeader),
        /// Accepts or refuses a stream.
        3 = Answer(StreamAnswer),
        /// Starts a UDP flow.
        4 = Flow(FlowStart),
        /// The client of a request has closed its half of the connection.
        5 = HalfClosed(HalfClosed),
        /// Allows stripes.
        6 = StripeGrant(StripeGrant),
        /// Announces a stripe.
        7 = StripeStart(StripeStart),
        /// Ends the announcements.
        8 = StripeEnd(StripeEnd),
        /// Confirms that end, or stops the transfer.
        9 = StripeClose(StripeClose),
        /// Identifies the server during the handshake.
        10 = EarlyHello(EarlyHello),
        /// Asks for redundancy.
        11 = Redundancy(RedundancyRequest),
        /// Tells where the client runs.
        12 = Locality(ClientLocality),
        /// Describes the sender's workload.
        13 = Description(WorkloadDescription),
        /// Releases a pinned connection to the application.
        14 = Unpin(UnpinConnection),
        /// Asks for a connection with large packets.
        15 = LargePacketRequest(LargePacketRequest),
        /// Allows it.
        16 = LargePacketOffer(LargePacketOffer),
        /// Confirms it.
        17 = LargePacketBinding(LargePacketBinding),
        /// Announces a stripe on it.
        18 = LargePacketStripe(LargePacketStripe),
        /// Releases it.
        19 = LargePacketEnd(LargePacketEnd),
        /// Lists the services with compression.
        20 = CompressedServices(CompressedServices),
        /// Starts a compressed stream.
        21 = CompressionStart(CompressionStart),
        /// Announces a TCP reset.
        22 = TcpResetNotice(TcpResetNotice),
        /// Confirms that announcement.
        23 = ResetConfirmation(ResetConfirmation),
        /// Limits the data of a stream.
        24 = StreamCredit(StreamCredit),
        /// Lists the background services.
        25 = BackgroundServices(BackgroundServices),
        /// Marks a connection for them.
        26 = Background(BackgroundRequest),
        /// Asks about the application's TCP keepalives.
        27 = TcpKeepaliveQuery(TcpKeepaliveQuery),
        /// The reply to that.
        28 = TcpKeepaliveReply(TcpKeepaliveReply),
        /// New streams wait for memory.
        29 = Backlog(BacklogNotice),
    }
}
