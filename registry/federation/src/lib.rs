//! What to tell a linked cluster, and what to believe from it.
//!
//! The core of federation, without I/O: what happens is passed in (`handle_*`) with the time of it,
//! and what to do comes back. On the telling side an [`Exporter`] numbers the exports meant for one
//! peer and cuts them into frames; each connection keeps an [`ExportCursor`] of what it has sent.
//! On the believing side [`PeerImports`] holds what one peer cluster offers, as its gateways tell
//! it, within the bounds of [`ImportRules`]; [`EndpointCache`] holds the endpoints of its services
//! in use. [`merge_offers`] joins the offers of all clusters of one name. [`PeerInstanceWatch`] and
//! [`UsedServices`] add up what the local sidecars want to hear of a peer. [`path_health`] tells
//! which directions between gateways work, and [`transit`] which clusters are reached through
//! others.
//!
//! It owns no connection, no clock and no registry: links, tokens and trust bundles are the
//! business of others.

mod digest;
mod endpoints;
mod export;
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

pub use endpoints::{CachedEndpoints, EndpointCache, EndpointChange};
pub use export::{ExportCursor, ExportOutcome, Exporter, MAX_LOG, SNAPSHOT_INTERVAL, SkippedExport};
pub use import::{
    DEFAULT_EJECT_AFTER, DigestAction, ImportChange, ImportError, ImportRules, ImportedOffer,
    StaleImportPolicy,
};
pub use interest::InterestOutcome;
pub use merge::{ConflictReason, MergedOffers, OfferConflict, PeerOffer, merge_offers};
pub use offer_validation::{OfferError, RefusedOffer};
pub use peer::{DigestOutcome, MAX_PEER_NODES, PeerImports};
pub use watch::{PeerInstanceWatch, UsedServices};

use std::time::Duration;

/// How often a speaker sends its digest on every connection: several fit into [`IDLE_TIMEOUT`]. The
/// first one follows the answer to the hello at once, because it is what confirms a resumed copy
/// that has nothing to catch up on.
pub const DIGEST_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that said nothing for this long is silent. A peer all of whose connections are silent or closed is stale.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
