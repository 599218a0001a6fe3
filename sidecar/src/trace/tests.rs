//! Passes requests through the traces of two sidecars.

use super::*;
use crate::config::SidecarConfig;
use causeway_model::Protocol;
use http::HeaderName;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SPAN: &str = "00f067aa0ba902b7";

fn sampler(share: &str) -> Option<Sampler> {
    let text = format!(
        "state-dir = \"/s\"\notlp-endpoint = \"http://127.0.0.1:4318\"\ntrace-sampling = {share}"
    );
    let config = SidecarConfig::from_toml("x".as_ref(), &text, Default::default());
    Some(config.unwrap().sampler)
}

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let pairs = pairs.iter().copied();
    pairs.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
}

/// Returns the client's and the server's trace, and leaves what the application gets in `headers`.
fn call(headers: &mut HeaderMap, samplers: [Option<Sampler>; 2]) -> (RecordTrace, RecordTrace) {
    let mut client = RecordTrace::new();
    let mut server = RecordTrace::new();
    client.read_headers(headers, samplers[0]);
    client.write_headers(headers);
    server.read_stream_header(&StreamHeader {
        service: "pay.shop".parse().unwrap(),
        port: 80,
        protocol: Protocol::Http,
        trace: Some(client.for_stream_header()),
        deadline_ms: 0,
        member_of: None,
        client: None,
    });
    server.read_headers(headers, samplers[1]);
    server.write_headers(headers);
    assert_eq!(client.id, server.id);
    (client, server)
}

#[test]
fn without_tracing_the_headers_stay_and_the_id_is_the_callers() {
    let sent = headers(&[("traceparent", &format!("00-{TRACE}-{SPAN}-01"))]);
    let mut received = sent.clone();
    assert_eq!(call(&mut received, [None, None]).1.id.to_string(), TRACE);
    assert_eq!(received, sent);
}

#[test]
fn the_first_sidecar_that_traces_decides_for_both() {
    for (samplers, is_sampled) in [
        ([sampler("1"), sampler("0")], true),
        ([sampler("0"), sampler("1")], false),
        ([None, sampler("1")], true),
    ] {
        let mut received = HeaderMap::new();
        let (client, server) = call(&mut received, samplers);
        assert_eq!((server.is_sampled, server.parent), (is_sampled, client.span));
        let expected = format!("00-{}-{}-01", server.id, server.span.unwrap());
        assert_eq!(received == headers(&[("traceparent", &expected)]), is_sampled);
    }
}

#[test]
fn a_request_that_is_not_sampled_keeps_its_headers() {
    for (share, sent) in [
        ("0", headers(&[])),
        ("0", headers(&[("b3", &format!("{TRACE}-{SPAN}"))])),
        ("0", headers(&[("x-b3-traceid", TRACE), ("x-b3-spanid", SPAN)])),
        ("0", headers(&[("traceparent", "00-xyz"), ("tracestate", "a=b")])),
        ("1", headers(&[("traceparent", &format!("00-{TRACE}-{SPAN}-02")), ("b3", "1")])),
        ("1", headers(&[("b3", "0")])),
    ] {
        let on = sampler(share);
        for samplers in [[on, on], [on, None], [None, on]] {
            let mut received = sent.clone();
            call(&mut received, samplers);
            assert_eq!(received, sent);
        }
    }
}

#[test]
fn the_random_flag_is_kept_and_unknown_flags_are_cleared() {
    for (sent, kept) in [("01", "01"), ("03", "03"), ("ff", "03"), ("09", "01")] {
        let mut received = headers(&[("traceparent", &format!("00-{TRACE}-{SPAN}-{sent}"))]);
        let span = call(&mut received, [sampler("0"); 2]).1.span.unwrap();
        assert_eq!(received["traceparent"], format!("00-{TRACE}-{span}-{kept}"));
    }
}

#[test]
fn b3_keeps_its_format_and_the_callers_decision() {
    let mut received =
        headers(&[("x-b3-traceid", SPAN), ("x-b3-spanid", SPAN), ("x-b3-sampled", "1")]);
    let (client, server) = call(&mut received, [sampler("0"); 2]);
    let [parent, span] = [client, server].map(|trace| trace.span.unwrap().to_string());
    let expected = [
        ("x-b3-traceid", SPAN),
        ("x-b3-spanid", &span),
        ("x-b3-parentspanid", &parent),
        ("x-b3-sampled", "1"),
    ];
    assert_eq!(received, headers(&expected));

    let mut received = headers(&[("b3", "d")]);
    let (_, server) = call(&mut received, [sampler("0"); 2]);
    assert_eq!(received, headers(&[("b3", &format!("{}-{}-d", server.id, server.span.unwrap()))]));
}

#[test]
fn tracestate_is_kept_only_with_a_valid_traceparent() {
    for (parent, is_kept) in [(format!("00-{TRACE}-{SPAN}-01"), true), ("00-xyz".into(), false)] {
        let mut received = headers(&[("traceparent", &parent), ("tracestate", "a=b")]);
        let (client, _) = call(&mut received, [sampler("1"); 2]);
        assert_eq!(client.id.to_string() == TRACE, is_kept);
        assert_eq!(received.contains_key("tracestate"), is_kept);
    }
}
