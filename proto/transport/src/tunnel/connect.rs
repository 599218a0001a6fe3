//! Opens the TLS connections that tunnels run on.

use super::TunnelMetrics;
use super::proxy::{ProxyClient, ProxyError, TunnelProxy};
use crate::happy_eyeballs::resolve;
use crate::udp::{canonical, select_source};
use causeway_identity::{tunnel_client_config, tunnel_server_config};
use causeway_wire::alpn;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// Tried after a gateway's own port, because restrictive networks often allow only this one.
const HTTPS_PORT: u16 = 443;
/// Delay before the next address is tried in parallel (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Timeout of the TCP and TLS handshakes together, and of each step through a proxy.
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
            let client = proxy.client.clone()?;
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

/// Returns the first success of staggered attempts, or their errors in the order of `targets`.
async fn race<T: Send + 'static, E: Send + 'static, F>(
    targets: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let mut targets = targets.into_iter().enumerate();
    let mut attempts = JoinSet::new();
    let mut errors = BTreeMap::new();
    loop {
        match targets.next() {
            Some((index, to)) => {
                let attempt = Box::pin(attempt(to));
                attempts.spawn(async move { (index, attempt.await) });
            }
            None if attempts.is_empty() => return Err(errors.into_values().collect()),
            None => {}
        }
        tokio::select! {
            Some(Ok((index, ended))) = attempts.join_next() => match ended {
                Ok(stream) => return Ok(stream),
                Err(error) => _ = errors.insert(index, error),
            },
            () = sleep(ATTEMPT_DELAY), if targets.len() > 0 => {}
            else => {}
        }
    }
}

/// The error of the preferred address. Those of the others, such as port 443, are expected.
fn first_of(errors: Vec<ProxyError>) -> ProxyError {
    errors.into_iter().next().unwrap_or_else(|| ProxyError::Unreachable("no address".to_owned()))
}

async fn connect_through(proxy: ProxyClient, to: SocketAddr) -> Result<DialedStream, ProxyError> {
    let late = || format!("no response within {} s", HANDSHAKE_TIMEOUT.as_secs());
    let unreachable = |error: io::Error| ProxyError::Unreachable(error.to_string());
    let reach = async {
        let addrs = resolve(&proxy.addr).await.map_err(unreachable)?;
        let attempt = |addr| async move { TcpStream::connect(addr).await.map_err(unreachable) };
        race(addrs, attempt).await.map_err(first_of)
    };
    let mut tcp =
        timeout(HANDSHAKE_TIMEOUT, reach).await.map_err(|_| ProxyError::Unreachable(late()))??;
    let response = timeout(HANDSHAKE_TIMEOUT, proxy.request(&mut tcp, to)).await;
    response.map_err(|_| ProxyError::NotConnected(late()))??;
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
    let _ = socket.set_tcp_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_notsent_lowat(MAX_UNSENT);
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_congestion(b"bbr");
}
