//! Moves traffic away from zones and clusters.
//!
//! The registry holds each evacuation's progress, and the errors before it. The leader (`driver`)
//! commits the steps of the ramp, collects what this and the linked clusters see (`observation`),
//! and judges it (`rollback`). Sidecars get the progress with each offer, and decide per call.

mod driver;
mod observation;
mod older_releases;
mod placement;
mod rollback;

pub(super) use driver::run;
pub use observation::{FleetObservation, ObservedService, observe_fleet, report_to_peer};
pub use older_releases::{adapt_for_older_peer, adapt_for_older_sidecar};
pub use placement::{ServicePlacement, locate_services};
pub use rollback::{BASELINE_WINDOWS, error_baseline};
