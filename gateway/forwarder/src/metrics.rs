//! Exports the forwarder's counters as Prometheus metrics.

use super::counters::DropReason;
use super::handle::Forwarder;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DropReasonLabel {
    reason: &'static str,
}

/// Exports the counters as metrics. They are read at scrape time, which keeps metrics off the
/// packet path.
#[derive(Debug)]
pub struct ForwarderCollector(pub Forwarder);

impl Collector for ForwarderCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let totals = self.0.totals();
        for (name, help, value) in [
            (
                "forwarder_packets_received",
                "Packets received on the overlay port",
                totals.packets_in,
            ),
            ("forwarder_bytes_received", "Bytes received on the overlay port", totals.bytes_in),
            ("forwarder_packets_forwarded", "Packets forwarded", totals.packets_out),
            (
                "forwarder_messages_sent",
                "Socket messages used to forward packets",
                totals.messages_out,
            ),
            ("forwarder_own_packets", "Packets for the gateway itself", totals.own),
            ("forwarder_transit_sent", "Packets sent through transit clusters", totals.wrapped),
            ("forwarder_transit_relayed", "Packets relayed between other clusters", totals.relayed),
            ("forwarder_probes_answered", "Probes answered", totals.probes_answered),
            ("forwarder_probes_sent", "Probes sent to other gateways", totals.probes_sent),
            ("forwarder_receive_errors", "Receive calls that failed", self.0.receive_errors()),
            (
                "forwarder_probes_missed",
                "Probes to known gateways that timed out",
                self.0.probes_missed(),
            ),
        ] {
            ConstCounter::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Counter,
            )?)?;
        }
        let mut family = encoder.encode_descriptor(
            "forwarder_packets_dropped",
            "Packets dropped, by reason",
            None,
            MetricType::Counter,
        )?;
        for &reason in DropReason::ALL {
            let label = DropReasonLabel { reason: reason.reason() };
            ConstCounter::new(totals.dropped(reason)).encode(family.encode_family(&label)?)?;
        }
        let admitted = i64::try_from(self.0.admitted_workloads()).unwrap_or(i64::MAX);
        ConstGauge::new(admitted).encode(encoder.encode_descriptor(
            "forwarder_workloads_admitted",
            "Workloads whose source address is admitted",
            None,
            MetricType::Gauge,
        )?)
    }
}
