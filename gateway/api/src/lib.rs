//! The admin API's JSON types and the context files that locate it, shared by the gateway, the
//! command line and the Kubernetes controller.
//!
//! | method and path | body or query | response |
//! | --- | --- | --- |
//! | `GET /v1/status` | | [`StatusResponse`] |
//! | `GET /v1/services` | [`ServiceQuery`] | [`ServicePage`] |
//! | `GET /v1/services?watch=true` | [`ServiceQuery`] | lines of [`ServiceEvent`] |
//! | `GET /v1/services/SERVICE.NAMESPACE` | | [`ServiceDetail`] |
//! | `GET /v1/resolve/SERVICE.NAMESPACE` | | [`ServiceInfo`] |
//! | `GET /v1/workloads` | | list of [`WorkloadInfo`] |
//! | `GET /v1/gateways` | | list of [`GatewayDetail`] |
//! | `GET /v1/gateways/NODE` | | [`GatewayDetail`] |
//! | `DELETE /v1/gateways/NODE` | | `{}` |
//! | `PUT /v1/gateways/NODE/drain` | [`DrainRequest`] | [`GatewayDetail`] |
//! | `PUT /v1/advertised` | [`AdvertiseRequest`] | `{}` |
//! | `GET /v1/tokens` | | list of [`TokenInfo`] |
//! | `POST /v1/tokens` | [`CreateTokenRequest`] | [`CreatedToken`] |
//! | `DELETE /v1/tokens/ID` | | `{}` |
//! | `GET /v1/links` | | list of [`LinkInfo`] |
//! | `GET /v1/links/CLUSTER` | | [`LinkInfo`] |
//! | `DELETE /v1/links/CLUSTER` | | `{}` |
//! | `PUT /v1/links/CLUSTER/pause` | [`PauseRequest`] | [`LinkInfo`] |
//! | `PUT /v1/links/CLUSTER/policy` | [`LinkPolicyRequest`] | [`LinkInfo`] |
//! | `POST /v1/links/invite` | [`InviteRequest`] | [`CreatedToken`] |
//! | `POST /v1/links/accept` | [`AcceptInviteRequest`] | [`LinkInfo`] |
//! | `GET /v1/exports` | | list of [`ExportInfo`] |
//! | `GET /v1/exports?consistent=true` | | the same, with all earlier changes |
//! | `PUT /v1/exports/SERVICE` | [`ExportRequest`] | [`ExportInfo`] |
//! | `DELETE /v1/exports/SERVICE?from=CLUSTER` | | `{}` |
//! | `GET /v1/backup` | | a file for `causeway restore` |
//! | `GET /v1/ca` | | [`CaInfo`] |
//! | `POST /v1/ca/rotate` | [`RotateRequest`] | [`RotateResponse`] |
//! | `POST /v1/ca/activate` | | `{}` |
//! | `DELETE /v1/ca/roots/FINGERPRINT` | | `{}` |
//! | `GET /v1/revocations` | | list of [`RevocationInfo`] |
//! | `POST /v1/revocations` | [`RevokeRequest`] | list of new [`RevocationInfo`] |
//! | `DELETE /v1/revocations?subject=SUBJECT` | | `{}` |
//! | `GET /v1/check` | | list of [`CheckResult`] |
//! | `GET /v1/diagnose` | | [`diagnosis::Diagnosis`] |
//! | `GET /v1/stats` | [`stats::StatsQuery`] | [`stats::StatsResponse`] |
//! | `GET /v1/stats/SERVICE.NAMESPACE` | `window` | [`stats::ServiceActivity`] |
//! | `GET /v1/edges` | [`stats::StatsQuery`] | [`stats::EdgesResponse`] |
//! | `GET /v1/tap` | [`tap::TapQuery`] | [`tap::TapPage`] |
//! | `GET /v1/sidecars` | | list of [`sidecars::SidecarInfo`] |
//! | `PUT /v1/log-level` | [`sidecars::LogLevelRequest`] | [`sidecars::LogLevelResponse`] |
//! | `GET /v1/trace-path` | [`paths::TracePathQuery`] | [`paths::PathTrace`] |
//! | `POST /v1/links/CLUSTER/bench` | [`paths::LinkBenchRequest`] | [`paths::LinkBenchResult`] |
//! | `GET /v1/audit` | [`AuditQuery`] | list of [`AuditEntryInfo`], newest first |
//! | `GET /v1/credentials` | | list of [`CredentialInfo`] |
//! | `POST /v1/credentials` | [`CreateCredentialRequest`] | [`CreatedCredential`] |
//! | `DELETE /v1/credentials/NAME` | | `{}` |
//! | `POST /v1/access/test` | [`AccessTestRequest`] | [`AccessTestResponse`] |
//! | `GET /v1/access/report` | | [`AccessReport`] |
//! | `POST /v1/apply` | [`ApplyRequest`] | [`ApplyResponse`], or [`ApplyProblem`] on failure |
//! | `PUT, PATCH /v1/assignments` | [`AssignmentsRequest`] | `{}` |
//! | `GET /v1/descriptions` | | [`PeerDescriptions`] |
//! | `PUT /v1/descriptions` | [`DescriptionsRequest`] | `{}` |
//! | `GET /v1/resources/KIND` | [`ResourceQuery`] | [`ResourcePage`] |
//! | `GET /v1/resources/KIND/NAME` | | [`ResourceDocument`] |
//! | `DELETE /v1/resources/KIND/NAME` | | `{}` |
//!
//! Every request needs `Authorization: Bearer CREDENTIAL`. Requests that the credential's role does
//! not allow get status 403. A failed request returns an [`ApiProblem`] with a 4xx or 5xx status.
//! Bodies are limited to 64 KiB, or 16 MiB for apply, assignments and descriptions.

mod access;
mod assignments;
mod audit;
mod certificate_authority;
pub mod check;
pub mod context;
mod credentials;
mod descriptions;
pub mod diagnosis;
mod documents;
mod error;
mod exports;
mod gateways;
mod links;
pub mod paths;
mod revocations;
mod services;
pub mod sidecars;
pub mod stats;
mod status;
pub mod tap;
pub mod text;
mod tokens;
mod workloads;

pub use access::{
    AccessReport, AccessRuleRef, AccessTestDecision, AccessTestRequest, AccessTestResponse,
    DryRunPolicyInfo, DryRunRefusalInfo, HttpTestRequest,
};
pub use assignments::{AssignmentsRequest, ListenerAssignment, PortAssignment, ServiceAssignment};
pub use audit::{AuditEntryInfo, AuditQuery};
pub use certificate_authority::{CaInfo, CaRootInfo, RotateRequest, RotateResponse};
pub use check::CheckResult;
pub use credentials::{CreateCredentialRequest, CreatedCredential, CredentialInfo};
pub use descriptions::{DescriptionsRequest, PeerDescriptions};
pub use documents::{
    API_VERSION, AppliedDocument, ApplyAction, ApplyProblem, ApplyProgress, ApplyRequest,
    ApplyResponse, DocumentError, FieldChange, KindInfo, MAX_DOCUMENTS, ResourceDocument,
    ResourceMetadata, ResourcePage, ResourceQuery,
};
pub use error::{ApiProblem, ApiWarning};
pub use exports::{ExportInfo, ExportRequest};
pub use gateways::{AdvertiseRequest, DrainRequest, GatewayDetail};
pub use links::{
    AcceptInviteRequest, InviteRequest, LinkGatewayInfo, LinkInfo, LinkPathInfo, LinkPolicyRequest,
    PauseRequest,
};
pub use revocations::{RevocationInfo, RevokeRequest};
pub use services::{
    EndpointInfo, ExcludedOffer, OfferDetail, OfferHealth, OfferInfo, OfferOrigin, PathGateway,
    ServiceDetail, ServiceEvent, ServiceInfo, ServiceLink, ServiceOrder, ServicePage, ServiceQuery,
    ServiceSortKey, ServiceVip,
};
pub use status::{LinkSummary, PacketTotals, RegistryInfo, StatusResponse};
pub use tokens::{CreateTokenRequest, CreatedToken, MAX_TOKEN_USES, TokenInfo};
pub use workloads::WorkloadInfo;
