//! The layers of the workspace, as a table, and what breaks it.
//!
//! The table says which crate may use which, which crate alone may use a library that the design
//! keeps in one place, and which crates are pure. `tests/layers.rs` holds the manifests and sources
//! of the workspace against it. A new crate gets a row here first.

mod cycles;
mod deploy;
mod formats;
mod imports;
mod log_events;
mod manifest;
mod modules;
mod rules;
mod signatures;
mod sources;

pub use cycles::import_cycles;
pub use deploy::{Unit, UnitError};
pub use formats::{FieldEncoding, field_layouts};
pub use log_events::{LogFields, add_log_fields};
pub use manifest::{Edge, Manifest, ManifestError, Workspace};
pub use modules::{Module, ModulePath, ModuleTree, SourceError, parse};
pub use rules::{CRATES, Crate, EXCLUSIVE, IMPURE, Violation, violations};
pub use signatures::unclear_signatures;
pub use sources::{IMPURE_CALLS, impure_calls, rust_files};
