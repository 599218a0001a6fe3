//! The server of an exit, whose name can move to other addresses while connections are pooled.

use causeway_model::HostPort;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than unused connections stay in the pool.
const WATCH_PERIOD: Duration = Duration::from_secs(180);

#[derive(Debug)]
pub(super) struct NamedHost {
    pub(super) name: HostPort,
    state: Mutex<HostAnswers>,
}

#[derive(Debug, Default)]
struct HostAnswers {
    addrs: Vec<SocketAddr>,
    /// How often an address has disappeared.
    generation: u64,
    /// Set while a task watches the name.
    last_used: Option<Instant>,
}

impl NamedHost {
    pub(super) fn new(name: HostPort) -> Arc<Self> {
        Arc::new(Self { name, state: Mutex::default() })
    }

    pub(super) async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let addrs: Vec<_> = tokio::net::lookup_host(self.name.to_string()).await?.collect();
        let mut state = self.state.lock();
        if state.addrs.iter().any(|old| !addrs.contains(old)) {
            tracing::debug!(host = %self.name, ?addrs, "the name has moved");
            state.generation += 1;
        }
        state.addrs.clone_from(&addrs);
        Ok(addrs)
    }

    /// A number that changes when pooled connections may lead to an address that is gone.
    pub(super) fn generation(self: &Arc<Self>) -> u64 {
        let mut state = self.state.lock();
        if state.last_used.replace(Instant::now()).is_none() {
            tokio::spawn(Self::watch(Arc::downgrade(self)));
        }
        state.generation
    }

    /// Requests do not wait for DNS, and keep their connections while it fails.
    async fn watch(host: Weak<Self>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(host) = host.upgrade() else { return };
            if host.state.lock().last_used.take_if(|at| at.elapsed() > WATCH_PERIOD).is_some() {
                return;
            }
            if let Err(error) = host.resolve().await {
                tracing::debug!(host = %host.name, %error, "cannot resolve the name again");
            }
        }
    }
}
