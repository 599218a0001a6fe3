//! Moves traffic away from zones and clusters.
//!
//! The registry holds each evacuation's progress, and the errors before it. The leader (`driver`)
//! commits the steps of the ramp. Its `supervisor` collects what this and the linked clusters see
//! (`observation`), finds the services that suffer (`detection`), and publishes their limits as
//! [assessments](super::assessments). Sidecars get the result with each offer, and decide per call.

mod baseline;
mod detection;
mod driver;
mod observation;
mod older_releases;
mod placement;
mod progress;
mod supervisor;

pub use baseline::{BASELINE_WINDOWS, error_baseline};
pub(super) use driver::run;
pub use observation::{FleetObservation, ObservedService, observe_fleet, report_to_peer, sample};
pub use older_releases::{adapt_for_older_peer, adapt_for_older_sidecar, ignores_limits};
pub use placement::{ServicePlacement, locate_all};
pub use progress::OpenCalls;
pub use supervisor::DEFAULT_ERROR_INCREASE;
