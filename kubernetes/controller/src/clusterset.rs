//! Services that several clusters export, in the terms of the Multi-Cluster Services API.
//!
//! `exported.rs` has what one cluster says of a Service, `merged.rs` makes one service of what all clusters say, and `zone.rs` answers
//! questions for its names.

mod dns;
mod exported;
mod merged;

pub(crate) use dns::serve;
pub(crate) use exported::{
    ExportMetadata, ExportedEndpoint, ExportedPort, ExportedService, ExportedServices, endpoints,
};
pub(crate) use merged::{ClusterSetService, merge};

/// The labels of EndpointSlices with endpoints of a service of the cluster set: its name, and the cluster that has them.
pub(crate) const SERVICE_NAME: &str = "multicluster.kubernetes.io/service-name";
pub(crate) const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
