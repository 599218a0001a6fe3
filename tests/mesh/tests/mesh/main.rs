//! What a mesh of real processes must do, and what it must survive. One executable, so that its
//! tests share the cores.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test that cannot go on ends where it stands"
)]

mod access;
mod admin;
mod arrivals;
mod assigned;
mod attestation;
mod backups;
mod bounds;
mod breaking;
mod callers;
mod calls;
mod checks;
#[path = "../../../../gateway/sessions/src/tests/clouds.rs"]
mod clouds;
mod damage;
mod declared;
mod descriptions;
mod dig;
mod docs;
mod documents;
mod drains;
mod ejections;
mod end_users;
mod first_starts;
mod forwarders;
mod gateways;
mod hangs;
mod health;
mod hostile;
mod idle;
mod instances;
mod istio;
#[path = "../../../../gateway/sessions/src/tests/kubernetes.rs"]
mod kubernetes;
mod links;
mod localities;
mod members;
mod misspelled;
mod names;
mod operators;
mod outages;
mod pairs;
mod parting;
mod protocol;
mod recovery;
mod regions;
mod requests;
mod revocations;
mod roles;
mod rolling;
mod rotation;
mod routes;
mod secrecy;
mod shares;
mod spread;
mod starts;
mod streams;
mod succession;
mod tokens;
mod traffic;
mod transit;
mod upstream;
mod vips;
mod wan;
mod web;
