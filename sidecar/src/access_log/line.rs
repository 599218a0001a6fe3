//! An entry as a line of the access log. Lines use the log target `access`, so a filter can select
//! them.

use super::{AccessLogEntry, HttpLogFields};
use causeway_http::RefusingHop;
use causeway_model::{ClusterId, ClusterName, SpiffeId, WorkloadId};
use causeway_runtime::logs::write_access_line;
use causeway_telemetry::FailureReason;
use std::net::SocketAddr;
use std::time::Duration;
use tracing::Level;

impl AccessLogEntry {
    /// Writes the line of this entry, which ended after `duration`, if it is wanted.
    pub(super) fn write_line(&self, failure: Option<FailureReason>, duration: Duration) {
        let log = &self.metrics.access_log;
        let status = self.http.as_deref().and_then(HttpLogFields::status_code);
        if !tracing::enabled!(target: "access", Level::INFO)
            || !log.keeps(self.trace.id, status, failure.is_some(), self.started + duration)
        {
            return;
        }
        if !log.is_combined() {
            self.write_fields(failure, duration);
        } else if let Ok(line) = self.combined_line(self.start_time()) {
            write_access_line(line.into_bytes());
        }
    }

    /// The name of the cluster of `identity`, if known.
    pub(super) fn cluster_name(&self, identity: Option<&SpiffeId>) -> Option<ClusterName> {
        self.metrics.cluster_names.get(identity?.trust_domain())
    }

    fn write_fields(&self, failure: Option<FailureReason>, duration: Duration) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let instance =
            |of: &Option<(ClusterId, WorkloadId)>| of.map(|(_, instance)| instance.to_string());
        let cluster = |of: &Option<(ClusterId, WorkloadId)>| of.map(|(cluster, _)| cluster.get());
        let names = [&self.src, &self.dst_identity].map(|of| self.cluster_name(of.as_ref()));
        let (to_mesh, from_mesh) = self.meter.bytes();
        let trace_id = self.trace.id.hex();
        tracing::info!(
            target: "access",
            direction = self.direction.as_str(),
            src.identity = self.src.as_ref().map(tracing::field::display),
            src.addr = self.src_addr.map(canonical).map(tracing::field::display),
            src.cluster = cluster(&self.src_instance),
            src.cluster_name = names[0].as_ref().map(ClusterName::as_str),
            src.endpoint = instance(&self.src_instance),
            dst.service = self.service.as_ref().map(
                |(service, _)| tracing::field::display(service)
            ),
            dst.port = self.service.as_ref().map(|(_, port)| *port),
            dst.host = self.dst_host.as_deref(),
            dst.addr = self.dst_addr.map(canonical).map(tracing::field::display),
            dst.identity = self.dst_identity.as_ref().map(tracing::field::display),
            dst.cluster = cluster(&self.dst),
            dst.cluster_name = names[1].as_ref().map(ClusterName::as_str),
            dst.endpoint = instance(&self.dst),
            protocol = %self.protocol,
            http.method = self.http.as_ref().map(|http| http.method.as_str()),
            http.host = self.http.as_ref().and_then(|http| http.host.as_deref()),
            http.path = self.http.as_ref().map(|http| http.path.as_str()),
            http.status = self.http.as_deref().and_then(HttpLogFields::status_code),
            route = self.rule.as_deref(),
            hop = self.http.as_ref().and_then(|http| http.hop).map(RefusingHop::as_str),
            attempts = (self.attempts > 0).then_some(self.attempts),
            connect_ms = self.connect_time.map(millis),
            bytes.to_mesh = to_mesh,
            bytes.from_mesh = from_mesh,
            datagrams.to_mesh = self.datagrams.map(|[to_mesh, _, _]| to_mesh),
            datagrams.from_mesh = self.datagrams.map(|[_, from_mesh, _]| from_mesh),
            datagrams.dropped = self.datagrams.map(|[_, _, dropped]| dropped),
            duration_ms = millis(duration),
            reason = self.reason.as_str(),
            detail = (!self.detail.is_empty()).then_some(self.detail.as_str()),
            dry_run = self.dry_run.get().map(|text| &**text),
            grpc.status = self.http.as_ref().and_then(|http| http.grpc_status),
            upstream_ms = self.upstream_time().map(millis),
            failure = failure.map(|failure| failure.to_string()),
            failure_hop = failure.map(|failure| self.failure_hop(failure)),
            trace_id = str::from_utf8(&trace_id).ok(),
            party = failure.map(|failure| failure.party().as_str()),
        );
    }
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_mapped_addresses_are_logged_as_ipv4() {
        for (addr, written) in [
            ("[::ffff:10.0.0.1]:80", "10.0.0.1:80"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("[fd00::1]:80", "[fd00::1]:80"),
        ] {
            assert_eq!(canonical(addr.parse().unwrap()).to_string(), written);
        }
    }
}
