//! The forwarder's open tunnels, and the queue through which its first thread receives from them.
//!
//! For the forwarder, a tunnel is a source and a target with a synthetic address. `tcp_fallback`
//! opens and closes them.

use super::activity::ThreadWaker;
use super::source::SourceClass;
use arc_swap::ArcSwap;
use causeway_transport::tunnel::{Tunnel, TunnelBatch, TunnelMetrics};
use rustc_hash::FxHashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{Notify, mpsc};

/// Batches that may wait for the thread. Tunnels stop reading while the queue is full.
const INBOX_BATCHES: usize = 64;

/// How the gateway's own connections use the tunnels to other gateways. They keep the other
/// gateway's UDP address, so QUIC sees no path change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TunnelAliases {
    /// By tunnel: the address that its packets appear to come from.
    pub(super) sources: FxHashMap<SocketAddr, SocketAddr>,
    /// By gateway that does not respond over UDP: the tunnel to send through.
    pub(super) exits: FxHashMap<SourceClass, SocketAddr>,
}

#[derive(Debug)]
pub(super) struct TunnelTable {
    open: RwLock<FxHashMap<SocketAddr, Arc<Tunnel>>>,
    pub(super) aliases: ArcSwap<TunnelAliases>,
    aliases_changed: Notify,
    pub(super) inbox: mpsc::Sender<TunnelBatch>,
    /// Readable while the queue may have batches.
    pub(super) ready: ThreadWaker,
    pub(super) metrics: TunnelMetrics,
}

impl TunnelTable {
    pub(super) fn new() -> io::Result<(Self, mpsc::Receiver<TunnelBatch>)> {
        let (inbox, received) = mpsc::channel(INBOX_BATCHES);
        let ready = ThreadWaker::new()?;
        let table = Self {
            open: RwLock::default(),
            aliases: ArcSwap::default(),
            aliases_changed: Notify::new(),
            inbox,
            ready,
            metrics: TunnelMetrics::default(),
        };
        Ok((table, received))
    }

    pub(super) fn set_aliases(&self, aliases: TunnelAliases) {
        if **self.aliases.load() != aliases {
            self.aliases.store(Arc::new(aliases));
            self.aliases_changed.notify_waiters();
        }
    }

    /// Waits until the packets of the tunnel at `addr` appear to come from another address.
    pub(super) async fn wait_alias(&self, addr: SocketAddr) {
        loop {
            let changed = self.aliases_changed.notified();
            if self.aliases.load().sources.contains_key(&addr) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn insert(&self, tunnel: &Arc<Tunnel>) {
        self.open
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(tunnel.addr(), Arc::clone(tunnel));
    }

    /// Closes the tunnel at `addr`, if it is open.
    pub(super) fn close(&self, addr: SocketAddr) {
        let removed = self.open.write().unwrap_or_else(PoisonError::into_inner).remove(&addr);
        removed.inspect(|tunnel| tunnel.close());
    }

    pub(super) fn contains(&self, addr: SocketAddr) -> bool {
        self.open.read().unwrap_or_else(PoisonError::into_inner).contains_key(&addr)
    }

    pub(super) fn len(&self) -> usize {
        self.open.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Returns whether the tunnel at `to` took the datagrams.
    pub(super) fn send(&self, to: SocketAddr, datagrams: &[u8], stride: usize) -> bool {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.get(&to).is_some_and(|tunnel| tunnel.send(datagrams, stride))
    }

    /// The bytes that wait in the tunnel `to`, if that is one.
    pub(super) fn backlog(&self, to: SocketAddr) -> usize {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.get(&to).map_or(0, |tunnel| tunnel.backlog())
    }
}
