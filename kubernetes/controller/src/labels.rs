//! Standard Kubernetes labels that link EndpointSlices to their services.

/// The name of the slice's Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The name of the slice's `ServiceImport`.
pub(crate) const IMPORT_NAME: &str = "multicluster.kubernetes.io/service-name";
/// The cluster that the endpoints of an import's slice are in.
pub(crate) const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
