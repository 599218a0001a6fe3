//! The order of authorization servers, tokens and rules, and policy changes between the steps.

use super::model::{ALLOW, Call, Check, DENY, Outcome, Rule, Scenario, Via, Wire};
use super::recorder::Recorder;
use super::world::World;
use crate::quic_stream::StreamHalves;
use crate::tests::mesh::{POD, SOON, until};
use crate::tests::requests::text;
use causeway_http::{MessageReader, RequestHead, ResponseHead, frame};
use causeway_model::Protocol;
use causeway_transport::read_frame;
use causeway_wire::data::{DataMessage, MAX_STREAM_HEADER, StreamAnswer, StreamHeader};
use causeway_wire::{CloseCode, Message};
use futures_util::future::join_all;
use http::{Request, Version};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

const NO_GUESTS: Rule = Rule { group: Some("guest"), ..DENY };
const ONLY_ADMIN: Rule = Rule { subject: Some("admin"), ..ALLOW };

fn with_server(rules: &[Rule]) -> Scenario {
    Scenario {
        rules: rules.to_vec(),
        reads_tokens: true,
        check: Some(Check::HttpGroupAndToken),
        burst: None,
        has_new_defaults: true,
    }
}

async fn start(rules: &[Rule]) -> (World, Recorder) {
    let (recorder, app) = Recorder::start().await;
    let world = World::start(app).await;
    world.apply(&with_server(rules));
    (world, recorder)
}

#[tokio::test]
async fn a_request_that_is_denied_for_a_header_of_the_server_never_arrives() {
    let (world, recorder) = start(&[NO_GUESTS, ALLOW]).await;
    for via in Via::ALL.repeat(10) {
        assert_eq!(world.call(Call::new(via, "guest")).await, Outcome::Denied);
        assert_eq!(world.call(Call::new(via, "admin")).await, Outcome::Served);
        assert_eq!(recorder.take(), ["0 /orders admin"], "{via:?}");
    }
}

#[tokio::test]
async fn older_defaults_let_a_server_add_a_token_that_no_policy_trusts() {
    let (world, _) = start(&[]).await;
    for (has_new_defaults, expected) in [(false, Outcome::Served), (true, Outcome::InvalidToken)] {
        world.apply(&Scenario { has_new_defaults, ..with_server(&[ONLY_ADMIN]) });
        let call = Call::new(Via::Mesh, "expired");
        assert_ne!(world.call(call).await, Outcome::Served);
        assert_eq!(world.call(Call { token: Some("admin"), ..call }).await, expected);
        world.apply(&Scenario { has_new_defaults, ..with_server(&[ALLOW]) });
        assert_eq!(world.call(call).await, expected);
        let rules = [Rule { subject: Some("expired"), ..DENY }, ALLOW];
        world.apply(&Scenario { has_new_defaults, ..with_server(&rules) });
        assert_eq!(world.call(call).await, Outcome::InvalidToken);
    }
}

#[tokio::test]
async fn older_defaults_judge_a_token_that_a_check_removes_or_replaces() {
    let (world, recorder) = start(&[]).await;
    let rules = [Rule { subject: Some("guest"), ..DENY }, ALLOW];
    world.apply(&Scenario { has_new_defaults: false, ..with_server(&rules) });
    for via in Via::ALL {
        for (token, expected) in [("guest", Outcome::Denied), ("expired", Outcome::InvalidToken)] {
            for path in ["/public", "/orders"] {
                let call = Call { path, token: Some(token), ..Call::new(via, "admin") };
                assert_eq!(world.call(call).await, expected, "{call:?}");
            }
        }
    }
    assert_eq!(recorder.take(), Vec::<String>::new());
}

#[tokio::test]
async fn a_policy_that_arrives_during_the_check_decides() {
    let (world, recorder) = start(&[]).await;
    let before = Scenario { burst: Some(1), ..with_server(&[ALLOW]) };
    for via in Via::ALL {
        for (after, checks, received) in [
            (with_server(&[Rule { path: Some("/orders"), ..DENY }, ALLOW]), 1, None),
            (with_server(&[NO_GUESTS, ALLOW]), 2, None),
            (before.clone(), 1, Some("0 /orders guest")),
            (Scenario { check: None, ..before.clone() }, 1, Some("0 /orders ")),
        ] {
            world.apply(&before);
            let asked = world.auth.asked();
            let paused = world.auth.pause.lock().await;
            let change = async {
                until("the check", || world.auth.asked() > asked).await;
                world.apply_policy(&after);
                drop(paused);
            };
            let (outcome, ()) = tokio::join!(world.call(Call::new(via, "guest")), change);
            let expected = if received.is_some() { Outcome::Served } else { Outcome::Denied };
            let seen = (outcome, world.auth.asked() - asked);
            assert_eq!(seen, (expected, checks), "{via:?} {after:?}");
            assert_eq!(recorder.take(), received.as_slice(), "{via:?} {after:?}");
        }
    }
}

#[tokio::test]
async fn a_drain_lets_a_request_finish_its_check() {
    let (world, _) = start(&[ALLOW]).await;
    let paused = world.auth.pause.lock().await;
    let drain = async {
        until("the check", || world.auth.asked() > 0).await;
        let resume = async {
            until("the drain", || world.pod.server.drain().is_closed()).await;
            drop(paused);
        };
        tokio::join!(world.pod.server.trigger.drain(SOON), resume)
    };
    let (outcome, _) = tokio::join!(world.call(Call::new(Via::Mesh, "admin")), drain);
    assert_eq!(outcome, Outcome::Served);
}

/// Whether a socket is waiting for the answer to its SYN to `port` of [`POD`].
fn is_connecting(port: u16) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    sockets.contains(&format!("0900007F:{port:04X} 02 "))
}

#[tokio::test]
async fn a_policy_that_arrives_while_connecting_decides() {
    let run = async |via| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(POD.parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let app = listener.local_addr().unwrap();
        let _fills_the_backlog = TcpStream::connect(app).await.unwrap();
        let world = World::start(app).await;
        world.apply(&Scenario { check: None, ..with_server(&[ALLOW]) });
        let change = async {
            until("the connection attempt", || is_connecting(app.port())).await;
            world.apply(&with_server(&[NO_GUESTS, ALLOW]));
            Recorder::on(listener)
        };
        let (outcome, recorder) = tokio::join!(world.call(Call::new(via, "guest")), change);
        assert_eq!((outcome, recorder.take()), (Outcome::Denied, Vec::new()), "{via:?}");
    };
    join_all(Via::ALL.map(run)).await;
}

#[tokio::test]
async fn a_tunnel_is_judged_by_the_token_that_its_cookie_was_exchanged_for() {
    let (world, _) = start(&[]).await;
    for via in Via::ALL {
        world.apply(&with_server(&[ONLY_ADMIN]));
        let call = Call { wire: Wire::Upgrade, group: Some("guest"), ..Call::new(via, "admin") };
        let response = world.send(call, text("")).await.unwrap();
        let mut tunnel = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        for (rule, is_open) in [(NO_GUESTS, true), (Rule { allows: false, ..ONLY_ADMIN }, false)] {
            world.apply(&with_server(&[rule, ONLY_ADMIN]));
            tunnel.write_u8(7).await.unwrap();
            assert_eq!(timeout(SOON, tunnel.read_u8()).await.unwrap().is_ok(), is_open, "{via:?}");
        }
    }
}

#[tokio::test]
async fn each_address_without_a_sidecar_has_its_own_limit() {
    let (world, _) = start(&[]).await;
    world.apply(&Scenario { burst: Some(1), has_new_defaults: true, ..Scenario::default() });
    for source in ["127.0.0.21:0", "127.0.0.22:0"] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(source.parse().unwrap()).unwrap();
        let mut tcp = socket.connect(world.pod.plain).await.unwrap();
        let requests = "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(9) + "GET / HTTP/1.0\r\n\r\n";
        tcp.write_all(requests.as_bytes()).await.unwrap();
        let mut responses = String::new();
        timeout(SOON, tcp.read_to_string(&mut responses)).await.unwrap().unwrap();
        assert!(responses.starts_with("HTTP/1.1 200"), "{responses}");
        assert!(responses.contains("HTTP/1.1 429"), "{responses}");
    }
}

#[tokio::test]
async fn a_denial_ends_an_upload_whose_caller_ignores_it() {
    deny_during_upload("http://a.test/").await;
}

#[tokio::test]
async fn a_denial_ends_an_upload_that_outlasts_its_response() {
    deny_during_upload("http://a.test/early").await;
}

#[tokio::test]
async fn an_overloaded_sidecar_refuses_before_it_accepts_a_slow_check() {
    let (world, _) = start(&[ALLOW]).await;
    let _paused = world.auth.pause.lock().await;
    world.ingress.overload();
    let (_stream, answer) = start_upload(&world, "http://a.test/orders").await;
    assert_eq!(answer, StreamAnswer::Refused(CloseCode::Overloaded.code()).into());
}

/// Sends the head of a POST, and reads whether it is accepted.
async fn start_upload(world: &World, url: &str) -> (StreamHalves, DataMessage) {
    let (mut send, mut recv) = world.ingress.open_stream();
    let header = StreamHeader {
        service: "new.shop".parse().unwrap(),
        port: 80,
        protocol: Protocol::Http,
        trace: None,
        deadline_ms: 0,
        member_of: None,
        client: None,
    };
    let request = Request::post(url).version(Version::HTTP_2).body(text("unsent"));
    let head = RequestHead::of(&mut request.unwrap()).unwrap();
    send.write_chunk(DataMessage::from(header).to_frame().unwrap()).await.unwrap();
    send.write_chunk(frame(&head).unwrap()).await.unwrap();
    let answer = read_frame(&mut recv, MAX_STREAM_HEADER).await.unwrap();
    ((send, recv), answer)
}

async fn deny_during_upload(url: &str) {
    let (world, _) = start(&[]).await;
    let ((send, recv), _) = start_upload(&world, url).await;
    let mut reader = MessageReader::new(recv);
    assert_eq!(reader.head::<ResponseHead>().await.unwrap().status, 200);
    world.apply(&with_server(&[DENY]));
    assert!(timeout(SOON, send.stopped()).await.unwrap().unwrap().is_some());
}
