//! Links: what is exported to a linked cluster and what is imported from it.
//!
//! This crate does no I/O: `handle_*` methods take events with their time and return actions.
//!
//! On the sending side, an [`Exporter`] versions the exports for one peer and splits them into
//! frames, and each connection tracks its progress in an [`ExportCursor`]. On the receiving side,
//! [`PeerImports`] holds one peer's offers within the limits of [`ImportRules`], and
//! [`EndpointCache`] holds the endpoints of its services in use. [`merge_by_link_order`] combines
//! all clusters' offers for one name. [`PeerInstanceWatch`] and [`UsedServices`] aggregate local
//! sidecars' subscriptions. [`path_health`] detects which directions between gateways work, and
//! [`transit`] computes routes through other clusters. [`StatementGossip`] exchanges the statements
//! that define a federation's members.
//!
//! Connections, clocks, links, tokens and trust bundles belong to other crates.

mod digest;
mod endpoints;
mod export;
mod gossip;
mod import;
mod interest;
mod merge;
mod offer_set;
mod offer_validation;
mod packed_offer;
pub mod path_health;
mod peer;
pub mod transit;
mod watch;

pub use endpoints::{EndpointCache, EndpointChange};
pub use export::{
    ExportCursor, ExportOutcome, Exporter, MAX_LOG, SNAPSHOT_INTERVAL, SkippedExport,
};
pub use gossip::StatementGossip;
pub use import::{
    DigestAction, ImportChange, ImportError, ImportRules, ImportedOffer, MAX_PEER_NODES,
    SnapshotFetch,
};
pub use interest::{InterestIndex, InterestOutcome};
pub use merge::{ConflictReason, MergedOffers, OfferConflict, PeerOffer, merge_by_link_order};
pub use offer_validation::{OfferError, RefusedOffer};
pub use peer::{DigestOutcome, PeerImports};
pub use watch::{PeerInstanceWatch, UsedServices};

use std::time::Duration;

/// How often a digest is sent on each connection; several fit into [`IDLE_TIMEOUT`]. The first one
/// immediately follows the hello response, because it confirms a resumed copy that is already up to
/// date.
pub const DIGEST_INTERVAL: Duration = Duration::from_secs(1);
/// A connection with no frames for this long is unresponsive. A peer is stale when all its
/// connections are unresponsive or closed.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
