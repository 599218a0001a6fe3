//! Core types of the mesh: names, IDs, addresses, localities, clusters, services, identities and
//! routes.
//!
//! This crate defines and validates these types. It has no I/O, clock, randomness or wire format.
//! Types are validated on construction, so every value is valid.

mod access;
pub mod account;
mod address;
mod attestor;
mod backoff;
mod bounded;
pub mod capture;
mod cluster;
mod cluster_labels;
mod cluster_selector;
mod defaults;
mod egress;
mod error;
mod evacuation;
pub mod federation;
pub mod format;
mod gateway_role;
mod hash;
mod id;
pub mod ingress;
mod interleave;
pub mod inventory;
mod locality;
mod maybe_known;
mod member;
mod name;
pub mod network_policy;
mod reason_code;
mod revocation;
pub mod route;
mod schema;
mod service;
mod spiffe;
mod spill_reason;
mod stale_policy;
mod text;
mod text_enum;
mod version;
mod vip;

pub use access::{
    AccessAction, AccessConditions, AccessHeaderName, AccessHostPattern, AccessList, AccessMode,
    AccessPolicy, AccessPort, AccessRule, AccessTarget, AccountPattern, CallerMatch, ClaimName,
    ClusterSelection, DomainPattern, DryRunRefusal, ExternalCheck, GrpcPattern, IpNetwork,
    IssuerKeys, JwksUri, KeySet, MethodName, NamePattern, NamespaceSelection, OperationMatch,
    PathPattern, PathReadings, PolicyName, PolicyTier, RequestPath, RequestPathError,
    SpiffePattern, TokenIssuer, TokenParty, ValuePattern,
};
pub use address::HostPort;
pub use attestor::{
    Admission, Attestor, AwsDocuments, ClaimValue, InstanceAttributes, KeyLocation, KeySource,
    OciIdentities, PemCertificates, Platform, PlatformIssuer, PlatformKeys, PublicKeys,
};
pub use backoff::Backoff;
pub use bounded::{BoundedU32, BoundedVec, OutOfBoundsError};
pub use cluster::{ClusterFacts, GatewayFacts};
pub use cluster_labels::ClusterLabels;
pub use cluster_selector::ClusterSelector;
pub use defaults::Defaults;
pub use egress::{EgressPolicy, EgressRule};
pub use error::ParseError;
pub use evacuation::{EvacuatedShare, EvacuatedShares, EvacuationScope};
pub use format::Since;
pub use gateway_role::GatewayRole;
pub use hash::splitmix64;
pub use id::{ClusterId, Epoch, Incarnation, NodeId, Revision, ServiceHandle, WorkloadId};
pub use interleave::interleave;
pub use locality::Locality;
pub use maybe_known::MaybeKnown;
pub use member::{InstanceDigest, MAX_CLOSED_PORTS, MAX_MEMBERS, MemberName, ServiceAddressing};
pub use name::{ClusterName, GatewayName, Label, ServiceName};
pub use reason_code::ReasonCode;
pub use revocation::{Revocation, RevokedSubject, trust_bundle_len};
pub use route::{Route, RouteName};
pub use service::{Health, PortKey, PortSet, Protocol, ServicePort, Transport};
pub use spiffe::{SpiffeId, SpiffeRole, TrustDomain};
pub use spill_reason::SpillReason;
pub use stale_policy::StalePolicy;
pub use text_enum::TextEnum;
pub use version::{Lineage, REVISION_GAP, StaleVersion, Version};
pub use vip::{Vip, VipName, VipRange};
