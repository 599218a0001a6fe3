//! Accepts tunnels, and opens them to gateways that UDP does not reach in both directions.
//!
//! Both ends probe through a tunnel and send through it, so it is enough if one side can connect.
//! The tunnels run on a thread of their own, which starts with the first one.

mod dialing;
mod listening;

use super::shared::ForwarderShared;
use causeway_runtime::{DataRuntime, Tasks};
use causeway_transport::tunnel::Tunnel;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;

/// What the tasks of the fallback share.
struct TcpFallback {
    shared: Arc<ForwarderShared>,
    tasks: Tasks,
    runtime: OnceLock<Handle>,
}

/// Starts accepting on `listeners`, and dialing from `sources`.
pub(super) fn start(
    shared: &Arc<ForwarderShared>,
    listeners: Vec<TcpListener>,
    sources: Vec<IpAddr>,
    tasks: &Tasks,
) -> io::Result<()> {
    let fallback = Arc::new(TcpFallback {
        shared: Arc::clone(shared),
        tasks: tasks.clone(),
        runtime: OnceLock::new(),
    });
    for listener in listeners {
        let accepting =
            listening::run(Arc::clone(&fallback), tokio::net::TcpListener::from_std(listener)?);
        let token = tasks.token();
        tasks.spawn_critical("tcp-fallback-accept", async move {
            _ = token.run_until_cancelled(accepting).await
        });
    }
    let dialing = dialing::run(fallback, sources);
    let token = tasks.token();
    tasks.spawn_critical("tcp-fallback-dial", async move {
        _ = token.run_until_cancelled(dialing).await
    });
    Ok(())
}

impl TcpFallback {
    /// The runtime of the tunnels, or the current one if no thread can be started.
    fn runtime(&self) -> &Handle {
        self.runtime.get_or_init(|| {
            self.start_thread().unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot start a thread for the TCP fallback");
                Handle::current()
            })
        })
    }

    fn start_thread(&self) -> io::Result<Handle> {
        let (sender, handle) = std::sync::mpsc::sync_channel(1);
        let stopped = self.tasks.cancelled();
        DataRuntime::spawn("tcp-fallback", move || async move {
            // the receiver is waiting below
            let _ = sender.send(Handle::current());
            stopped.await;
        })?;
        handle.recv().map_err(io::Error::other)
    }

    /// Carries datagrams until the tunnel ends, and returns why.
    async fn carry(&self, tunnel: &Tunnel, stream: impl AsyncRead + AsyncWrite) -> io::Error {
        let tunnels = &self.shared.tunnels;
        tunnel.run(stream, &tunnels.inbox, || tunnels.ready.wake()).await
    }

    /// Removes a tunnel with its admission and its path.
    fn remove(&self, addr: SocketAddr) {
        self.shared.tunnels.close(addr);
        if self.shared.inputs().remove_tunnel(addr) {
            self.shared.dirty.notify_one();
        }
    }
}
