//! A simulated sidecar that serves services and reports traffic over the control protocol.

use causeway_identity::{
    BundleStore, KeyPair, ServerRule, Svid, SvidSource, TrustBundle, client_config,
};
use causeway_model::{ClusterId, Health, NodeId, ServiceName};
use causeway_transport::{
    BootstrapEndpoint, Connection, FrameReader, FrameWriter, TransportSettings, exporter,
};
use causeway_wire::alpn;
use causeway_wire::control::{
    Attach, Attached, Hello, Join, Register, ServedService, ToGateway, ToSidecar,
};
use causeway_wire::join_token::{EXPORTER_LABEL, JoinToken, join_proof};
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ProbeScope};
use causeway_wire::view::VersionInfo;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

const PROBE_INTERVAL: Duration = Duration::from_millis(400);

/// Reads until a message of this kind arrives.
macro_rules! receive {
    ($reader:ident, $kind:ident) => {
        loop {
            match $reader.next::<ToSidecar>().await.unwrap().unwrap() {
                ToSidecar::$kind(message) => break message,
                ToSidecar::Refused(refusal) => panic!("{refusal:?}"),
                _ => {}
            }
        }
    };
}

pub(super) struct ReportingSidecar {
    _endpoint: BootstrapEndpoint,
    connection: Connection,
    writer: FrameWriter,
}

impl ReportingSidecar {
    /// Joins from `ip` and registers. It stays alive as long as the runtime.
    pub(super) async fn start(
        ip: IpAddr,
        gateway: SocketAddr,
        token: &JoinToken,
        services: Vec<ServiceName>,
    ) -> Self {
        let endpoint = BootstrapEndpoint::bind(ip, &TransportSettings::default()).unwrap();
        let core = &token.core;
        let bundles = BundleStore::new();
        let open = async |rule, svid: Option<&SvidSource>, workload| {
            let tls = client_config(rule, &bundles, svid, alpn::CTL).unwrap();
            let dialing = endpoint.connect(gateway, core.cluster_id, NodeId::ANY, tls, "gateway");
            let connection = dialing.unwrap().await.unwrap();
            let (send, receive) = connection.open_bi().await.unwrap();
            let writer = FrameWriter::new(send);
            let mut session = Self { _endpoint: endpoint.clone(), connection, writer };
            session.send(Hello { version: VersionInfo::current(), workload }).await;
            (session, FrameReader::new(receive))
        };
        let roots = vec![core.root_fingerprint];
        let trust_domain = core.trust_domain.clone();
        let (mut session, mut reader) =
            open(ServerRule::Pinned { roots, trust_domain }, None, None).await;
        let key = KeyPair::generate().unwrap();
        let csr = key.csr().unwrap();
        let proven = exporter(&session.connection, EXPORTER_LABEL, &[]).unwrap();
        let proof = join_proof(&core.verifier(), &proven, &csr);
        session.send(Join { request: 1, token: core.id, proof, csr }).await;
        let issued = receive!(reader, Issued);
        let bundle = TrustBundle::new(issued.bundle.trust_domain, issued.bundle.roots).unwrap();
        bundles.set(bundle).unwrap();
        let svid = SvidSource::new(Svid::new(issued.chain, key).unwrap());

        let rule = || ServerRule::GatewayOf(core.trust_domain.clone());
        (session, reader) = open(rule(), Some(&svid), None).await;
        session.send(Attach { request: 1 }).await;
        let attached = receive!(reader, Attached);
        let workload = attached.workload;
        tokio::spawn(probe(ip, gateway, core.cluster_id, attached));

        (session, reader) = open(rule(), Some(&svid), Some(workload)).await;
        session.send(registration(services)).await;
        receive!(reader, Registered);
        tokio::spawn(async move { while let Ok(Some(_)) = reader.next::<ToSidecar>().await {} });
        session
    }

    pub(super) async fn send_frames(&mut self, frames: &[u8]) {
        self.writer.get_mut().write_all(frames).await.expect("the session stays open");
    }

    async fn send(&mut self, message: impl Into<ToGateway>) {
        self.writer.send(&message.into()).await.expect("the session stays open");
    }
}

fn registration(services: Vec<ServiceName>) -> Register {
    let served = services.into_iter().map(|name| ServedService {
        name,
        ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
        health: Health::Healthy,
    });
    let services = served.collect();
    Register {
        request: 2,
        services,
        locality: None,
        weight: 100,
        overlay: Vec::new(),
        former: Vec::new(),
        member: None,
        closed_ports: Default::default(),
    }
}

async fn probe(ip: IpAddr, gateway: SocketAddr, cluster: ClusterId, attached: Attached) {
    let socket = UdpSocket::bind((ip, 0)).await.unwrap();
    let mut cookie = [0; 16];
    let mut bytes = [0; PROBE_LEN];
    for seq in 1..=u64::MAX {
        let probe = Probe {
            scope: ProbeScope::Workload,
            epoch_bits: attached.probe_key.epoch.low_bits(),
            cluster,
            sender: attached.workload.0,
            seq,
            cookie,
            in_use: false,
            replies_lost: false,
            offers_return_path: false,
            wants_tunnel: false,
            has_udp: false,
            idle_interval_s: 1,
        };
        socket.send_to(&probe.encode(&attached.probe_key.key), gateway).await.unwrap();
        // The first probe only fetches a cookie.
        tokio::time::sleep(PROBE_INTERVAL / if seq == 1 { 20 } else { 1 }).await;
        while socket.try_recv(&mut bytes).is_ok() {
            cookie = ProbeReply::decode(&bytes).map_or(cookie, |reply| reply.cookie);
        }
    }
}
