//! QUIC settings and the quinn configurations derived from them.

use crate::congestion::CongestionFactory;
use crate::udp::{MAX_DATAGRAM, MIN_DATAGRAM};
use causeway_runtime::config::setting::{duration, millis, secs, value};
use causeway_runtime::{ConfigSection, settings};
use causeway_wire::fragment::{MAX_LARGE_PACKET, large_packet_size};
use quinn::{Connection, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The datagram size for an MTU of 1500, in bytes. Also the limit of control connections.
pub const STANDARD_DATAGRAM: u16 = 1452;
/// The maximum configurable stream window.
///
/// quinn closes the *whole connection* ("too many gaps in stream buffer") when one stream's
/// reassembly buffer has more than 1,024 separate spans. quinn-proto 0.11.19 merges contiguous and
/// duplicate data first (quinn issue 2809), so only real gaps count. Even if every other
/// minimum-size packet is lost, a window of 2 x 1,024 x 1,200 bytes stays within the limit.
pub(crate) const MAX_STREAM_WINDOW: u32 = 2 * 1024 * MIN_DATAGRAM as u32;

/// Bytes that a client may send on a data connection before [`TransportSettings::admit`]: enough
/// for its hello and first requests.
pub const HELLO_WINDOW: u32 = 64 << 10;
/// Streams that a client may open before it is admitted, in addition to the hello stream. They are
/// not read until then.
pub const EARLY_STREAMS: u32 = 32;
/// Unidirectional streams that a peer may always open: one for its hello, one for flow control.
pub(crate) const UNI_STREAMS: u32 = 2;

/// Allowed sizes of a datagram buffer, in bytes. The minimum holds dozens of datagrams of the
/// default size.
const DATAGRAM_BUFFER: RangeInclusive<u32> = 64 << 10..=64 << 20;

/// The start and the smallest step of the search for a path's MTU on a network with jumbo frames.
/// On a path with an MTU of 1500, quinn's bisection then ends at [`STANDARD_DATAGRAM`], which
/// leaves room for an envelope. The start fits the minimum MTU of IPv6.
const JUMBO_SEARCH_START: u16 = 1213;
const JUMBO_SEARCH_STEP: u16 = 64;
/// How long a connection uses the minimum size after larger datagrams have stopped arriving.
const BLACK_HOLE_COOLDOWN: Duration = Duration::from_secs(10);

/// Maximum idle timeout of a control connection.
const CONTROL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum keep-alive interval of a control connection.
const CONTROL_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Maximum idle timeout of a sidecar's session, whose failures are detected by probes.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The send and receive window of a control connection, in bytes.
pub const CONTROL_WINDOW: u32 = 2 << 20;
/// Unidirectional streams that the peer of a control connection may open.
pub const CONTROL_UNI_STREAMS: u32 = 8;
/// Bidirectional streams that it may open.
pub(crate) const CONTROL_BIDI_STREAMS: u32 = 64;

settings! {
    /// Limits and timeouts of the mesh's QUIC connections.
    #[derive(Eq)]
    pub struct TransportSettings {
        /// Maximum UDP payload.
        ///
        /// To send and to accept: 1,200 to 8,900 bytes. Path MTU discovery finds the actual limit
        /// of each path.
        pub datagram_size: u16 = value("BYTES", MAX_DATAGRAM),
        /// Use QUIC packets of up to 32 KB for long transfers on short paths without loss.
        ///
        /// They are split into datagrams that fit the path. A lower datagram-size disables them.
        pub large_packets: bool = value("BOOL", true),
        /// Receive window per stream, without `bulk-window`.
        ///
        /// 64 KiB to 2,400 KiB. The maximum keeps reassembly within 1,024 gaps.
        pub stream_receive_window: u32 = value("BYTES", 2 << 20),
        /// Receive window per connection.
        ///
        /// At least the stream window. It grows by the windows of the streams.
        pub connection_receive_window: u32 = value("BYTES", 32 << 20),
        /// Unread data of all streams, across all connections.
        ///
        /// At most 1 GiB, or a sixth of the memory limit. Near it, windows stay small. With a peer
        /// before 0.3, each stalled stream takes a whole stream window of it.
        pub stalled_receive_window: u32 = value("BYTES", 256 << 20),
        /// Maximum unacknowledged data per connection.
        pub send_window: u32 = value("BYTES", 16 << 20),
        /// Extra window for fast transfers over long paths, across all connections.
        ///
        /// At most 1 GiB, or a sixth of the memory limit. Applies to sending and to receiving
        /// separately. One transfer gets at most half, and needs five times the path's
        /// bandwidth-delay product under loss.
        pub bulk_window: u32 = value("BYTES", 256 << 20),
        /// How long connections survive while the other sidecar is silent.
        ///
        /// 1s to 5m. The lower value of the two sidecars applies. They end at once if the other is
        /// known to be dead.
        pub idle_timeout: Duration = duration(secs(180)),
        /// Keep-alive interval.
        ///
        /// For connections with open streams. At most half the idle timeout.
        pub keep_alive: Duration = duration(secs(2)),
        /// Initial round-trip time estimate.
        pub initial_rtt: Duration = duration(millis(50)),
        /// Initial stream limit per peer.
        ///
        /// quinn reserves about 70 bytes per side for each *allowed* stream, so the limit is raised
        /// on live connections instead.
        pub max_streams: u32 = value("N", 128),
        /// Receive buffer size for datagrams.
        ///
        /// 64 KiB to 64 MiB per connection. The oldest are dropped when it is full.
        pub datagram_receive_buffer: u32 = value("BYTES", 1 << 20),
        /// Send buffer size for datagrams.
        ///
        /// 64 KiB to 64 MiB per connection. The oldest are dropped when it is full. The default is
        /// 100 ms at 84 Mbit/s, which covers a failover without delivering very stale datagrams.
        pub datagram_send_buffer: u32 = value("BYTES", 1 << 20),
        /// Maximum bytes per second sent twice.
        pub redundancy_budget: u32 = value("BYTES", 2_500_000),
        /// Reach the gateways over TCP while UDP is blocked.
        pub tcp_fallback: bool = value("BOOL", true),
    }
    then check;
}

impl TransportSettings {
    /// Records an error in `section` for each value outside its range.
    pub fn check(&self, section: &ConfigSection) {
        let number = |key, value: u32, range: RangeInclusive<u32>, problem: &str| {
            if !range.contains(&value) {
                section.reject(key, format!("{value} is {problem}"));
            }
        };
        let bytes = |key, value, range: RangeInclusive<u32>| {
            let problem = format!("not between {} and {} bytes", range.start(), range.end());
            number(key, value, range, &problem);
        };
        let time = |key, value: Duration, range: RangeInclusive<Duration>, bounds: &str| {
            if !range.contains(&value) {
                section.reject(key, format!("{value:?} is not between {bounds}"));
            }
        };
        let stream = self.stream_receive_window;
        let connection = self.connection_receive_window;
        bytes(
            "datagram-size",
            self.datagram_size.into(),
            MIN_DATAGRAM.into()..=MAX_DATAGRAM.into(),
        );
        bytes("stream-receive-window", stream, 64 << 10..=MAX_STREAM_WINDOW);
        let problem = format!("not between the stream window ({stream}) and 1 GiB");
        number("connection-receive-window", connection, stream..=1 << 30, &problem);
        let problem = "more than 1 GiB";
        number("stalled-receive-window", self.stalled_receive_window, 0..=1 << 30, problem);
        number("bulk-window", self.bulk_window, 0..=1 << 30, problem);
        number("send-window", self.send_window, 64 << 10..=1 << 30, "not between 64 KiB and 1 GiB");
        time("idle-timeout", self.idle_timeout, *secs(1)..=*secs(300), "1s and 5m");
        let half = self.idle_timeout / 2;
        let bounds = format!("100ms and half the idle timeout ({half:?})");
        time("keep-alive", self.keep_alive, *millis(100)..=half, &bounds);
        time("initial-rtt", self.initial_rtt, *millis(1)..=*secs(2), "1ms and 2s");
        let problem = "not between 1 and 10000; each allowed stream costs memory";
        number("max-streams", self.max_streams, 1..=10_000, problem);
        bytes("datagram-receive-buffer", self.datagram_receive_buffer, DATAGRAM_BUFFER);
        bytes("datagram-send-buffer", self.datagram_send_buffer, DATAGRAM_BUFFER);
    }

    /// Clamps every value to its valid range, so that settings that skipped [`check`](Self::check)
    /// cannot hang a handshake.
    pub(crate) fn clamped(&self) -> Self {
        let idle = self.idle_timeout.clamp(Duration::from_secs(1), Duration::from_secs(300));
        let stream = self.stream_receive_window.clamp(64 << 10, MAX_STREAM_WINDOW);
        let datagrams = |size: u32| size.clamp(*DATAGRAM_BUFFER.start(), *DATAGRAM_BUFFER.end());
        Self {
            datagram_size: self.datagram_size.clamp(MIN_DATAGRAM, MAX_DATAGRAM),
            large_packets: self.large_packets,
            stream_receive_window: stream,
            connection_receive_window: self.connection_receive_window.clamp(stream, 1 << 30),
            stalled_receive_window: self.stalled_receive_window.min(1 << 30),
            send_window: self.send_window.clamp(64 << 10, 1 << 30),
            bulk_window: self.bulk_window.min(1 << 30),
            idle_timeout: idle,
            keep_alive: self.keep_alive.clamp(Duration::from_millis(100), idle / 2),
            initial_rtt: self.initial_rtt.clamp(Duration::from_millis(1), Duration::from_secs(2)),
            max_streams: self.max_streams.clamp(1, 10_000),
            datagram_receive_buffer: datagrams(self.datagram_receive_buffer),
            datagram_send_buffer: datagrams(self.datagram_send_buffer),
            redundancy_budget: self.redundancy_budget,
            tcp_fallback: self.tcp_fallback,
        }
    }

    /// The server configuration for connections between sidecars.
    ///
    /// The client opens all streams. Until it is [admitted](Self::admit), it is limited to
    /// [`EARLY_STREAMS`] streams and [`HELLO_WINDOW`] bytes.
    pub fn data_server(&self) -> TransportConfig {
        let mut config = self.clamped().data_config();
        config.receive_window(HELLO_WINDOW.into()).max_concurrent_bidi_streams(
            (1 + EARLY_STREAMS.min(self.max_streams.saturating_sub(1))).into(),
        );
        config
    }

    /// Grants an accepted data connection its full window and stream limit, after the client's
    /// hello.
    pub fn admit(&self, connection: &Connection) {
        let settings = self.clamped();
        connection.set_receive_window(settings.connection_receive_window.into());
        connection.set_max_concurrent_bi_streams(settings.max_streams.into());
    }

    /// The client counterpart of [`data_server`](Self::data_server). The server may not open
    /// streams.
    pub fn data_client(&self) -> TransportConfig {
        let mut config = self.clamped().data_config();
        config.max_concurrent_bidi_streams(0u32.into());
        config
    }

    /// Whether large packets are sent and accepted. QUIC has one limit for accepted packets, which
    /// also keeps peers below a lower datagram size.
    pub(crate) fn has_large_packets(&self) -> bool {
        self.large_packets && self.datagram_size >= MAX_DATAGRAM
    }

    /// The largest QUIC packet that an endpoint on the overlay accepts, in bytes.
    pub(crate) fn max_packet(&self) -> u16 {
        if self.has_large_packets() { MAX_LARGE_PACKET } else { self.clamped().datagram_size }
    }

    /// The configuration for receiving stripes in large packets. Streams are allowed later.
    pub(crate) fn stripe_receiver(&self) -> TransportConfig {
        let mut config = self.data_client();
        config
            .max_concurrent_uni_streams(0u32.into())
            .datagram_receive_buffer_size(None)
            .initial_mtu(MIN_DATAGRAM)
            .mtu_discovery_config(None);
        config
    }

    /// The configuration for sending them, on a path for datagrams of `datagram_size` bytes.
    pub(crate) fn stripe_sender(&self, datagram_size: u16) -> TransportConfig {
        let mut config = self.stripe_receiver();
        config
            .initial_mtu(large_packet_size(datagram_size))
            .keep_alive_interval(Some(self.clamped().keep_alive));
        config
    }

    /// Enables QUIC datagrams for UDP flows. Both sides must read them from the start, or the peer
    /// could fill the buffer.
    fn data_config(&self) -> TransportConfig {
        let mut config = self.base_config();
        config
            // a fallback: the client sends keep-alives itself, at a rate that follows its use
            .keep_alive_interval(Some(self.idle_timeout / 2))
            .stream_receive_window(self.stream_receive_window.into())
            .receive_window(self.connection_receive_window.into())
            .send_window(self.send_window.into())
            .max_concurrent_uni_streams(UNI_STREAMS.into())
            .datagram_receive_buffer_size(Some(self.datagram_receive_buffer as usize))
            .datagram_send_buffer_size(self.datagram_send_buffer as usize);
        config
    }

    /// The configuration for join, link and raft connections: few streams, small windows and no
    /// datagrams. A dead peer is detected within 4 s, because reconnecting is cheap and missed
    /// updates are costly.
    pub fn control(&self) -> TransportConfig {
        let mut settings = self.clamped();
        settings.idle_timeout = settings.idle_timeout.min(CONTROL_IDLE_TIMEOUT);
        settings.keep_alive = settings.keep_alive.min(CONTROL_KEEP_ALIVE);
        settings.datagram_size = settings.datagram_size.min(STANDARD_DATAGRAM);
        let mut config = settings.base_config();
        config
            .stream_receive_window((1u32 << 20).into())
            .receive_window(CONTROL_WINDOW.into())
            .send_window(CONTROL_WINDOW.into())
            .max_concurrent_bidi_streams(CONTROL_BIDI_STREAMS.into())
            .max_concurrent_uni_streams(CONTROL_UNI_STREAMS.into())
            .datagram_receive_buffer_size(None);
        config
    }

    /// The configuration for dialing a linked cluster. A heartbeat comes before each keep-alive.
    pub(crate) fn link(&self) -> TransportConfig {
        let mut config = self.control();
        config.keep_alive_interval(Some(self.clamped().idle_timeout.min(CONTROL_IDLE_TIMEOUT) / 2));
        config
    }

    /// The configuration for a sidecar's sessions, which need a
    /// [`SessionWatchdog`](crate::SessionWatchdog). An older gateway negotiates a shorter idle
    /// timeout, and sends the keep-alives for it.
    pub fn sidecar_session(&self) -> TransportConfig {
        let mut config = self.quiet_control(0.4);
        // Its messages are small, and the search would double the packets of a new session.
        config.mtu_discovery_config(None);
        config
    }

    /// The configuration for connections that a gateway accepts. The client's idle timeout and
    /// keep-alive interval apply, because they are shorter.
    pub(crate) fn control_server(&self) -> TransportConfig {
        self.quiet_control(0.5)
    }

    /// Sends a keep-alive after `fraction` of a long idle timeout.
    fn quiet_control(&self, fraction: f64) -> TransportConfig {
        let idle = self.clamped().idle_timeout.min(SESSION_IDLE_TIMEOUT);
        let mut config = self.control();
        config
            .max_idle_timeout(idle.try_into().ok())
            .keep_alive_interval(Some(idle.mul_f64(fraction)));
        config
    }

    fn base_config(&self) -> TransportConfig {
        let mut mtu = MtuDiscoveryConfig::default();
        mtu.upper_bound(self.datagram_size).black_hole_cooldown(BLACK_HOLE_COOLDOWN);
        let is_jumbo = self.datagram_size > STANDARD_DATAGRAM;
        if is_jumbo {
            mtu.minimum_change(JUMBO_SEARCH_STEP);
        }
        // always fits, since it is at most 300 s; the fallback is quinn's default
        let idle = u32::try_from(self.idle_timeout.as_millis()).unwrap_or(30_000);
        let mut config = TransportConfig::default();
        config
            .congestion_controller_factory(Arc::new(CongestionFactory))
            .initial_mtu(if is_jumbo { JUMBO_SEARCH_START } else { MIN_DATAGRAM })
            .mtu_discovery_config(Some(mtu))
            .initial_rtt(self.initial_rtt)
            .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(idle))))
            .keep_alive_interval(Some(self.keep_alive));
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::{ConfigErrors, ConfigReader, Settings};

    fn read(text: &str) -> Result<TransportSettings, ConfigErrors> {
        let file = ConfigReader::parse("", text)?;
        let settings = TransportSettings::read(&file);
        file.build(Some(settings))
    }

    fn mistakes(settings: &TransportSettings) -> Vec<String> {
        let file = ConfigReader::empty();
        settings.check(&file);
        file.finish().err().iter().flat_map(|all| &all.errors).map(ToString::to_string).collect()
    }

    #[test]
    fn the_defaults_are_valid_and_match_an_empty_section() {
        let settings = TransportSettings::default();
        assert_eq!(mistakes(&settings), Vec::<String>::new());
        assert_eq!(settings.clamped(), settings);
        assert_eq!(read("").unwrap(), settings);
        let text = settings.effective().unwrap().to_string();
        assert!(text.contains("idle-timeout = \"3m\""), "{text}");
        assert_eq!(read(&text).unwrap(), settings);
        assert!(read("datagram-siz = 1452").is_err());
    }

    #[test]
    fn the_control_idle_timeout_is_short_and_capped_by_the_data_one() {
        let shown = |settings: &TransportSettings| format!("{:?}", settings.control());
        let usual = shown(&TransportSettings::default());
        assert!(usual.contains("max_idle_timeout: Some(4000)"), "{usual}");
        assert!(usual.contains("keep_alive_interval: Some(1s)"), "{usual}");
        let idle_timeout = Duration::from_secs(1);
        let hasty =
            TransportSettings { idle_timeout, keep_alive: idle_timeout / 4, ..Default::default() };
        let hasty = shown(&hasty);
        assert!(hasty.contains("max_idle_timeout: Some(1000)"), "{hasty}");
        assert!(hasty.contains("keep_alive_interval: Some(250ms)"), "{hasty}");
    }

    #[test]
    fn all_errors_are_reported_together_and_fixed_by_clamping() {
        let wrong = TransportSettings {
            datagram_size: 12_000,
            large_packets: true,
            stream_receive_window: 8 << 20,
            connection_receive_window: 1 << 20,
            stalled_receive_window: u32::MAX,
            send_window: 0,
            bulk_window: u32::MAX,
            idle_timeout: Duration::ZERO,
            keep_alive: Duration::from_secs(60),
            initial_rtt: Duration::from_secs(60),
            max_streams: 0,
            datagram_receive_buffer: 1,
            datagram_send_buffer: u32::MAX,
            redundancy_budget: 0,
            tcp_fallback: true,
        };
        let errors = mistakes(&wrong);
        assert_eq!(errors.len(), 12, "{errors:?}");
        assert!(errors[0].starts_with("datagram-size: 12000"), "{errors:?}");
        assert_eq!(mistakes(&wrong.clamped()), Vec::<String>::new());
    }
}
