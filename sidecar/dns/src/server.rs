//! The sockets and lifecycle of a DNS server.

mod tcp;
mod udp;

use crate::cluster_ip::ClusterIpLookup;
use crate::handler::DnsHandler;
use crate::metrics::DnsMetrics;
use crate::{DnsConfig, DnsError, DnsLimits, MeshNames, upstream_config};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How many times to look for a port that is free for both UDP and TCP.
const MAX_BIND_ATTEMPTS: usize = 16;
/// The TCP listen backlog.
const BACKLOG: i32 = 256;

/// The sockets of a DNS server, for handover in a hot restart.
#[derive(Debug)]
pub struct DnsSockets {
    /// The UDP sockets.
    pub udp: Vec<UdpSocket>,
    /// The TCP listeners.
    pub tcp: Vec<TcpListener>,
}

/// A DNS server with bound sockets.
#[derive(Debug)]
pub struct DnsServer {
    sockets: DnsSockets,
    handler: Arc<DnsHandler>,
    limits: DnsLimits,
}

impl DnsServer {
    /// Binds the addresses of `config.listen` for UDP and TCP.
    ///
    /// # Errors
    /// A setting is invalid, an address is in use, the upstreams cannot be read, or one of them is
    /// this server.
    pub fn bind(
        config: &DnsConfig,
        names: Arc<dyn MeshNames>,
        metrics: DnsMetrics,
    ) -> Result<Self, DnsError> {
        config.validate()?;
        let mut sockets = DnsSockets { udp: Vec::new(), tcp: Vec::new() };
        for &address in &config.listen {
            let (udp, tcp) = bind_both(address, &config.limits)?;
            sockets.udp.push(udp);
            sockets.tcp.push(tcp);
        }
        Self::from_sockets(sockets, config, names, metrics)
    }

    /// Uses sockets that are already bound and listening, and ignores `config.listen`.
    ///
    /// # Errors
    /// As for [`DnsServer::bind`].
    pub fn from_sockets(
        sockets: DnsSockets,
        config: &DnsConfig,
        names: Arc<dyn MeshNames>,
        metrics: DnsMetrics,
    ) -> Result<Self, DnsError> {
        config.validate()?;
        let listen = addresses(&sockets).map_err(|source| DnsError::Socket { source })?;
        if listen.is_empty() {
            return Err(DnsError::NoListener);
        }
        let upstreams = upstream_config::upstreams(&config.upstream, &listen)?;
        tracing::info!(?listen, ?upstreams, zone = %config.zone, "starting the DNS server");
        let handler = Arc::new(DnsHandler::new(config, &upstreams, names, metrics));
        Ok(Self { sockets, handler, limits: config.limits.clone() })
    }

    /// Returns a handle that finds Kubernetes Services by address.
    pub fn cluster_ips(&self) -> ClusterIpLookup {
        ClusterIpLookup::new(&self.handler)
    }

    /// The listen addresses, without duplicates.
    pub fn local_addrs(&self) -> Vec<SocketAddr> {
        addresses(&self.sockets).unwrap_or_default()
    }

    /// Duplicates the sockets for a successor process. Both processes may serve them at once.
    ///
    /// # Errors
    /// The process is out of file descriptors.
    pub fn sockets(&self) -> io::Result<DnsSockets> {
        Ok(DnsSockets {
            udp: self.sockets.udp.iter().map(UdpSocket::try_clone).collect::<Result<_, _>>()?,
            tcp: self.sockets.tcp.iter().map(TcpListener::try_clone).collect::<Result<_, _>>()?,
        })
    }

    /// Serves until `stop`, then finishes the pending queries. Needs a Tokio runtime with I/O and
    /// time.
    ///
    /// # Errors
    /// A socket cannot be registered with the runtime.
    pub async fn serve(self, stop: CancellationToken) -> Result<(), DnsError> {
        let tasks = TaskTracker::new();
        let Self { sockets, handler, limits } = self;
        self::spawn_tasks(sockets, &handler, &limits, &stop, &tasks)
            .inspect_err(|_| stop.cancel())
            .map_err(|source| DnsError::Socket { source })?;
        stop.cancelled().await;
        tasks.close();
        tasks.wait().await;
        Ok(())
    }
}

fn spawn_tasks(
    sockets: DnsSockets,
    handler: &Arc<DnsHandler>,
    limits: &DnsLimits,
    stop: &CancellationToken,
    tasks: &TaskTracker,
) -> io::Result<()> {
    let listener = tcp::DnsTcpServer::new(handler, limits, stop, tasks);
    for socket in sockets.udp {
        socket.set_nonblocking(true)?;
        let socket = Arc::new(tokio::net::UdpSocket::from_std(socket)?);
        tasks.spawn(udp::serve(Arc::clone(handler), socket, stop.clone(), tasks.clone()));
    }
    for socket in sockets.tcp {
        socket.set_nonblocking(true)?;
        tasks.spawn(listener.clone().serve(tokio::net::TcpListener::from_std(socket)?));
    }
    let handler = Arc::clone(handler);
    let stop = stop.clone();
    tasks.spawn(async move {
        if let Some(forwarder) = handler.forwarder() {
            forwarder.watch_for_loops(&stop).await;
        }
    });
    Ok(())
}

fn addresses(sockets: &DnsSockets) -> io::Result<Vec<SocketAddr>> {
    let udp = sockets.udp.iter().map(UdpSocket::local_addr);
    let mut all = udp
        .chain(sockets.tcp.iter().map(TcpListener::local_addr))
        .collect::<Result<Vec<_>, _>>()?;
    let mut seen = Vec::new();
    all.retain(|address| {
        let new = !seen.contains(address);
        seen.push(*address);
        new
    });
    Ok(all)
}

fn bind_both(
    address: SocketAddr,
    limits: &DnsLimits,
) -> Result<(UdpSocket, TcpListener), DnsError> {
    let failed = |protocol, source| DnsError::Bind { protocol, address, source };
    let mut attempts = 1;
    loop {
        let udp = bind_udp(address, limits).map_err(|source| failed("udp", source))?;
        let bound = udp.local_addr().map_err(|source| failed("udp", source))?;
        match bind_tcp(bound) {
            Ok(tcp) => return Ok((udp, tcp)),
            // A port that is free for UDP may be in use for TCP.
            Err(source)
                if address.port() == 0
                    && source.kind() == io::ErrorKind::AddrInUse
                    && attempts < MAX_BIND_ATTEMPTS =>
            {
                attempts += 1;
            }
            Err(source) => return Err(failed("tcp", source)),
        }
    }
}

fn open(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    if address.is_ipv6() {
        // Allows listening on both `::` and `0.0.0.0`.
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

fn bind_udp(address: SocketAddr, limits: &DnsLimits) -> io::Result<UdpSocket> {
    let socket = open(address, Type::DGRAM, Protocol::UDP)?;
    // A smaller buffer still works, but handles bursts less well.
    if let Err(error) = socket.set_recv_buffer_size(limits.udp_buffer) {
        tracing::debug!(%error, "cannot set the DNS receive buffer size");
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = open(address, Type::STREAM, Protocol::TCP)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
