//! `causeway-data/1`.

use crate::messages::Examples;
use crate::values::*;
use causeway_model::{Protocol, WorkloadId};
use causeway_wire::data::*;
use causeway_wire::datagram::FlowId;
use causeway_wire::{Cid, CloseCode};

pub(crate) fn messages() -> Examples<DataMessage> {
    let hello = DataHello {
        version: version(),
        cluster: cluster_id(1),
        instance: WorkloadId(0x0102_0304_0506_0708),
        direct: vec!["192.0.2.1:7000".parse().unwrap(), "[2001:db8::1]:7000".parse().unwrap()],
    };
    Examples::of("data")
        .with(
            "early-hello",
            EarlyHello {
                hello: DataHello { direct: Vec::new(), ..hello.clone() },
                early_data: EarlyDataPolicy::All,
            },
        )
        .with("redundancy", RedundancyRequest)
        .with("unpin", UnpinConnection { service: parsed("payments.shop"), port: 80, id: 1 << 60 })
        .with(
            "description",
            WorkloadDescription { owner: "web".into(), version: "v2".into(), host: "web-0".into() },
        )
        .with("locality", ClientLocality { locality: locality("AD-1") })
        .with("hello", hello)
        .with("header-tcp", header(Protocol::Tcp))
        .with("header-udp", header(Protocol::Udp))
        .with("header-http", header(Protocol::Http))
        .with("header-grpc", header(Protocol::Grpc))
        .with("answer-accepted", StreamAnswer::Accepted)
        .with("answer-refused", StreamAnswer::Refused(CloseCode::PortUnknown.code()))
        .with("flow", FlowStart { id: FlowId(0x1234) })
        .with("half-closed", HalfClosed { stream: 0x1234 })
        .with("stripe-grant", StripeGrant { stream: 0x1234, read: 300, window: 40 })
        .with("stripe-start", StripeStart { stream: 0x1234, offset: 5 << 20 })
        .with("large-packet-request", LargePacketRequest)
        .with("large-packet-offer", LargePacketOffer { destination: Cid([0x11; 20]) })
        .with("large-packet-binding", LargePacketBinding { key: [0x22; 32] })
        .with(
            "large-packet-stripe",
            LargePacketStripe { start: StripeStart { stream: 4, offset: 5 << 20 } },
        )
        .with("large-packet-end", LargePacketEnd)
        .with("compressed-services", CompressedServices::new(&[parsed("payments.shop")]))
        .with("compression-start", CompressionStart)
        .with("reset-notice", TcpResetNotice { stream: 0x1234 })
        .with("reset-confirmation", ResetConfirmation)
        .with("backlog", BacklogNotice)
        .with("tcp-keepalive-query", TcpKeepaliveQuery { stream: 8 })
        .with("tcp-keepalive-reply", TcpKeepaliveReply { is_enabled: true })
        .with(
            "stream-credit",
            StreamCredit { stream: 0x1234, limit: 70_000, stripe_size: 65_536, is_strict: true },
        )
        .with(
            "background-services",
            BackgroundServices {
                services: CompressedServices::new(&[parsed("backup.shop")]),
                dscp: 8,
            },
        )
        .with("background", BackgroundRequest { dscp: 8 })
        .with("stripe-end", StripeEnd { stream: 0x1234 })
        .with("stripe-close", StripeClose { stream: 0x1234, code: Some(7) })
}

fn header(protocol: Protocol) -> StreamHeader {
    let traced = matches!(protocol, Protocol::Http | Protocol::Grpc);
    StreamHeader {
        service: parsed("payments.shop"),
        port: 8443,
        protocol,
        trace: traced.then_some(([0x0a; 16], [0x0b; 8])),
        deadline_ms: 30_000,
        member_of: None,
        client: None,
    }
}
