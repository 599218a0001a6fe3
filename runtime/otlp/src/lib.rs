//! Exports spans and metrics over OTLP, and reads and writes trace context headers.
//!
//! This crate has no mesh concepts. Without a configured endpoint it starts no thread and opens no
//! connection.

#![forbid(unsafe_code)]

mod client;
mod config;
mod connection;
mod context;
mod conversion;
mod destination;
mod error;
mod exporter;
mod metrics_push;
mod response;
mod roots;
mod sampler;
mod span_export;
mod span_queue;

pub use config::OtlpConfig;
pub use context::{SpanId, TraceContext, TraceId, b3_sampled};
pub use error::OtlpError;
pub use exporter::OtlpExporter;
pub use opentelemetry::KeyValue;
pub use opentelemetry::trace::SpanKind;
pub use sampler::Sampler;
pub use span_queue::{FinishedSpan, MAX_QUEUED_SPANS, SpanSender};
