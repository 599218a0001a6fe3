//! An OTLP/HTTP receiver that decodes and keeps spans.

use causeway_test_mesh::{SOON, Service, wait_for};
use data_encoding::HEXLOWER;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use prost::Message;
use std::io::{self, BufRead, BufReader, Write};
use std::sync::{Arc, Mutex};

/// A span, with the attributes of its resource among its own.
#[derive(Clone, Debug)]
pub(super) struct ReceivedSpan(pub(super) Span);

impl ReceivedSpan {
    /// The attribute `key` as text; empty if it is missing.
    pub(super) fn get(&self, key: &str) -> String {
        let found = self.0.attributes.iter().find(|attribute| attribute.key == key);
        match found.and_then(|KeyValue { value, .. }| value.clone()?.value) {
            Some(any_value::Value::StringValue(text)) => text,
            Some(any_value::Value::IntValue(number)) => number.to_string(),
            _ => String::new(),
        }
    }

    /// The IDs of its trace, of itself and of its parent.
    pub(super) fn ids(&self) -> [String; 3] {
        [&self.0.trace_id, &self.0.span_id, &self.0.parent_span_id].map(|id| HEXLOWER.encode(id))
    }
}

pub(super) struct SpanReceiver {
    service: Service,
    spans: Arc<Mutex<Vec<ReceivedSpan>>>,
    heads: Arc<Mutex<Vec<Vec<String>>>>,
}

impl SpanReceiver {
    pub(super) fn start() -> Self {
        Self::answering(Vec::new())
    }

    /// A receiver whose responses have the body `answer`.
    pub(super) fn answering(answer: Vec<u8>) -> Self {
        let heads = Arc::<Mutex<Vec<Vec<String>>>>::default();
        let spans = Arc::<Mutex<Vec<ReceivedSpan>>>::default();
        let all = Arc::clone(&spans);
        let all_heads = Arc::clone(&heads);
        let service = Service::tcp(move |stream| {
            let mut reader = BufReader::new(&stream);
            while let Some((head, body)) = read_message(&mut reader)? {
                if head[0].starts_with("POST /v1/traces ") {
                    all.lock().unwrap().extend(decode(&body));
                }
                all_heads.lock().unwrap().push(head);
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", answer.len());
                (&stream).write_all(&[head.as_bytes(), &answer].concat())?;
            }
            Ok(())
        });
        Self { service, spans, heads }
    }

    /// The lines of the head of each request to `path` so far.
    pub(super) fn heads(&self, path: &str) -> Vec<Vec<String>> {
        let line = format!("POST {path} HTTP/1.1");
        self.heads.lock().unwrap().iter().filter(|head| head[0] == line).cloned().collect()
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.service.addr())
    }

    /// The spans of requests for `path` so far.
    pub(super) fn spans(&self, path: &str) -> Vec<ReceivedSpan> {
        let all = self.spans.lock().unwrap();
        all.iter().filter(|span| span.get("url.path") == path).cloned().collect()
    }

    /// Waits for the client span and the server span of the request for `path`.
    #[track_caller]
    pub(super) fn wait_pair(&self, path: &str) -> [ReceivedSpan; 2] {
        let of = |kind| self.spans(path).into_iter().find(|span| span.0.kind() == kind);
        let both = || Some([of(SpanKind::Client)?, of(SpanKind::Server)?]);
        wait_for(SOON, &format!("both spans of {path} arrive"), both).0
    }
}

/// Reads the request line and the body of a request. Returns `None` at the end of the stream.
pub(super) fn read_request(reader: &mut impl BufRead) -> io::Result<Option<(String, Vec<u8>)>> {
    Ok(read_message(reader)?.map(|(mut head, body)| (head.remove(0), body)))
}

fn read_message(reader: &mut impl BufRead) -> io::Result<Option<(Vec<String>, Vec<u8>)>> {
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| {
        line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok()
    });
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok((!head.is_empty()).then_some((head, body)))
}

fn decode(body: &[u8]) -> Vec<ReceivedSpan> {
    let mut found = Vec::new();
    for group in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
        let resource = group.resource.unwrap_or_default().attributes;
        for mut span in group.scope_spans.into_iter().flat_map(|scope| scope.spans) {
            span.attributes.extend(resource.clone());
            found.push(ReceivedSpan(span));
        }
    }
    found
}
