//! What a test does with a running sidecar.

use super::*;

impl Node {
    /// Takes the dry-run refusals that would be reported to a gateway.
    pub(in crate::tests) fn dry_runs(&self) -> Vec<DryRunRefusal> {
        self.inbound.metrics.dry_runs.take().map_or_else(Vec::new, |report| report.refusals)
    }

    /// Holds all inbound stream permits until the result is dropped.
    pub(in crate::tests) fn fill_streams(&self) -> OwnedSemaphorePermit {
        fill(&self.inbound.streams)
    }

    /// Holds all descriptors of one direction until the result is dropped.
    pub(in crate::tests) fn fill_descriptors(&self, outbound: bool) -> OwnedSemaphorePermit {
        let of =
            if outbound { &self.outbound.admission.descriptors } else { &self.inbound.descriptors };
        of.take_all()
    }

    /// The number of descriptors left for outbound connections.
    pub(in crate::tests) fn descriptors_left(&self) -> usize {
        self.outbound.admission.descriptors.left()
    }

    /// Opens a captured connection whose original destination, `original`, is outside the mesh.
    pub(in crate::tests) async fn captured(&self, original: SocketAddr) -> TcpStream {
        let (listener, addr) = application().await;
        let (client, accepted) = tokio::join!(TcpStream::connect(addr), listener.accept());
        let outbound = Arc::clone(&self.outbound);
        let (tcp, from) = accepted.unwrap();
        let admission = outbound.admission.clone();
        self.tasks.spawn("captured", async move {
            let taken = admission.admit(tcp, from, None, None).unwrap();
            let egress = EgressControl::new(OutsidePolicy::Pass, Default::default()).into();
            Interceptor::new(admission, egress, Default::default(), None, None)
                .proxy_to(original, taken)
                .await;
        });
        client.unwrap()
    }

    /// Holds all peer permits until the result is dropped.
    pub(in crate::tests) fn fill_peers(&self) -> OwnedSemaphorePermit {
        fill(&self.inbound.peers)
    }

    /// Waits until a peer was refused for `reason`.
    pub(in crate::tests) async fn refused_peer(&self, reason: &str) {
        let line = format!("peers_refused_total{{reason=\"{reason}\"}} ");
        until(&line, || self.text.encode().contains(&line)).await;
    }

    /// Stops the accept loop, so the test can accept peer connections itself.
    pub(in crate::tests) async fn stop_accepting(&mut self) -> &InboundProxy {
        self.accepting.abort();
        assert!((&mut self.accepting).await.is_err(), "it was accepting");
        &self.inbound
    }

    /// Connects to `server` without sending a hello.
    pub(in crate::tests) async fn connect_without_hello(
        &self,
        cluster: &Cluster,
        server: u64,
    ) -> Connection {
        let rule = ServerRule::OneOf([cluster.id("pay")].into());
        let bundles = &self.inbound.membership.bundles;
        let tls =
            client_config(rule, bundles, Some(&self.inbound.membership.svid), alpn::DATA).unwrap();
        let to = OverlayDestination::Workload(cluster.endpoint(server).cid);
        let connecting =
            self.endpoint.connect(to, tls, "sidecar.mesh", ConnectionKind::Data).unwrap();
        tokio::time::timeout(SOON, connecting).await.unwrap().unwrap()
    }

    /// Opens a local listener for the test service and returns its address.
    pub(in crate::tests) fn listen(&self) -> SocketAddr {
        let listener = bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = listener.local_addr().unwrap();
        let route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        self.tasks.spawn("listen", Arc::clone(&self.outbound).listen(listener, route));
        addr
    }

    /// Whether protocol detection on `tcp`, a connection to the test service, completes or is
    /// skipped without waiting.
    pub(in crate::tests) async fn classifies_at_once(&self, tcp: &TcpStream) -> bool {
        let mut route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        tokio::select! {
            biased;
            begins = self.outbound.classify(tcp, &mut route) => begins.is_ok(),
            () = async {} => false,
        }
    }

    /// Opens a local UDP listener for `port` of the test service and returns its address.
    pub(in crate::tests) fn listen_udp(&self, port: u16) -> SocketAddr {
        let socket = udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = socket.local_addr().unwrap();
        let route = OutboundRoute::new(service(), PortKey::udp(port), self.view.subscribe());
        let flows = UdpListener::new(
            &self.flows,
            FlowSource::port(socket).unwrap(),
            FlowRoutes::One(route),
        );
        self.tasks.spawn("listen udp", flows.run(std::future::pending()));
        addr
    }

    /// The value of the first metric that matches `line`, or 0.
    pub(in crate::tests) fn metric(&self, line: &str) -> u64 {
        let text = self.text.encode();
        let found = text
            .lines()
            .find_map(|found| found.split_once(line)?.1.rsplit(' ').next()?.parse().ok());
        found.unwrap_or(0)
    }

    /// Sets the offers of the test service.
    pub(in crate::tests) fn learns(&self, offers: Vec<Offer>) {
        self.view.send_replace(Some(Arc::new(ServiceView { name: service(), offers })));
    }

    /// Sets the offers of a service that routes point to.
    pub(in crate::tests) fn learns_of(&self, name: &str, offers: Vec<Offer>) {
        let name: VipName = name.parse().unwrap();
        let view = ServiceView { name: name.service.clone(), offers };
        self.others.lock().unwrap().entry(name).or_default().send_replace(Some(Arc::new(view)));
    }

    /// Sets the clusters that the test service is exported to.
    pub(in crate::tests) fn exports_to(&self, clusters: &[&Cluster]) {
        let domains: BTreeSet<TrustDomain> =
            clusters.iter().map(|cluster| cluster.facts.trust_domain.clone()).collect();
        let served = BTreeMap::from([(service(), ports())]);
        let exported = BTreeMap::from([(service(), domains)]);
        let open = BTreeMap::from([(service(), AccessRules::default())]);
        self.exports.send_replace(Arc::new(InboundPolicy::new(
            self.own.clone(),
            served,
            exported,
            open,
        )));
    }

    /// Waits until `count` connections of `direction` ended for `reason`.
    pub(in crate::tests) async fn ended(
        &self,
        direction: TrafficDirection,
        reason: &str,
        count: usize,
    ) {
        let line = format!(
            "outcomes_total{{direction=\"{}\",reason=\"{reason}\"}} {count}\n",
            direction.as_str()
        );
        let mut last = String::new();
        let wait = async {
            loop {
                last = self.text.encode();
                if last.contains(&line) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let done = tokio::time::timeout(SOON, wait).await;
        let outcomes: Vec<&str> = last.lines().filter(|line| line.contains("sidecar_")).collect();
        assert!(done.is_ok(), "no {line} in {outcomes:#?}");
    }

    /// Waits until the metrics contain `line`.
    pub(in crate::tests) async fn shows(&self, line: &str) {
        until(line, || self.text.encode().lines().any(|shown| shown == line)).await;
    }

    /// The metrics as text.
    pub(in crate::tests) fn text(&self) -> String {
        self.text.encode()
    }

    /// The value of a metric, or 0 if it is absent.
    pub(in crate::tests) fn value(&self, name: &str) -> u64 {
        let text = self.text();
        let shown = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        shown.map_or(0, |value| value.parse().unwrap())
    }

    /// The sizes of an outbound and an inbound connection task, in bytes.
    pub(in crate::tests) async fn task_sizes(&self, target: PeerTarget) -> (usize, usize) {
        let (_listener, addr) = application().await;
        let tcp = TcpStream::connect(addr).await.unwrap();
        let route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        let taken = self.outbound.admission.admit(tcp, addr, None, None).unwrap();
        let outbound = Arc::clone(&self.outbound).proxy_connection(taken, route);
        let peer = self.pool.up(target).unwrap();
        let halves = peer.readers.flow_control().wrap(peer.connection.open_bi().await.unwrap());
        let lease = peer.lease();
        let inbound = serve_stream(&self.inbound, lease.peer(), halves);
        (size_of_val(&outbound), size_of_val(&inbound))
    }

    /// Makes the server drop the tickets that it has issued.
    pub(in crate::tests) fn forget_tickets(&self) {
        // more tickets than a server remembers
        (0..2000u32)
            .for_each(|id| _ = self.tls.session_storage.put(id.to_be_bytes().into(), vec![]));
    }

    pub(in crate::tests) fn workers(&self) -> &Workers {
        &self.inbound.workers
    }

    /// The budget for fast transfers.
    pub(in crate::tests) fn bulk_window(&self) -> &causeway_transport::WindowBudget {
        &self.inbound.spare_windows.bulk
    }

    /// The monitor that re-evaluates trust in peers.
    pub(in crate::tests) fn trust(&self) -> &TrustMonitor {
        &self.inbound.membership.trust
    }

    /// The trust bundles of this sidecar.
    pub(in crate::tests) fn bundles(&self) -> &BundleStore {
        &self.inbound.membership.bundles
    }

    /// Replaces this sidecar's certificate.
    pub(in crate::tests) fn renew(&self, svid: Svid) {
        self.inbound.membership.svid.replace(svid);
    }

    pub(in crate::tests) fn drain(&self) -> Drain {
        self.outbound.admission.drain.clone()
    }

    /// Ends outbound and plaintext connections as at the time limit of a drain.
    pub(in crate::tests) fn force_close(&self) {
        self.outbound.admission.force_close.cancel();
    }

    /// Simulates a crash by closing all connections at once.
    pub(in crate::tests) fn crash(&self) {
        self.endpoint.close(CloseCode::GoingAway, "the test is over");
    }
}

fn fill(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let all = u32::try_from(permits.available_permits()).unwrap();
    Arc::clone(permits).try_acquire_many_owned(all).unwrap()
}
