use super::*;
use crate::DnsUpstreams;
use causeway_model::Vip;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::{A, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use proptest::prelude::*;
use std::net::IpAddr;
use std::pin::Pin;

/// Has every service cached except `nobody`.
#[derive(Default)]
struct All {
    observed: parking_lot::Mutex<Vec<String>>,
}

impl MeshNames for All {
    fn cached(&self, name: &VipName) -> Option<ResolvedVip> {
        let known = name.service.service().as_str() != "nobody";
        known.then(|| ResolvedVip {
            vip: Vip::new(1).unwrap(),
            ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
            is_local: true,
            details: Default::default(),
        })
    }

    fn resolve(
        &self,
        _: VipName,
    ) -> Pin<Box<dyn Future<Output = Result<ResolvedVip, MeshNameError>> + Send>> {
        Box::pin(std::future::pending())
    }

    fn observe_host(&self, host: &str, target: Option<&str>, ips: &[IpAddr]) {
        self.observed.lock().push(format!("{host} {} {ips:?}", target.unwrap_or_default()));
    }

    fn name_of(&self, _: Vip) -> Option<VipName> {
        "pay.shop@phx".parse().ok()
    }
}

fn handler(upstreams: &[SocketAddr]) -> DnsHandler {
    let config = DnsConfig { upstream: DnsUpstreams::None, ..DnsConfig::default() };
    DnsHandler::new(&config, upstreams, Arc::new(All::default()), DnsMetrics::new())
}

fn asked(name: &Name, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(name.clone(), kind)).set_edns(Edns::new());
    message.to_vec().unwrap()
}

/// Handles a packet and asserts that any immediate reply is a valid response within the size limit.
fn take(handler: &DnsHandler, packet: &[u8], transport: DnsTransport) -> Option<Message> {
    let mut out = Vec::new();
    match handler.begin(packet, transport, &mut out) {
        DnsAction::Send => {
            assert!(transport == DnsTransport::Tcp || out.len() <= 1232);
            let answer = Message::from_vec(&out).unwrap();
            assert_eq!((answer.message_type, &out[..2]), (MessageType::Response, &packet[..2]));
            Some(answer)
        }
        DnsAction::Drop | DnsAction::Wait(_) => None,
    }
}

#[test]
fn local_answers_are_immediate() {
    let handler = handler(&[]);
    let at_once = |name: &str| {
        take(&handler, &asked(&Name::from_ascii(name).unwrap(), RecordType::A), DnsTransport::Udp)
    };
    for name in ["pay.shop.mesh.", "www.mesh.", "mesh.", "1.0.0.240.in-addr.arpa.", "example."] {
        assert!(at_once(name).is_some(), "{name}");
    }
    assert!(at_once("nobody.shop.mesh.").is_none());
}

#[tokio::test]
async fn forwarded_and_cached_answers_are_reported_with_their_alias() {
    let upstream = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let names = Arc::new(All::default());
    let upstreams = [upstream.local_addr().unwrap()];
    let handler =
        DnsHandler::new(&DnsConfig::default(), &upstreams, names.clone(), DnsMetrics::new());
    let handler = Arc::new(handler);
    let [host, target] = ["a.test.lan.", "A.test."].map(|name| Name::from_ascii(name).unwrap());
    let serve = async {
        let mut packet = [0; 512];
        loop {
            let (len, from) = upstream.recv_from(&mut packet).await.unwrap();
            let mut message = Message::from_vec(&packet[..len]).unwrap();
            message.metadata.message_type = MessageType::Response;
            if message.queries[0].query_type() == RecordType::A {
                let alias = CNAME(target.clone());
                let ip = A::new(192, 0, 2, 1);
                message.add_answer(Record::from_rdata(host.clone(), 600, RData::CNAME(alias)));
                message.add_answer(Record::from_rdata(target.clone(), 600, RData::A(ip)));
            }
            upstream.send_to(&message.to_vec().unwrap(), from).await.unwrap();
        }
    };
    let lookup = crate::ClusterIpLookup::new(&handler);
    tokio::select! {
        () = serve => {}
        () = lookup.look_up_host("a.test.lan") => {}
    }
    let mut again = Message::new(1, MessageType::Query, OpCode::Query);
    again.add_query(Query::query(host, RecordType::A)).metadata.recursion_desired = true;
    take(&handler, &again.to_vec().unwrap(), DnsTransport::Udp).expect("it is cached");
    assert_eq!(*names.observed.lock(), ["a.test.lan a.test [192.0.2.1]"; 2]);
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(packet in proptest::collection::vec(any::<u8>(), 0..200)) {
        let handler = handler(&["192.0.2.1:53".parse().unwrap()]);
        take(&handler, &packet, DnsTransport::Udp);
        take(&handler, &packet, DnsTransport::Tcp);
    }

    #[test]
    fn arbitrary_names_and_types_never_panic(
        labels in proptest::collection::vec("(_?[a-zA-Z0-9-]{1,9}|at|svc|_tcp|_http|pay)", 0..6),
        zone in prop::sample::select(
            vec!["mesh.", "svc.clusterset.local.", "240.in-addr.arpa.", "example."]
        ),
        kind in any::<u16>(),
        at in 0usize..80,
        byte in any::<u8>(),
    ) {
        let handler = handler(&[]);
        let name = Name::from_labels(labels.iter().map(String::as_bytes)).unwrap();
        let name = name.append_domain(&Name::from_ascii(zone).unwrap()).unwrap();
        let mut packet = asked(&name, RecordType::from(kind));
        take(&handler, &packet, DnsTransport::Udp);
        if let Some(slot) = packet.get_mut(at) {
            *slot = byte;
        }
        take(&handler, &packet, DnsTransport::Udp);
        take(&handler, &packet, DnsTransport::Tcp);
    }
}

/// Prints the time per answer, excluding system calls. Only meaningful in a release build.
#[test]
#[ignore = "a measurement: cargo test --release -p causeway-dns -- --ignored --nocapture costs"]
fn what_an_answer_costs() {
    let handler = handler(&[]);
    let mut out = Vec::with_capacity(512);
    for (name, kind) in [
        ("pay.shop.mesh.", RecordType::A),
        ("pay.shop.at.phx.mesh.", RecordType::AAAA),
        ("_http._tcp.pay.shop.mesh.", RecordType::SRV),
        ("www.example.com.mesh.", RecordType::A),
    ] {
        let packet = asked(&Name::from_ascii(name).unwrap(), kind);
        let rounds = 200_000;
        let begin = Instant::now();
        for _ in 0..rounds {
            assert!(matches!(handler.begin(&packet, DnsTransport::Udp, &mut out), DnsAction::Send));
        }
        println!("{name} {kind}: {:?}", begin.elapsed() / rounds);
    }
}
