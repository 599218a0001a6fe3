//! CNAMEs from an upstream that lead to names of the mesh.

use crate::upstream::{Upstream, answer};
use crate::world::{World, config, data};
use causeway_dns::DnsConfig;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};

const UPSTREAM_IP: RData = RData::A(A::new(192, 0, 2, 1));

fn name(name: &str) -> Name {
    Name::from_ascii(name).unwrap()
}

fn cname(target: &str) -> RData {
    RData::CNAME(CNAME(name(target)))
}

/// A pod's server, whose upstream leads every name through `between.example` to `target`.
async fn with_alias(target: &'static str, code: ResponseCode) -> (World, Upstream) {
    let upstream = Upstream::start(move |question, _| {
        let mut message = answer(question, code);
        let asked = question.queries[0].name().clone();
        message.add_answer(Record::from_rdata(asked, 60, cname("between.example.")));
        message.add_answer(Record::from_rdata(name("between.example."), 60, cname(target)));
        if code == ResponseCode::NoError {
            message.add_answer(Record::from_rdata(name(target), 60, UPSTREAM_IP));
        }
        Some(message)
    })
    .await;
    let world = World::start(&DnsConfig {
        kubernetes: Some(name("cluster.local.")),
        captures_addresses: true,
        ..config(&[upstream.address])
    });
    (world, upstream)
}

#[tokio::test]
async fn an_alias_gets_the_answer_for_its_target() {
    for (target, code) in [
        ("pay.shop.svc.clusterset.local.", ResponseCode::NoError),
        ("pay.shop.at.phx.mesh.", ResponseCode::NXDomain),
        ("late.shop.mesh.", ResponseCode::NXDomain),
    ] {
        let (world, _upstream) = with_alias(target, code).await;
        for kind in [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::MX] {
            let mut expected = vec![cname("between.example."), cname(target)];
            expected.extend(data(&world.ask(target, kind).await.answers));
            // the second query finds the CNAMEs in the cache
            for alias in ["db.shop.svc.cluster.local.", "db.example."].repeat(2) {
                let got = world.ask(alias, kind).await;
                assert_eq!(got.response_code, ResponseCode::NoError, "{alias} {target} {kind}");
                assert_eq!(data(&got.answers), expected, "{alias} {target} {kind}");
            }
        }
        assert_eq!(*world.table.addresses.lock().unwrap(), []);
    }
}

#[tokio::test]
async fn an_alias_for_a_name_that_the_mesh_cannot_resolve_keeps_its_answer() {
    for (target, queries) in
        [("nobody.shop.svc.clusterset.local.", 1), ("gone.shop.svc.clusterset.local.", 2)]
    {
        let (world, upstream) = with_alias(target, ResponseCode::NoError).await;
        for _ in 0..2 {
            let got = world.ask("db.example.", RecordType::A).await;
            assert_eq!(data(&got.answers), [cname("between.example."), cname(target), UPSTREAM_IP]);
        }
        assert_eq!(upstream.asked(), queries, "{target}");
    }
}

#[tokio::test]
async fn a_cname_loop_is_passed_on() {
    let (world, _upstream) = with_alias("db.example.", ResponseCode::NXDomain).await;
    let got = world.ask("db.example.", RecordType::A).await;
    assert_eq!(data(&got.answers), [cname("between.example."), cname("db.example.")]);
}
