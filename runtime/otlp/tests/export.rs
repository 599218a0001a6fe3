//! Exports to a receiver on loopback that decodes OTLP.

#![allow(clippy::unwrap_used, reason = "tests")]

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use causeway_otlp::*;
use causeway_runtime::{ConfigReader, Metrics, bind_tcp, serve_https};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use rustls::pki_types::PrivateKeyDer;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;

const SOON: Duration = Duration::from_secs(30);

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

/// Answers with `statuses` in turn, then with 200.
fn collector(statuses: &'static [StatusCode]) -> TlsCollector {
    let (issued, root) = certificate();
    let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .unwrap();
    let ((received, requests), count) = (sync_channel(64), Arc::new(AtomicUsize::new(0)));
    let router = axum::Router::new().fallback(move |uri: Uri, headers: HeaderMap, body: Bytes| {
        received.send((uri, headers, body)).unwrap();
        let status = statuses.get(count.fetch_add(1, Ordering::Relaxed));
        std::future::ready(status.copied().unwrap_or(StatusCode::OK))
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
    root: Option<&NamedTempFile>,
    metrics: &Metrics,
) -> Result<OtlpExporter, OtlpError> {
    let flags = OtlpOptions {
        endpoint: Some(url.to_owned()),
        header: vec!["authorization=Bearer a%20b".into()],
        ca_file: root.map(|root| root.path().display().to_string()),
        interval: Some("1h".into()),
        ..OtlpOptions::default()
    };
    let config = OtlpConfig::read(ConfigReader::empty().root(), &flags);
    let resource = vec![KeyValue::new("service.name", "process")];
    OtlpExporter::start(&config, resource, metrics).map(Option::unwrap)
}

fn span() -> FinishedSpan {
    FinishedSpan {
        trace_id: TraceId(1),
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
    let (text, name) = (metrics.encode_text(), format!("causeway_otlp_{name}_total "));
    text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

#[test]
fn shutdown_delivers_spans_and_metrics_over_tls_after_a_temporary_failure() {
    let (collector, metrics) = (collector(&[StatusCode::SERVICE_UNAVAILABLE]), Metrics::new());
    let exporter = start(&collector.url, Some(&collector.root), &metrics).unwrap();
    exporter.spans().send(span());
    exporter.shutdown(SOON);

    let requests: Vec<_> = collector.requests.try_iter().collect();
    let paths: Vec<&str> = requests.iter().map(|request| request.0.path()).collect();
    assert_eq!(paths, ["/base/v1/traces", "/base/v1/traces", "/base/v1/metrics"]);
    for (_, headers, _) in &requests {
        assert_eq!(headers["authorization"], "Bearer a%20b");
        assert_eq!(headers["content-type"], "application/x-protobuf");
    }
    let traces = ExportTraceServiceRequest::decode(requests[1].2.clone()).unwrap();
    let resource = &traces.resource_spans[0].resource.as_ref().unwrap().attributes;
    let name = resource.iter().find(|attribute| attribute.key == "service.name").unwrap();
    assert_eq!(name.value, Some(opentelemetry::Value::from("web").into()));
    let span = &traces.resource_spans[0].scope_spans[0].spans[0];
    assert_eq!(span.trace_id, 1u128.to_be_bytes());
    assert_eq!(span.span_id, 2u64.to_be_bytes());
    assert_eq!(span.parent_span_id, 3u64.to_be_bytes());
    assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (10, 15));
    assert_eq!(span.status.as_ref().unwrap().message, "http-500");
    assert_eq!((count(&metrics, "exported_spans"), count(&metrics, "failed_spans")), (1, 0));
}

#[test]
fn refusals_and_untrusted_collectors_count_as_failures() {
    let collector = collector(&[StatusCode::UNAUTHORIZED; 2]);
    for (root, requests) in [(&certificate().1, 0), (&collector.root, 2)] {
        let metrics = Metrics::new();
        let exporter = start(&collector.url, Some(root), &metrics).unwrap();
        exporter.spans().send(span());
        exporter.shutdown(SOON);
        assert_eq!(collector.requests.try_iter().count(), requests);
        assert_eq!((count(&metrics, "failed_spans"), count(&metrics, "failed_pushes")), (1, 1));
    }
    let empty = NamedTempFile::new().unwrap();
    let error = start(&collector.url, Some(&empty), &Metrics::new()).unwrap_err();
    assert!(error.to_string().contains("no certificate; set otlp-ca-file"), "{error}");
}

#[test]
fn a_stalled_collector_delays_neither_senders_nor_shutdown() {
    let (stalled, metrics) = (TcpListener::bind("127.0.0.1:0").unwrap(), Metrics::new());
    let url = format!("http://{}", stalled.local_addr().unwrap());
    let (exporter, begun) = (start(&url, None, &metrics).unwrap(), Instant::now());
    (0..3 * MAX_QUEUED_SPANS).for_each(|_| exporter.spans().send(span()));
    exporter.shutdown(Duration::from_millis(10));
    // exporting the queue would take eight timeouts of 5 s
    assert!(begun.elapsed() < SOON);
    assert!(count(&metrics, "dropped_spans") > MAX_QUEUED_SPANS);
}
