//! Labels that link EndpointSlices to their services, and mark ingresses.

/// The name of the slice's Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The name of the slice's `ServiceImport`.
pub(crate) const IMPORT_NAME: &str = "multicluster.kubernetes.io/service-name";
/// The cluster that the endpoints of an import's slice are in.
pub(crate) const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
/// The value of [`causeway_inject::SIDECAR`] on the objects of an ingress.
pub(crate) const INGRESS: &str = "ingress";
/// Marks the EndpointSlices of headless Services.
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";
/// Label on every object created for an import.
pub(crate) const IMPORTED_LABEL: &str = "causeway.mesh/imported";
