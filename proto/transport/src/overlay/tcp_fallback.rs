//! Opens tunnels to the gateways while none of them responds over UDP.

use super::Inner;
use super::next_hop::NextHop;
use crate::tunnel::{Tunnel, TunnelDialer};
use crate::udp::canonical;
use causeway_model::Backoff;
use causeway_runtime::clock::next_tick;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long UDP must have failed, after the probes have noticed it.
const FALLBACK_AFTER: Duration = Duration::from_millis(200);
/// The same before UDP has ever worked.
const FIRST_FALLBACK_AFTER: Duration = Duration::from_millis(700);
/// How long UDP must work before the tunnels close. Traffic returns to it at once.
const CLOSE_AFTER: Duration = Duration::from_secs(10);
/// The delay after a failed attempt, which doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum number of gateways that get a tunnel.
const MAX_TUNNELS: usize = 8;

pub(super) async fn run(inner: &Arc<Inner>) -> ! {
    // the waits cannot fail, because `inner` owns the sender
    let mut udp_works = inner.udp_works.subscribe();
    let mut delay = FIRST_FALLBACK_AFTER;
    loop {
        if timeout(delay, udp_works.wait_for(|works| *works)).await.is_err() {
            let mut tunnels = JoinSet::new();
            for index in 0..MAX_TUNNELS {
                tunnels.spawn(keep_tunnel(Arc::clone(inner), index));
            }
            loop {
                let _ = udp_works.wait_for(|works| *works).await;
                if timeout(CLOSE_AFTER, udp_works.wait_for(|works| !*works)).await.is_err() {
                    break;
                }
            }
        }
        let _ = udp_works.wait_for(|works| !*works).await;
        delay = FALLBACK_AFTER;
    }
}

/// Keeps a tunnel to the gateway at `index` of the table, whichever that is.
async fn keep_tunnel(inner: Arc<Inner>, index: usize) -> ! {
    let dialer =
        TunnelDialer { sources: vec![inner.local.ip()], metrics: inner.metrics.tunnels.clone() };
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        let addrs = inner.needs_tunnel(index);
        let Some(&first) = addrs.first() else {
            backoff.reset();
            // the tasks of all indexes share one wakeup
            next_tick(INITIAL_BACKOFF).await;
            continue;
        };
        let error = match dialer.connect(&addrs).await {
            Ok(stream) => {
                let open = OpenTunnel::new(&inner, Tunnel::new(&dialer.metrics), first);
                let error = open.tunnel.run(stream, &inner.tunnel_inbox, || ()).await;
                if open.hop.last_answer() != 0 {
                    backoff.reset();
                }
                error
            }
            Err(error) => error,
        };
        tracing::debug!(addr = %canonical(first), %error, "no TCP fallback to a gateway");
        sleep(Backoff::jitter(backoff.next_exact_delay(), 0.75..=1.25, rand::random())).await;
    }
}

impl Inner {
    /// The addresses of the gateway at `index` if it needs a tunnel, and none otherwise.
    fn needs_tunnel(&self, index: usize) -> Vec<SocketAddr> {
        let table = self.table.load();
        let is_needed = table.attached.is_some() && !*self.udp_works.borrow();
        if !is_needed {
            return Vec::new();
        }
        let hops = table.gateways.get(index).map_or(&[][..], |gateway| &gateway.hops);
        if hops.iter().any(|hop| hop.tunnel.is_some() || hop.is_draining()) {
            return Vec::new();
        }
        hops.iter().map(|hop| hop.addr).collect()
    }
}

/// Keeps a tunnel in the table until dropped.
struct OpenTunnel<'a> {
    inner: &'a Inner,
    tunnel: Arc<Tunnel>,
    hop: Arc<NextHop>,
}

impl<'a> OpenTunnel<'a> {
    fn new(inner: &'a Inner, tunnel: Arc<Tunnel>, gateway: SocketAddr) -> Self {
        let hop = Arc::new(NextHop::tunneled(Arc::clone(&tunnel), gateway));
        inner.edit(|table| table.with_tunnel(&hop));
        Self { inner, tunnel, hop }
    }
}

impl Drop for OpenTunnel<'_> {
    fn drop(&mut self) {
        self.inner.edit(|table| table.without_tunnel(&self.hop));
        self.inner.gateway_changes.send_replace(());
        if self.hop.in_use(self.inner.clock()) {
            self.inner.on_failover();
        }
    }
}
