//! Listeners assigned by a platform controller, which make this workload a proxy for clients
//! without sidecars.

use super::ConnectionProxy;
use crate::names::ServiceDirectory;
use crate::routing::OutboundRoute;
use crate::socket_ownership::ListenerTasks;
use causeway_model::{PortKey, VipName};
use causeway_runtime::{all_addresses, bind_tcp};
use causeway_wire::control::{Assigned, AssignedListener};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Delay before retrying a failed bind.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the assigned listeners open.
pub(crate) struct AssignedListeners {
    pub(crate) assigned: watch::Receiver<Option<Arc<Assigned>>>,
    pub(crate) services: Arc<dyn ServiceDirectory>,
    pub(crate) outbound: Arc<ConnectionProxy>,
    pub(crate) runtime: ListenerTasks,
}

impl AssignedListeners {
    /// Follows the assignments until the tasks are cancelled.
    pub(crate) async fn run(mut self) {
        let end = self.runtime.tasks.token();
        if !self.runtime.ownership.acquired(&end).await {
            return;
        }
        let mut open: BTreeMap<AssignedListener, DropGuard> = BTreeMap::new();
        loop {
            let assigned = self.assigned.borrow_and_update().clone();
            let wanted = assigned.as_deref().map_or(&[][..], |assigned| &assigned.listeners);
            // close first, because a port may have moved to another service
            open.retain(|listener, _| wanted.contains(listener));
            let mut failed = false;
            for listener in wanted {
                if open.contains_key(listener) {
                    continue;
                }
                match bind(listener.listen) {
                    Ok(socket) => {
                        drop(open.insert(listener.clone(), self.listen(listener, socket)))
                    }
                    Err(error) => {
                        tracing::warn!(
                            service = %listener.service,
                            "cannot listen for a service, retrying: {error}"
                        );
                        failed = true;
                    }
                }
            }
            tokio::select! {
                () = end.cancelled() => return,
                changed = self.assigned.changed() => if changed.is_err() { return },
                () = sleep(BIND_RETRY_INTERVAL), if failed => {}
            }
        }
    }

    /// Accepts connections until the guard is dropped. Accepted connections continue.
    fn listen(&self, listener: &AssignedListener, socket: TcpListener) -> DropGuard {
        let ListenerTasks { data, tasks, ownership } = &self.runtime;
        let subscribed = self.services.subscribe(&VipName::clusterset(listener.service.clone()));
        let port = PortKey::tcp(listener.port);
        let route = OutboundRoute::new(listener.service.clone(), port, subscribed.view);
        let closed = CancellationToken::new();
        let outbound = Arc::clone(&self.outbound);
        let ownership = ownership.clone();
        let guard = closed.clone().drop_guard();
        tasks.spawn_on(
            data,
            format!("port {} for {}", listener.listen, listener.service),
            async move {
                // stay subscribed while the port is open
                let _used = subscribed.guard;
                tokio::select! {
                    ended = outbound.listen(socket, route) => ended,
                    () = closed.cancelled() => Ok(()),
                    () = ownership.released() => Ok(()),
                }
            },
        );
        guard
    }
}

fn bind(port: u16) -> Result<TcpListener, causeway_runtime::BindError> {
    bind_tcp("a proxied service", "--instance", all_addresses(port))
}
