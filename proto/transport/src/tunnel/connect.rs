//! Opens the TLS connections that tunnels run on.

use super::TunnelMetrics;
use super::proxy::TunnelProxy;
use crate::udp::{canonical, select_source};
use causeway_http_client::happy_eyeballs::{ATTEMPT_DELAY, race};
use causeway_http_client::proxy::{ProxyClient, ProxyError};
use causeway_identity::{tunnel_client_config, tunnel_server_config};
use causeway_wire::alpn;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// Tried after a gateway's own port, because restrictive networks often allow only this one.
const HTTPS_PORT: u16 = 443;
/// Timeout of the TCP and TLS handshakes together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Unsent bytes in the kernel. The rest waits in the tunnel's queue, where probes can pass it.
const MAX_UNSENT: u32 = 256 << 10;

type DialedStream = client::TlsStream<TcpStream>;

/// Connects to gateways.
#[derive(Clone, Debug)]
pub struct TunnelDialer {
    /// Local addresses to connect from. The one on the route is used, or the first of the family.
    /// Connections to a proxy ignore them, because it may be on another network.
    pub sources: Vec<IpAddr>,
    /// Counts the failures.
    pub metrics: TunnelMetrics,
}

impl TunnelDialer {
    /// Connects to a gateway with these UDP `addrs`: on the same ports, and then on port 443.
    /// If that does not succeed at once, it also tries the HTTP proxy that the environment names.
    ///
    /// # Errors
    /// No address worked. The text has the cause for each.
    pub async fn connect(&self, addrs: &[SocketAddr]) -> io::Result<DialedStream> {
        let connected = match TunnelProxy::from_environment() {
            Some(proxy) => Box::pin(self.connect_with_proxy(proxy, addrs)).await,
            None => self.connect_directly(addrs).await,
        };
        connected.inspect_err(|_| _ = self.metrics.connect_failures.inc())
    }

    async fn connect_directly(&self, addrs: &[SocketAddr]) -> io::Result<DialedStream> {
        let attempt = |to: SocketAddr| {
            let from = select_source(&self.sources, to);
            async move { in_time(connect(from, to)).await.map_err(|why| format!("{to}: {why}")) }
        };
        race(targets(addrs), attempt).await.map_err(|causes| io::Error::other(causes.join("; ")))
    }

    async fn connect_with_proxy(
        &self,
        proxy: &TunnelProxy,
        addrs: &[SocketAddr],
    ) -> io::Result<DialedStream> {
        let mut direct = pin!(self.connect_directly(addrs));
        let addrs: Vec<_> = addrs.iter().copied().filter(|addr| proxy.applies_to(*addr)).collect();
        let Some(&first) = addrs.first() else { return direct.await };
        let attempt = proxy.begin(first);
        let mut proxied = pin!(async {
            let client = proxy.settings.client()?;
            sleep(ATTEMPT_DELAY).await;
            race(targets(&addrs), |to| connect_through(client.clone(), to)).await.map_err(first_of)
        });
        let connected = tokio::select! {
            ended = &mut direct => match ended {
                Ok(stream) => Ok(stream),
                Err(direct) => proxied.await.map_err(|proxied| (direct, proxied)),
            },
            ended = &mut proxied => match ended {
                Ok(stream) => Ok(stream),
                Err(proxied) => direct.await.map_err(|direct| (direct, proxied)),
            },
        };
        match connected {
            Ok(stream) => {
                attempt.succeed();
                Ok(stream)
            }
            Err((direct, proxied)) => {
                Err(io::Error::other(format!("{direct}; {}", attempt.fail(proxied))))
            }
        }
    }
}

/// The TCP addresses of a gateway with these UDP `addrs`, best first.
fn targets(addrs: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut targets: Vec<SocketAddr> = addrs.iter().copied().map(canonical).collect();
    for https in addrs.iter().map(|addr| SocketAddr::new(addr.ip().to_canonical(), HTTPS_PORT)) {
        if !targets.contains(&https) {
            targets.push(https);
        }
    }
    targets
}

/// The error of the preferred address. Those of the others, such as port 443, are expected.
fn first_of(errors: Vec<ProxyError>) -> ProxyError {
    errors.into_iter().next().unwrap_or_else(|| ProxyError::Unreachable("no address".to_owned()))
}

async fn connect_through(proxy: ProxyClient, to: SocketAddr) -> Result<DialedStream, ProxyError> {
    let tcp = proxy.connect(&to.into()).await?;
    in_time(handshake(tcp, to)).await.map_err(|error| ProxyError::Handshake(error.to_string()))
}

async fn connect(from: Option<IpAddr>, to: SocketAddr) -> io::Result<DialedStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(ip) = from.filter(|ip| !ip.is_unspecified()) {
        socket.bind(SocketAddr::new(ip, 0))?;
    }
    handshake(socket.connect(to).await?, to).await
}

async fn handshake(tcp: TcpStream, to: SocketAddr) -> io::Result<DialedStream> {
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
    if let Err(error) = socket.set_tcp_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY on a tunnel");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = socket.set_tcp_notsent_lowat(MAX_UNSENT) {
        tracing::debug!(%error, "cannot limit the unsent data of a tunnel");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = socket.set_tcp_congestion(b"bbr") {
        tracing::debug!(%error, "a tunnel keeps the default congestion control");
    }
}
