//! Fault injection tools for testing the registry's guarantees on real processes.
//!
//! [`Fleet`] and [`Injector`] break gateways. [`Writes`], [`Requests`] and [`Watcher`] generate
//! load and record what was acknowledged. [`history`] and [`exports`] record concurrent histories
//! and specify the valid ones, and [`View`] compares gateways. The tests are in `tests/`.
//! `todc-utils` checks linearizability, with the algorithm of Wing, Gong and Lowe.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "the harness of tests: what cannot go on ends the test and says where"
)]

mod admin;
mod clients;
mod damage;
mod disk;
pub mod exports;
mod fault;
mod fleet;
mod gap;
pub mod history;
mod inject;
mod member;
mod relays;
mod requests;
mod restartable_sidecar;
mod summary;
mod view;
mod watcher;
mod writes;

pub use admin::{Admin, Answer};
pub use clients::Clients;
pub use damage::Damage;
pub use disk::SmallDisk;
pub use fault::{Kind, Plan};
pub use fleet::{Fleet, FleetBuilder};
pub use gap::{Gap, Gaps};
pub use inject::Injector;
pub use member::Member;
pub use relays::Lossy;
pub use requests::{RequestReport, Requests};
pub use restartable_sidecar::{RestartableSidecar, RestartableSidecarBuilder};
pub use summary::Summary;
pub use view::{View, wait_equal};
pub use watcher::{Watched, Watcher};
pub use writes::{Ledger, Verdict, Writes};
