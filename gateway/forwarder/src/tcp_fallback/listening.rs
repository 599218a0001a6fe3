//! Accepts tunnels, and bounds those whose peer no probe has authenticated.

use super::TcpFallback;
use causeway_transport::tunnel::{Tunnel, TunnelAcceptor};
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// Maximum number of tunnels. Each takes a descriptor. Without UDP, each sidecar needs one.
const MAX_TUNNELS: usize = 30_000;
/// Maximum tunnels per listener that are not admitted, in total and from one IP address. The oldest
/// is closed, so that idle connections cannot lock others out.
const MAX_UNADMITTED: usize = 256;
const MAX_UNADMITTED_PER_IP: usize = 64;
/// How long a tunnel may be without admission: enough to join or to accept a link.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay after a failed accept, which is usually caused by a lack of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(super) async fn run(fallback: Arc<TcpFallback>, listener: TcpListener) -> ! {
    let mut acceptor = None;
    let mut unadmitted = VecDeque::new();
    loop {
        let accepted = listener.accept().await.and_then(|(tcp, from)| {
            let acceptor = match &acceptor {
                Some(acceptor) => acceptor,
                None => acceptor.insert(TunnelAcceptor::new()?),
            };
            Ok((tcp.into_std()?, from, acceptor.clone()))
        });
        let (tcp, from, acceptor) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a TCP fallback connection");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let tunnels = &fallback.shared.tunnels;
        unadmitted.retain(|&(addr, _)| tunnels.contains(addr) && !fallback.is_admitted(addr));
        if let Some(evicted) = evict(&mut unadmitted, from.ip()) {
            tunnels.close(evicted);
        }
        if tunnels.len() >= MAX_TUNNELS {
            tracing::debug!(remote = %from, "refused a TCP fallback connection: too many are open");
            continue;
        }
        let tunnel = Tunnel::new(&tunnels.metrics);
        let serving = Arc::clone(&fallback);
        tunnels.insert(&tunnel);
        unadmitted.push_back((tunnel.addr(), from.ip()));
        fallback.runtime().spawn(async move {
            let Err(error) = serving.serve(&tunnel, tcp, &acceptor).await;
            serving.remove(tunnel.addr());
            tracing::debug!(remote = %from, %error, "a TCP fallback connection ended");
        });
    }
}

/// Removes the tunnel that must make room for one from `ip`, if any.
fn evict(unadmitted: &mut VecDeque<(SocketAddr, IpAddr)>, ip: IpAddr) -> Option<SocketAddr> {
    let is_same = |(_, other): &(SocketAddr, IpAddr)| *other == ip;
    let at = if unadmitted.iter().filter(|entry| is_same(entry)).count() >= MAX_UNADMITTED_PER_IP {
        unadmitted.iter().position(is_same)
    } else {
        (unadmitted.len() >= MAX_UNADMITTED).then_some(0)
    };
    unadmitted.remove(at?).map(|(addr, _)| addr)
}

impl TcpFallback {
    async fn serve(
        &self,
        tunnel: &Tunnel,
        tcp: std::net::TcpStream,
        acceptor: &TunnelAcceptor,
    ) -> io::Result<!> {
        let stream = tunnel.unless_closed(acceptor.accept(TcpStream::from_std(tcp)?)).await?;
        let unadmitted = async {
            sleep(ADMISSION_TIMEOUT).await;
            while self.is_admitted(tunnel.addr()) {
                sleep(ADMISSION_TIMEOUT).await;
            }
        };
        tokio::select! {
            error = self.carry(tunnel, stream) => Err(error),
            () = unadmitted => Err(io::Error::other("no valid probe arrived")),
        }
    }

    fn is_admitted(&self, addr: SocketAddr) -> bool {
        self.shared.tables.load().sources.contains_key(&addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_address_evicts_only_its_own_tunnels() {
        let entry = |port: usize, host: u8| {
            (
                SocketAddr::from(([239, 0, 0, 0], u16::try_from(port).unwrap())),
                IpAddr::from([10, 0, 0, host]),
            )
        };
        let mut unadmitted = VecDeque::from([entry(0, 1)]);
        for port in 1..1000 {
            let evicted = evict(&mut unadmitted, entry(port, 2).1);
            assert_eq!(evicted.is_some(), port > MAX_UNADMITTED_PER_IP);
            unadmitted.push_back(entry(port, 2));
        }
        assert_eq!(unadmitted[0], entry(0, 1));
        for host in 3..=255 {
            evict(&mut unadmitted, entry(0, host).1);
            unadmitted.push_back(entry(0, host));
        }
        assert_eq!(unadmitted.len(), MAX_UNADMITTED);
    }
}
