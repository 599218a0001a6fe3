//! The Kubernetes controller. One runs in each gateway pod and uses only that gateway's admin API.
//!
//! | what | where |
//! | --- | --- |
//! | the tasks of each command | `process.rs` |
//! | whether the gateway joins, resumes or creates the cluster | `gateway_startup.rs` |
//! | which services pods serve | `pods.rs` computes, `assignments.rs` watches and sends |
//! | sidecar injection | `injection_webhook.rs`, `admission_cache.rs`, `webhook_certificate.rs` |
//! | join tokens for additional gateways | `gateway_join.rs` |
//! | the admin API for teams | `team_access.rs` |
//! | the gateway's addresses for other clusters | `external_addresses.rs` |
//! | imported services for pods without sidecars | `imports.rs`, `clusterset.rs` |
//! | capture rules for unprivileged pods | `node_agent.rs` |
//! | policies, routes, exports and links as objects | `resources.rs`, `validating_webhook.rs` |
//! | Gateways, their routes and their Deployments | `ingress.rs` |
//! | each namespace's share of the limits, and what exceeds it | `quota.rs`, `rejections.rs` |
//! | leader election and the leader's tasks | `leader.rs` |
//!
//! The registry remains the mesh's source of truth. If the API server is down, the mesh keeps its
//! last state.

#![forbid(unsafe_code)]

mod admin;
mod admission_cache;
mod api_client;
mod assignments;
mod backup_secrets;
mod clusterset;
mod config;
mod domain;
mod dropped_fields;
mod error_chain;
mod events;
mod external_addresses;
mod gateway_join;
mod gateway_startup;
mod imports;
mod ingress;
mod injection_webhook;
mod install_scope;
mod inventory;
mod kinds;
mod labels;
mod leader;
mod list_tracker;
mod meshed_services;
mod node_agent;
mod object_key;
mod pending_restore;
mod pods;
mod preview_webhook;
mod process;
mod quorum;
mod quota;
mod reconcile;
mod rejections;
mod resources;
mod retry;
mod secrets;
mod server;
mod socket_buffers;
mod team_access;
mod token_review;
mod validating_webhook;
mod webhook_certificate;

pub use config::{ControllerConfig, GrantPolicy, Installation};
pub use domain::cluster_domain;
pub use external_addresses::{GatewayExposure, NodeAddressType};
pub use gateway_startup::{GatewayPrepareError, PrepareConfig};
pub use ingress::IngressTemplate;
pub use process::{ControllerError, agent, prepare, run};
pub use socket_buffers::raise_socket_buffers;
