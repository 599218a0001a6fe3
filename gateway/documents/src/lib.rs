//! Desired state as declarative documents: their kinds and schemas, validation, and planning.
//!
//! [`check_documents`] validates documents without a cluster. A [`DocumentBatch`] also compares
//! them with a catalog and returns the steps that apply them. Nothing here changes a cluster: the
//! admin API executes the steps.

mod decode;
mod deleted_status;
mod diff;
mod encoded;
mod federation_entry;
mod format_hints;
mod json_size;
mod kind;
mod kinds;
pub mod kubernetes;
mod plan;
mod plan_order;
mod planner;
mod schema;
mod simulation;
mod string_values;
mod unset_fields;
mod validation;

pub use deleted_status::{restore_status, status_to_keep};
pub use diff::diff_fields;
pub use encoded::EncodedDocument;
pub use federation_entry::FederationEntry;
pub use json_size::JsonSize;
pub use kind::{KindScope, ResourceError, StoredKind};
pub use kinds::{
    ALL_CLUSTERS, kinds, stored_kind, stored_kinds, target_clusters, unknown_kind_message,
};
pub use plan::{DocumentPlan, PlanContext, PlanStep, ResourceDeletion, StepAction};
pub use plan_order::apply_order;
pub use planner::{DocumentBatch, check_documents};
pub use simulation::{refused_deletion, simulate};
pub use unset_fields::{UNSET_FIELD_RULE, first_unset_field, is_unset};
pub use validation::ValidationReport;
