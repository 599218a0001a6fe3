//! Opens the TLS connections that tunnels run on.

use super::TunnelMetrics;
use crate::udp::canonical;
use causeway_identity::{tunnel_client_config, tunnel_server_config};
use causeway_wire::alpn;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// Tried after a gateway's own port, because restrictive networks often allow only this one.
const HTTPS_PORT: u16 = 443;
/// Delay before the next address is tried in parallel (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Timeout of the TCP and TLS handshakes together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Unsent bytes in the kernel. The rest waits in the tunnel's queue, where probes can pass it.
const MAX_UNSENT: u32 = 256 << 10;

/// Connects to gateways.
#[derive(Clone, Debug)]
pub struct TunnelDialer {
    /// Local addresses to connect from. The first of the right family is used, if it is specific.
    pub sources: Vec<IpAddr>,
    /// Counts the failures.
    pub metrics: TunnelMetrics,
}

impl TunnelDialer {
    /// Connects to a gateway with these UDP `addrs`: on the same ports, and then on port 443.
    ///
    /// # Errors
    /// No address worked. The text has the cause for each.
    pub async fn connect(&self, addrs: &[SocketAddr]) -> io::Result<client::TlsStream<TcpStream>> {
        let mut targets: Vec<SocketAddr> = addrs.iter().copied().map(canonical).collect();
        for https in addrs.iter().map(|addr| SocketAddr::new(addr.ip().to_canonical(), HTTPS_PORT))
        {
            if !targets.contains(&https) {
                targets.push(https);
            }
        }
        let (mut targets, mut attempts, mut causes) =
            (targets.into_iter(), JoinSet::new(), Vec::new());
        loop {
            match targets.next() {
                Some(to) => {
                    let from = self.sources.iter().copied().find(|ip| ip.is_ipv4() == to.is_ipv4());
                    attempts.spawn(async move { (to, in_time(connect(from, to)).await) });
                }
                None if attempts.is_empty() => break,
                None => {}
            }
            tokio::select! {
                Some(Ok((to, ended))) = attempts.join_next() => match ended {
                    Ok(stream) => return Ok(stream),
                    Err(error) => causes.push(format!("{to}: {error}")),
                },
                () = sleep(ATTEMPT_DELAY), if targets.len() > 0 => {}
                else => {}
            }
        }
        self.metrics.connect_failures.inc();
        Err(io::Error::other(causes.join("; ")))
    }
}

async fn connect(from: Option<IpAddr>, to: SocketAddr) -> io::Result<client::TlsStream<TcpStream>> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(ip) = from.filter(|ip| !ip.is_unspecified()) {
        socket.bind(SocketAddr::new(ip, 0))?;
    }
    let tcp = socket.connect(to).await?;
    tune(&tcp);
    let tls = TlsConnector::from(tunnel_client_config(alpn::TUNNEL).map_err(io::Error::other)?);
    let stream = tls.connect(ServerName::from(to.ip()), tcp).await?;
    require_alpn(stream.get_ref().1.alpn_protocol())?;
    Ok(stream)
}

/// Accepts tunnels. Clones share the certificate.
#[derive(Clone)]
pub struct TunnelAcceptor(TlsAcceptor);

impl TunnelAcceptor {
    /// Creates an acceptor with a new certificate.
    ///
    /// # Errors
    /// The certificate cannot be generated.
    pub fn new() -> io::Result<Self> {
        Ok(Self(tunnel_server_config(alpn::TUNNEL).map_err(io::Error::other)?.into()))
    }

    /// Runs the server's handshake.
    ///
    /// # Errors
    /// It failed or timed out, or the client wants another protocol.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        tune(&tcp);
        let stream = in_time(self.0.accept(tcp)).await?;
        require_alpn(stream.get_ref().1.alpn_protocol())?;
        Ok(stream)
    }
}

async fn in_time<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::other(format!("no handshake within {HANDSHAKE_TIMEOUT:?}"));
    timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(late)?
}

fn require_alpn(protocol: Option<&[u8]>) -> io::Result<()> {
    if protocol == Some(alpn::TUNNEL) {
        Ok(())
    } else {
        Err(io::Error::other("the other side is not Causeway"))
    }
}

/// Failures only cost speed. BBR tolerates loss, if the host allows it.
fn tune(tcp: &TcpStream) {
    let socket = SockRef::from(tcp);
    let _ = socket.set_tcp_nodelay(true);
    let _ = socket.set_tcp_notsent_lowat(MAX_UNSENT);
    let _ = socket.set_tcp_congestion(b"bbr");
}
