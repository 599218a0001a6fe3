//! Forwarding of names outside the mesh.

use crate::upstream::{Upstream, address, answer};
use crate::world::{World, ask_tcp, ask_udp, config, data, extended_error, plain, question, until};
use causeway_dns::{
    DnsConfig, DnsMetrics, DnsServer, DnsUpstreams, MeshNameError, MeshNames, ResolvedVip,
};
use causeway_model::VipName;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, NULL, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, UdpSocket};

fn name(name: &str) -> Name {
    Name::from_ascii(name).unwrap()
}

fn quick(upstreams: &[SocketAddr]) -> DnsConfig {
    let mut config = config(upstreams);
    config.limits.upstream_timeout = Duration::from_millis(200);
    config
}

#[tokio::test]
async fn an_upstream_answer_is_relayed_unchanged() {
    let upstream = Upstream::start(|question, _| {
        let mut message = answer(question, ResponseCode::NXDomain);
        let own = question.queries[0].name().clone();
        message.metadata.authentic_data = question.checking_disabled;
        message.add_answer(Record::from_rdata(
            own,
            60,
            RData::CNAME(CNAME(name("there.example."))),
        ));
        let unknown =
            RData::Unknown { code: RecordType::Unknown(65_000), rdata: NULL::with(vec![1, 2, 3]) };
        message.add_answer(Record::from_rdata(name("there.example."), 60, unknown));
        let soa = SOA::new(name("ns.example."), name("me.example."), 1, 2, 3, 4, 5);
        message.add_authority(Record::from_rdata(name("example."), 60, RData::SOA(soa)));
        Some(message)
    })
    .await;
    let world = World::start(&config(&[upstream.address]));
    let mut asked = question("heRe.exAmple.", RecordType::Unknown(65_000));
    asked.metadata.checking_disabled = true;
    for _ in 0..2 {
        let got = ask_udp(world.address, &asked).await;
        assert_eq!(got.response_code, ResponseCode::NXDomain);
        assert!(
            got.authentic_data
                && got.checking_disabled
                && got.recursion_available
                && !got.authoritative
        );
        assert_eq!(got.queries[0].name().to_ascii(), "heRe.exAmple.");
        assert_eq!((got.answers.len(), got.authorities.len()), (2, 1));
        assert_eq!(data(&got.answers)[0], RData::CNAME(CNAME(name("there.example."))));
    }
    assert_eq!(upstream.asked(), 1, "the second one from memory");
    assert_eq!((world.metrics.cache_hits.get(), world.metrics.cache_misses.get()), (1, 1));
}

#[tokio::test]
async fn names_that_only_look_like_ours_are_forwarded() {
    let upstream = Upstream::start(|question, _| Some(address(question, 60, 1))).await;
    let world = World::start(&config(&[upstream.address]));
    for name in [
        "pay.",
        "pay.shop.",
        "pay.shop.default.svc.cluster.local.",
        "pay.shop.mesh.example.",
        "8.8.8.8.in-addr.arpa.",
    ] {
        assert_eq!(world.ask(name, RecordType::A).await.answers.len(), 1, "{name}");
    }
    assert_eq!(upstream.asked(), 5);
    world.ask("nobody.shop.mesh.", RecordType::A).await;
    world.ask("1.0.0.240.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(upstream.asked(), 5, "ours never leave");
}

#[tokio::test]
async fn kubernetes_names_of_local_mesh_services_are_not_forwarded() {
    let upstream = Upstream::start(|question, _| Some(address(question, 60, 1))).await;
    let world = World::start(&DnsConfig {
        kubernetes: Some(name("cluster.local.")),
        ..config(&[upstream.address])
    });
    world.ask("pay.shop.svc.cluster.local.", RecordType::A).await;
    world.ask("late.shop.svc.cluster.local.", RecordType::A).await;
    assert_eq!(upstream.asked(), 0);
    // the mesh has far.shop, but only in another cluster
    for other in ["far.shop.svc.cluster.local.", "nobody.shop.svc.cluster.local."] {
        assert_eq!(world.ask(other, RecordType::A).await.answers.len(), 1, "{other}");
    }
    assert_eq!(upstream.asked(), 2);
    world.ask("far.shop.svc.clusterset.local.", RecordType::A).await;
    assert_eq!(upstream.asked(), 2);
}

#[tokio::test]
async fn kubernetes_names_keep_their_addresses_when_those_are_captured() {
    let upstream = Upstream::start(|question, _| Some(address(question, 0, 1))).await;
    let kubernetes = DnsConfig {
        kubernetes: Some(name("cluster.local.")),
        captures_addresses: true,
        ..config(&[upstream.address])
    };
    let world = World::start(&kubernetes);
    let asked = world.ask("pay.shop.svc.cluster.local.", RecordType::A).await;
    let RData::A(own) = &asked.answers[0].data else { panic!("{asked}") };
    world.ask("pay-0.pay.shop.svc.cluster.local.", RecordType::A).await;
    world.ask("nobody.shop.svc.cluster.local.", RecordType::A).await;
    let learned = |(service, is_pod): (&str, bool)| {
        (service.parse().unwrap(), vec![IpAddr::from(own.0)], is_pod)
    };
    let expected = [("pay.shop", false), ("pay.shop", true), ("nobody.shop", false)].map(learned);
    assert_eq!(*world.table.addresses.lock().unwrap(), expected);
    // If the upstream fails, mesh services resolve to their VIPs.
    let failing =
        Upstream::start(|question, _| Some(answer(question, ResponseCode::ServFail))).await;
    let upstream = DnsUpstreams::List(vec![failing.address]);
    let alone = World::start(&DnsConfig { upstream, ..kubernetes });
    let said = alone.ask("pay.shop.svc.cluster.local.", RecordType::A).await;
    let vip = causeway_model::Vip::new(0x1_0203).unwrap().v4();
    assert_eq!(data(&said.answers), [RData::A(vip.into())]);
    let said = alone.ask("pay-0.pay.shop.svc.cluster.local.", RecordType::A).await;
    assert_eq!(said.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn uncacheable_answers_are_queried_again() {
    let upstream = Upstream::start(|question, _| {
        let code = if question.queries[0].name() == &name("none.example.") {
            ResponseCode::NXDomain
        } else {
            ResponseCode::NoError
        };
        Some(if code == ResponseCode::NXDomain {
            answer(question, code)
        } else {
            address(question, 0, 1)
        })
    })
    .await;
    let world = World::start(&config(&[upstream.address]));
    for name in ["zero.example.", "none.example."] {
        world.ask(name, RecordType::A).await;
        world.ask(name, RecordType::A).await;
    }
    assert_eq!(upstream.asked(), 4);
}

#[tokio::test]
async fn identical_concurrent_queries_are_coalesced() {
    let upstream = Upstream::start(|question, _| Some(address(question, 60, 1))).await;
    upstream.close();
    let world = World::start(&config(&[upstream.address]));
    let to = world.address;
    let tasks: Vec<_> = (0..20)
        .map(|n| {
            let mut asked =
                question(if n % 2 == 0 { "same.example." } else { "SAME.example." }, RecordType::A);
            asked.metadata.id = n;
            tokio::spawn(async move { ask_udp(to, &asked).await })
        })
        .collect();
    until("all questions wait", || world.metrics.pending.get() == 20).await;
    until("the upstream was asked", || upstream.asked() == 1).await;
    upstream.open();
    for task in tasks {
        assert_eq!(task.await.unwrap().answers.len(), 1);
    }
    assert_eq!(upstream.asked(), 1);
    assert_eq!(world.metrics.pending.get(), 0);
}

#[tokio::test]
async fn an_unresponsive_upstream_is_skipped() {
    let silent = Upstream::start(|_, _| None).await;
    let closed = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let good = Upstream::start(|question, _| Some(address(question, 60, 1))).await;
    let world = World::start(&quick(&[silent.address, closed, good.address]));
    assert_eq!(world.ask("one.example.", RecordType::A).await.answers.len(), 1);
    let before = silent.asked();
    assert_eq!(before, 1);
    assert_eq!(world.ask("two.example.", RecordType::A).await.answers.len(), 1);
    assert_eq!((silent.asked(), good.asked()), (before, 2), "it is asked after those that answer");
}

#[tokio::test]
async fn a_refused_query_is_retried_on_the_next_upstream() {
    let refuses =
        Upstream::start(|question, _| Some(answer(question, ResponseCode::Refused))).await;
    let good = Upstream::start(|question, _| Some(address(question, 60, 1))).await;
    let world = World::start(&quick(&[refuses.address, good.address]));
    assert_eq!(world.ask("one.example.", RecordType::A).await.answers.len(), 1);
    assert_eq!((refuses.asked(), good.asked()), (1, 1));
    let world = World::start(&quick(&[refuses.address]));
    assert_eq!(world.ask("one.example.", RecordType::A).await.response_code, ResponseCode::Refused);
}

#[tokio::test]
async fn the_failure_names_the_unresponsive_upstream() {
    let silent = Upstream::start(|_, _| None).await;
    let world = World::start(&quick(&[silent.address]));
    let got = world.ask("one.example.", RecordType::A).await;
    assert_eq!(got.response_code, ResponseCode::ServFail);
    let (code, text) = extended_error(&got).unwrap();
    assert!(code == 22 && text.contains(&silent.address.to_string()), "{text}");
    assert_eq!(silent.asked(), 2, "a datagram may be lost");
    assert_eq!(data(&world.ask("pay.shop.mesh.", RecordType::A).await.answers).len(), 1);
}

#[tokio::test]
async fn forged_answers_are_rejected() {
    let upstream = Upstream::start(|question, _| {
        let mut message = address(question, 60, 1);
        match question.queries[0].name().to_ascii().as_str() {
            "id.example." => message.metadata.id = !question.id,
            _ => message.queries[0].name = name("other.example."),
        }
        Some(message)
    })
    .await;
    let world = World::start(&quick(&[upstream.address]));
    for name in ["id.example.", "name.example."] {
        assert_eq!(
            world.ask(name, RecordType::A).await.response_code,
            ResponseCode::ServFail,
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_truncated_answer_is_fetched_over_tcp() {
    let upstream = Upstream::start(|question, tcp| {
        let mut message = answer(question, ResponseCode::NoError);
        message.metadata.truncation = !tcp;
        if tcp {
            let text = |n: u8| {
                Record::from_rdata(
                    question.queries[0].name().clone(),
                    60,
                    address(question, 60, n).answers[0].data.clone(),
                )
            };
            message.add_answers((0..200).map(text));
        }
        Some(message)
    })
    .await;
    let world = World::start(&config(&[upstream.address]));
    let cut = world.ask("long.example.", RecordType::A).await;
    // The limit is 1232 bytes, or 512 without EDNS.
    assert!(cut.truncation && cut.answers.len() > 60, "{}", cut.answers.len());
    let plain = ask_udp(world.address, &plain("long.example.", RecordType::A)).await;
    assert!(plain.truncation && plain.answers.len() > 20, "{}", plain.answers.len());
    let mut stream = TcpStream::connect(world.address).await.unwrap();
    let whole = ask_tcp(&mut stream, &question("long.example.", RecordType::A)).await;
    assert_eq!((whole.truncation, whole.answers.len()), (false, 200));
    // once with EDNS and once without
    assert_eq!(upstream.asked(), 2);
}

#[tokio::test]
async fn a_query_without_edns_is_forwarded_without_it() {
    let upstream = Upstream::start(|question, _| {
        Some(answer(
            question,
            if question.edns.is_some() { ResponseCode::FormErr } else { ResponseCode::NoError },
        ))
    })
    .await;
    let world = World::start(&config(&[upstream.address]));
    let got = ask_udp(world.address, &plain("old.example.", RecordType::A)).await;
    assert_eq!(got.response_code, ResponseCode::NoError);
    assert_eq!(world.ask("old.example.", RecordType::A).await.response_code, ResponseCode::FormErr);
}

/// A resolver that forwards the first `most` queries back to the server and answers the rest
/// itself.
async fn mirror(
    to: impl Future<Output = SocketAddr> + Send + 'static,
    socket: UdpSocket,
    most: usize,
    asked: Arc<AtomicUsize>,
) {
    let to = to.await;
    let mut packet = vec![0; 4096];
    let socket = Arc::new(socket);
    while let Ok((len, from)) = socket.recv_from(&mut packet).await {
        let returns = asked.fetch_add(1, Relaxed) < most;
        let socket = Arc::clone(&socket);
        let packet = packet[..len].to_vec();
        tokio::spawn(async move {
            let answer = match returns {
                true => crate::world::exchange(to, &packet).await,
                false => answer(&Message::from_vec(&packet).unwrap(), ResponseCode::NoError)
                    .to_vec()
                    .unwrap(),
            };
            let _ = socket.send_to(&answer, from).await;
        });
    }
}

#[tokio::test]
async fn a_looping_upstream_is_detected_and_excluded() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let upstream = socket.local_addr().unwrap();
    let (tell, told) = tokio::sync::oneshot::channel();
    tokio::spawn(mirror(async { told.await.unwrap() }, socket, usize::MAX, Arc::default()));
    let world = World::start(&config(&[upstream]));
    tell.send(world.address).unwrap();
    until("the loop is found", || world.metrics.loops.get() == 1).await;
    let got = world.ask("one.example.", RecordType::A).await;
    assert_eq!(got.response_code, ResponseCode::ServFail);
    assert!(extended_error(&got).unwrap().1.contains("back to this server"));
    assert_eq!(world.ask("pay.shop.mesh.", RecordType::A).await.answers.len(), 1);
}

#[tokio::test]
async fn a_single_returned_probe_is_not_a_loop() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let upstream = socket.local_addr().unwrap();
    let (tell, told) = tokio::sync::oneshot::channel();
    let asked = Arc::new(AtomicUsize::new(0));
    tokio::spawn(mirror(async { told.await.unwrap() }, socket, 1, Arc::clone(&asked)));
    let world = World::start(&config(&[upstream]));
    let began = Instant::now();
    tell.send(world.address).unwrap();
    until("another question is sent", || asked.load(Relaxed) > 1).await;
    // An upstream marked as looping would not get the next probe for 10 s.
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(world.ask("one.example.", RecordType::A).await.response_code, ResponseCode::NoError);
}

struct NoNames;

impl MeshNames for NoNames {
    fn cached(&self, _: &VipName) -> Option<ResolvedVip> {
        None
    }

    fn resolve(
        &self,
        _: VipName,
    ) -> Pin<Box<dyn Future<Output = Result<ResolvedVip, MeshNameError>> + Send>> {
        Box::pin(async { Err(MeshNameError::Unknown) })
    }
}

#[tokio::test]
async fn a_server_that_is_its_own_upstream_does_not_start() {
    // No other test uses this address, so the port stays free.
    let taken = UdpSocket::bind("127.0.53.1:0").await.unwrap();
    let address = taken.local_addr().unwrap();
    let mut config = config(&[address]);
    config.listen = vec![address];
    let bind = |config: &DnsConfig| {
        DnsServer::bind(config, Arc::new(NoNames), DnsMetrics::new()).unwrap_err()
    };
    let error = bind(&config);
    assert!(
        error.reason() == "dns-bind" && error.to_string().contains(&address.to_string()),
        "{error}"
    );
    drop(taken);
    let error = bind(&config);
    assert!(error.reason() == "dns-loop" && error.to_string().contains("would loop"), "{error}");
    config.listen.clear();
    assert_eq!(bind(&config).reason(), "dns-no-listener");
}
