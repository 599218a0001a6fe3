//! The metrics of compression. Each side counts what it sends.

use causeway_model::ServiceName;
use causeway_runtime::metric_set;
use causeway_transport::compression::CompressionCounters;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

metric_set! {
    /// Counters by service.
    pub(crate) struct CompressionMetrics in "compression" {
        /// Bytes written to compressed streams.
        input_bytes: Family<[(&'static str, String); 1], Counter>,
        /// Bytes that compression has kept from being sent.
        saved_bytes: Family<[(&'static str, String); 1], Counter>,
    }
}

impl CompressionMetrics {
    pub(crate) fn counters(&self, service: &ServiceName) -> CompressionCounters {
        let label = [("service", service.to_string())];
        CompressionCounters {
            input: self.input_bytes.get_or_create_owned(&label),
            saved: self.saved_bytes.get_or_create_owned(&label),
        }
    }
}
