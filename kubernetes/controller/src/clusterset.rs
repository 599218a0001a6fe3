//! Services exported by several clusters, as defined by the Multi-Cluster Services API.
//!
//! `exported.rs` describes one cluster's Service, `merged.rs` merges the descriptions of all
//! clusters, and `dns.rs` serves the DNS names.

mod dns;
mod exported;
mod listeners;
mod merged;

pub(crate) use dns::serve;
pub(crate) use exported::{
    ExportMetadata, ExportedEndpoint, ExportedPort, ExportedService, ExportedServices,
    ExportedSnapshot, endpoints,
};
pub(crate) use listeners::{SERVICE_ANNOTATION, proxy_listeners};
pub(crate) use merged::{ClusterSetService, ExportConflicts, merge_by_export_age};
