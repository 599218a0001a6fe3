//! Records stored in the catalog.

mod audit;
mod cluster;
mod evacuation;
mod federation;
mod link;
mod route;
mod service;
mod token;
mod trust;

pub use audit::AuditEntry;
pub use cluster::{CaState, ClusterState, SealRotation, StagedCa};
pub use evacuation::EvacuationRecord;
pub use federation::{FederationRecord, MemberStanding};
pub use link::{InviteRecord, InviteState, LinkRecord};
pub use route::RouteRecord;
pub use service::{ExportRecord, ServiceRecord};
pub use token::TokenRecord;
pub use trust::RevocationRecord;
