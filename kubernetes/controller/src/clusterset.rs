//! Services exported by several clusters, as defined by the Multi-Cluster Services API.
//!
//! `exported.rs` describes one cluster's Service, `merged.rs` merges the descriptions of all
//! clusters, and `dns.rs` serves the DNS names.

mod dns;
mod exported;
mod merged;

pub(crate) use dns::serve;
pub(crate) use exported::{
    ExportMetadata, ExportedEndpoint, ExportedPort, ExportedService, ExportedServices, endpoints,
};
pub(crate) use merged::{ClusterSetService, merge_by_export_age};

/// EndpointSlice labels for a cluster set service: its name and the source cluster.
pub(crate) const SERVICE_NAME: &str = "multicluster.kubernetes.io/service-name";
pub(crate) const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
