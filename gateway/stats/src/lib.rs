//! Time series of a cluster's traffic, in bounded memory. Pure.
//!
//! [`TrafficStore`] adds up the reports of sidecars by edge and by endpoint. [`TapLog`] keeps the
//! latest individual records. Times are seconds of a clock that never goes back.

mod limits;
mod outside_log;
mod packed;
mod series;
mod store;
mod tap_log;
mod transfer_key;

pub use outside_log::{OutsideEntry, OutsideLog};
pub use series::{FINE_STEP, MAX_WINDOW, Resolution, Span};
pub use store::{EdgeKey, EndpointKey, Reporter, TrafficStore};
pub use tap_log::{LoggedEvent, TapLog};
pub use transfer_key::{TransferEnd, TransferKey};
