//! Binds the forwarder's sockets and starts its threads.

use super::activity::{RecentEvent, ThreadWaker};
use super::config::{ForwarderConfig, MAX_LISTENERS, MAX_THREADS};
use super::gateway_paths::LinkSockets;
use super::handle::Forwarder;
use super::path_choice;
use super::shared::{ForwarderShared, ForwarderSocketInfo};
use super::source::{SourceLimits, UnknownSourceLimiter};
use super::tables::{ForwarderInputs, ForwarderParams, ForwardingTables};
use super::transit_sender::TransitSender;
use super::tunnels::TunnelTable;
use super::worker::ForwarderWorker;
use causeway_model::{ClusterId, NodeId};
use causeway_runtime::{BindError, Tasks, bind_error};
use causeway_transport::forward::ForwardSocket;
use causeway_transport::gateway::LocalPacketQueue;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::{Notify, mpsc};

/// A forwarder whose sockets are bound but whose threads have not started.
pub struct BoundForwarder {
    listeners: Vec<Vec<ForwardSocket>>,
    links: LinkSockets,
    local_queue: LocalPacketQueue,
    limits: SourceLimits,
}

impl BoundForwarder {
    /// Binds the sockets. The error names the address that failed.
    pub fn bind(config: &ForwarderConfig) -> Result<Self, BindError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads =
            if config.threads == 0 { cores } else { config.threads }.clamp(1, MAX_THREADS);
        let mut listeners: Vec<Vec<ForwardSocket>> = (0..threads).map(|_| Vec::new()).collect();
        let mut links: Vec<Vec<Arc<ForwardSocket>>> = (0..threads).map(|_| Vec::new()).collect();
        let mut returns = Vec::new();
        for &addr in config.listen.iter().take(MAX_LISTENERS) {
            let failed = |error| bind_error("overlay port (UDP)", "--listen", addr, error);
            for (sockets, socket) in
                listeners.iter_mut().zip(ForwardSocket::bind_group(addr, threads).map_err(failed)?)
            {
                sockets.push(socket);
            }
            returns.push(listeners[0][returns.len()].try_clone().map_err(failed)?);
            for sockets in &mut links {
                sockets.push(Arc::new(ForwardSocket::bind_any_port(addr.ip()).map_err(failed)?));
            }
        }
        let links = LinkSockets { sockets: links, listeners: returns };
        Ok(Self { listeners, links, local_queue: LocalPacketQueue::new(), limits: config.limits })
    }

    /// The listen addresses.
    pub fn local_addrs(&self) -> Vec<SocketAddr> {
        self.listeners[0].iter().map(ForwardSocket::local_addr).collect()
    }

    /// The incoming packet queue and send sockets for the gateway's own QUIC endpoint.
    pub fn control_io(&self) -> io::Result<(LocalPacketQueue, Vec<ForwardSocket>)> {
        let sockets =
            self.listeners[0].iter().map(ForwardSocket::try_clone).collect::<io::Result<_>>()?;
        Ok((self.local_queue.clone(), sockets))
    }

    fn sockets(&self) -> ForwarderSocketInfo {
        let links = self.links.sockets.iter().flatten().map(AsRef::as_ref);
        let all = self.listeners.iter().flatten().chain(links);
        let granted: Vec<(usize, usize)> =
            all.filter_map(|socket| socket.buffer_sizes().ok()).collect();
        ForwarderSocketInfo {
            listen: self.local_addrs(),
            receive_buffer: granted.iter().map(|sizes| sizes.0).min().unwrap_or(0),
            send_buffer: granted.iter().map(|sizes| sizes.1).min().unwrap_or(0),
        }
    }

    /// Starts the threads. Nothing is forwarded until the inputs mark the gateway as ready.
    pub fn start(
        self,
        cluster: ClusterId,
        node: NodeId,
        cookie_secret: [u8; 32],
        tasks: &Tasks,
    ) -> io::Result<Forwarder> {
        let ports = self.listeners.len();
        let sockets = self.sockets();
        let params = ForwarderParams { cluster, node, ports, limits: self.limits };
        let (admissions, requests) = mpsc::channel(4096);
        let seed = u64::from_be_bytes(std::array::from_fn(|i| cookie_secret[i]));
        let (tunnels, tunneled) = TunnelTable::new()?;
        let mut tunneled = Some(tunneled);
        let (path_events, events) = mpsc::channel(path_choice::EVENT_QUEUE);
        let mut inputs = ForwarderInputs::new(&params);
        inputs.listeners = self.links.by_family();
        let shared = Arc::new(ForwarderShared {
            started: Instant::now(),
            tables: arc_swap::ArcSwap::from_pointee(ForwardingTables::empty(&params)),
            inputs: Mutex::new(inputs),
            dirty: Notify::new(),
            unknown_sources: UnknownSourceLimiter::new(seed, &params.limits),
            cookie_secret,
            admissions,
            counters: (0..=ports).map(|_| Arc::default()).collect(),
            receive_errors: AtomicU64::new(0),
            receive_failing: AtomicBool::new(false),
            failovers: 0.into(),
            path_events,
            selectors: Mutex::default(),
            sockets,
            tunnels,
            tunnels_changed: Notify::new(),
            wakers: (0..ports).map(|_| ThreadWaker::new()).collect::<io::Result<_>>()?,
            activity: RecentEvent::default(),
            activity_began: Notify::new(),
            overload: Default::default(),
            params,
        });
        let links = Arc::new(self.links);
        self.local_queue.set_transit_exit(Arc::new(TransitSender {
            shared: shared.clone(),
            links: links.clone(),
        }));
        for (index, listeners) in self.listeners.into_iter().enumerate() {
            let worker = ForwarderWorker {
                index,
                shared: shared.clone(),
                listeners,
                links: links.clone(),
                local_queue: self.local_queue.clone(),
                counters: shared.counters[index].clone(),
            };
            let tunneled = tunneled.take();
            tasks.spawn_critical_thread(format!("forwarder-{index}"), move |stop| {
                worker.run(tunneled, &stop)
            })?;
        }
        tasks.spawn_critical(
            "forwarder-tables",
            shared.clone().maintain_tables(requests, tasks.token()),
        );
        let choosing = path_choice::run(shared.clone(), links, events, tasks.token());
        tasks.spawn_critical("path-selection", choosing);
        Ok(Forwarder { shared })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::SourceAdmission;
    use crate::source::SourceClass;
    use causeway_model::WorkloadId;
    use std::time::Duration;

    #[tokio::test]
    async fn last_seen_is_the_time_of_admission_not_of_the_query() {
        let config = ForwarderConfig {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            threads: 1,
            limits: SourceLimits::default(),
        };
        let tasks = Tasks::new();
        let bound = BoundForwarder::bind(&config).unwrap();
        let cluster = ClusterId::new(7).unwrap();
        let forwarder = bound.start(cluster, NodeId(1), [7; 32], &tasks).unwrap();
        let addr = SocketAddr::from(([127, 0, 0, 1], 9));
        forwarder.shared.admit(SourceAdmission {
            addr,
            class: SourceClass::Workload(WorkloadId(5)),
            arrival: Default::default(),
        });
        let admitted_at = Instant::now();
        let deadline = admitted_at + Duration::from_secs(20);
        let mut queries = 0;
        // the reported time must not advance with the queries
        while queries < 5 || admitted_at.elapsed() < Duration::from_millis(100) {
            assert!(Instant::now() < deadline, "the tables were not published");
            tokio::time::sleep(Duration::from_millis(10)).await;
            if let Some(at) = forwarder.last_seen(WorkloadId(5)) {
                assert!(
                    at <= admitted_at + Duration::from_millis(2),
                    "{:?} too late",
                    at - admitted_at
                );
                queries += 1;
            }
        }
        tasks.shutdown(Duration::from_secs(5)).await.unwrap();
    }
}
