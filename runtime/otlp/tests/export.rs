//! Exports to a receiver on loopback that decodes OTLP. Its gRPC server is tonic's.

#![allow(clippy::unwrap_used, reason = "tests")]

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::{Buf, BufMut};
use causeway_otlp::*;
use causeway_runtime::{ConfigReader, Metrics, SettingFlags, Settings, bind_tcp, serve_https};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsPartialSuccess, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message;
use rustls::pki_types::PrivateKeyDer;
use std::future::{Ready, ready};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, UnaryService};
use tonic::{Code, Status};

const SOON: Duration = Duration::from_secs(30);
const PROTOCOLS: [&str; 2] = ["http/protobuf", "grpc"];

/// A response message, or a failure in each protocol.
type CollectorReply = Result<Vec<u8>, (StatusCode, Code)>;

/// Leaves the messages of gRPC calls encoded.
struct EncodedMessages;

impl Codec for EncodedMessages {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for EncodedMessages {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Records one request, and replies to it.
struct CollectorCall {
    uri: Uri,
    reply: CollectorReply,
    received: SyncSender<(Uri, HeaderMap, Bytes)>,
}

impl CollectorCall {
    async fn serve(self, request: axum::extract::Request) -> Response {
        if request.version() == http::Version::HTTP_2 {
            return Grpc::new(EncodedMessages).unary(self, request).await.into_response();
        }
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        self.received.send((self.uri, head.headers, body)).unwrap();
        self.reply.map_err(|(status, _)| status).into_response()
    }
}

impl UnaryService<Bytes> for CollectorCall {
    type Response = Vec<u8>;
    type Future = Ready<Result<tonic::Response<Vec<u8>>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let (metadata, _, body) = request.into_parts();
        self.received.send((self.uri.clone(), metadata.into_headers(), body)).unwrap();
        let reply = self.reply.clone().map(tonic::Response::new);
        ready(reply.map_err(|(_, code)| Status::new(code, "not now")))
    }
}

struct TlsCollector {
    url: String,
    root: NamedTempFile,
    requests: Receiver<(Uri, HeaderMap, Bytes)>,
    _runtime: tokio::runtime::Runtime,
}

fn certificate() -> (rcgen::CertifiedKey<rcgen::KeyPair>, NamedTempFile) {
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let root = NamedTempFile::new().unwrap();
    std::fs::write(&root, issued.cert.pem()).unwrap();
    (issued, root)
}

/// Answers with `replies` in turn, then with success.
fn collector(replies: Vec<CollectorReply>) -> TlsCollector {
    let (issued, root) = certificate();
    let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .unwrap();
    let (received, requests) = sync_channel(64);
    let count = Arc::new(AtomicUsize::new(0));
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let reply = replies.get(count.fetch_add(1, Ordering::Relaxed)).cloned();
        let uri = request.uri().clone();
        let reply = reply.unwrap_or(Ok(Vec::new()));
        CollectorCall { uri, reply, received: received.clone() }.serve(request)
    });
    let listener = bind_tcp("collector", "", "127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("https://{}/base", listener.local_addr().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let tls = tokio::sync::watch::channel(Arc::new(tls)).1;
    runtime.spawn(serve_https(listener, tls, router, CancellationToken::new()));
    TlsCollector { url, root, requests, _runtime: runtime }
}

fn start(
    url: &str,
    protocol: &str,
    root: Option<&NamedTempFile>,
    metrics: &Metrics,
) -> Result<OtlpExporter, OtlpError> {
    let mut flags = SettingFlags::from([
        ("otlp-endpoint", url),
        ("otlp-protocol", protocol),
        ("otlp-header", "authorization=Bearer a%20b"),
        ("otlp-interval", "1h"),
    ]);
    if let Some(root) = root {
        flags = flags.with("otlp-ca-file", root.path());
    }
    let config = OtlpConfig::read(&ConfigReader::empty().with_flags(flags));
    let resource = vec![KeyValue::new("service.name", "process")];
    OtlpExporter::start(&config, resource, metrics).map(Option::unwrap)
}

fn span() -> FinishedSpan {
    FinishedSpan {
        trace_id: TraceId(1),
        is_random: true,
        span_id: SpanId(2),
        parent: Some(SpanId(3)),
        name: "GET".into(),
        kind: SpanKind::Client,
        start: UNIX_EPOCH + Duration::from_nanos(10),
        duration: Duration::from_nanos(5),
        error: Some("http-500".into()),
        attributes: vec![KeyValue::new("attempts", 2)],
        service: Some("web".into()),
    }
}

fn count(metrics: &Metrics, name: &str) -> usize {
    let text = metrics.encode_text();
    let name = format!("causeway_otlp_{name}_total ");
    text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

#[test]
fn shutdown_delivers_spans_and_metrics_over_tls_after_a_temporary_failure() {
    delivers("http/protobuf", "application/x-protobuf", ["/base/v1/traces", "/base/v1/metrics"]);
    let methods = [
        "/base/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        "/base/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
    ];
    delivers("grpc", "application/grpc", methods);
}

fn delivers(protocol: &str, content_type: &str, [traces_path, metrics_path]: [&str; 2]) {
    let collector = collector(vec![Err((StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable))]);
    let metrics = Metrics::new();
    let exporter = start(&collector.url, protocol, Some(&collector.root), &metrics).unwrap();
    exporter.spans().send(span());
    exporter.shutdown(SOON);

    let requests: Vec<_> = collector.requests.try_iter().collect();
    let paths: Vec<&str> = requests.iter().map(|request| request.0.path()).collect();
    assert_eq!(paths, [traces_path, traces_path, metrics_path]);
    for (_, headers, _) in &requests {
        assert_eq!(headers["authorization"], "Bearer a%20b");
        assert_eq!(headers["content-type"], content_type);
    }
    let traces = ExportTraceServiceRequest::decode(requests[1].2.clone()).unwrap();
    let resource = &traces.resource_spans[0].resource.as_ref().unwrap().attributes;
    let name = resource.iter().find(|attribute| attribute.key == "service.name").unwrap();
    assert_eq!(name.value, Some(opentelemetry::Value::from("web").into()));
    let span = &traces.resource_spans[0].scope_spans[0].spans[0];
    assert_eq!(span.trace_id, 1u128.to_be_bytes());
    assert_eq!(span.flags, 0x303);
    assert_eq!(span.span_id, 2u64.to_be_bytes());
    assert_eq!(span.parent_span_id, 3u64.to_be_bytes());
    assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (10, 15));
    assert_eq!(span.status.as_ref().unwrap().message, "http-500");
    assert_eq!((count(&metrics, "exported_spans"), count(&metrics, "failed_spans")), (1, 0));
}

#[test]
fn rejected_items_are_counted_and_not_sent_again() {
    for (protocol, claimed, rejected) in
        [("http/protobuf", 1, 1), ("grpc", 1, 1), ("grpc", i64::MAX, 1), ("grpc", -1, 0)]
    {
        let spans = ExportTracePartialSuccess { rejected_spans: claimed, ..Default::default() };
        let points = ExportMetricsPartialSuccess { rejected_data_points: 2, ..Default::default() };
        let collector = collector(vec![
            Ok(ExportTraceServiceResponse { partial_success: Some(spans) }.encode_to_vec()),
            Ok(ExportMetricsServiceResponse { partial_success: Some(points) }.encode_to_vec()),
        ]);
        let metrics = Metrics::new();
        let exporter = start(&collector.url, protocol, Some(&collector.root), &metrics).unwrap();
        exporter.spans().send(span());
        exporter.shutdown(SOON);
        assert_eq!(collector.requests.try_iter().count(), 2);
        let names = ["exported_spans", "rejected_spans", "rejected_points"];
        assert_eq!(names.map(|name| count(&metrics, name)), [1 - rejected, rejected, 2]);
    }
}

#[test]
fn an_unreadable_reply_is_not_retried_and_fails_only_over_grpc() {
    // over the limit for replies; gRPC has its status after the message, and HTTP before it
    let long = vec![0; 100_000];
    for (protocol, reply, failed) in [
        ("http/protobuf", b"not OTLP".to_vec(), 0),
        ("http/protobuf", long.clone(), 0),
        ("grpc", long, 1),
    ] {
        let collector = collector(vec![Ok(reply); 2]);
        let metrics = Metrics::new();
        let exporter = start(&collector.url, protocol, Some(&collector.root), &metrics).unwrap();
        exporter.spans().send(span());
        exporter.shutdown(SOON);
        assert_eq!(collector.requests.try_iter().count(), 2, "{protocol}");
        let counts =
            ["exported_spans", "failed_spans", "failed_pushes"].map(|name| count(&metrics, name));
        assert_eq!(counts, [1 - failed, failed, failed], "{protocol}");
    }
}

#[test]
fn a_push_continues_when_the_collector_closes_its_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let metrics = Metrics::new();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (received, requests) = sync_channel(8);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = (&mut stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            stream.read_exact(&mut vec![0; length.unwrap().parse().unwrap()]).unwrap();
            received.send(()).unwrap();
            stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
    });
    let counter = prometheus_client::metrics::counter::Counter::<u64>::default();
    for index in 0..128 {
        metrics.registry(|all| all.register(format!("n{index}"), "A counter", counter.clone()));
    }
    start(&url, "http/protobuf", None, &metrics).unwrap().shutdown(SOON);
    assert_eq!((requests.try_iter().count(), count(&metrics, "failed_pushes")), (3, 0));
}

#[test]
fn refusals_and_untrusted_collectors_count_as_failures() {
    let collector = collector(vec![Err((StatusCode::UNAUTHORIZED, Code::Unauthenticated)); 4]);
    let other = certificate().1;
    let cases = PROTOCOLS.map(|protocol| [(protocol, &other, 0), (protocol, &collector.root, 2)]);
    for (protocol, root, requests) in cases.concat() {
        let metrics = Metrics::new();
        let exporter = start(&collector.url, protocol, Some(root), &metrics).unwrap();
        exporter.spans().send(span());
        exporter.shutdown(SOON);
        assert_eq!(collector.requests.try_iter().count(), requests);
        assert_eq!((count(&metrics, "failed_spans"), count(&metrics, "failed_pushes")), (1, 1));
    }
    let empty = NamedTempFile::new().unwrap();
    let error = start(&collector.url, "grpc", Some(&empty), &Metrics::new()).unwrap_err();
    assert!(error.to_string().contains("no certificate; set otlp-ca-file"), "{error}");
}

#[test]
fn a_stalled_collector_delays_neither_senders_nor_shutdown() {
    for protocol in PROTOCOLS {
        let stalled = TcpListener::bind("127.0.0.1:0").unwrap();
        let metrics = Metrics::new();
        let url = format!("http://{}", stalled.local_addr().unwrap());
        let exporter = start(&url, protocol, None, &metrics).unwrap();
        let begun = Instant::now();
        (0..3 * MAX_QUEUED_SPANS).for_each(|_| exporter.spans().send(span()));
        exporter.shutdown(Duration::from_millis(10));
        // exporting the queue would take eight timeouts of 5 s
        assert!(begun.elapsed() < SOON);
        assert!(count(&metrics, "dropped_spans") > MAX_QUEUED_SPANS);
    }
}
