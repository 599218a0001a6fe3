//! The admin API's JSON types and the context files that locate it, shared by the gateway, the
//! command line and the Kubernetes controller.
//!
//! `docs/reference/admin-api.md` lists the paths. It is generated from these types, so their doc
//! comments are written for users of the API.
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
pub mod egress;
mod error;
mod evacuations;
mod exports;
mod federation;
mod gateways;
mod history;
pub mod ingresses;
mod links;
pub mod locality;
pub mod paths;
mod revocations;
mod services;
pub mod sidecars;
mod states;
pub mod stats;
mod status;
pub mod tap;
pub mod team_access;
pub mod text;
mod tokens;
mod workloads;

pub use access::*;
pub use assignments::*;
pub use audit::*;
pub use certificate_authority::*;
pub use check::CheckResult;
pub use credentials::*;
pub use descriptions::*;
pub use documents::*;
pub use error::*;
pub use evacuations::*;
pub use exports::*;
pub use federation::*;
pub use gateways::*;
pub use history::*;
pub use links::*;
pub use revocations::*;
pub use services::*;
pub use states::*;
pub use status::*;
pub use tokens::*;
pub use workloads::WorkloadInfo;
