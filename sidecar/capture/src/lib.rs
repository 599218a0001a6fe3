//! Captures an application's traffic and recovers its original destination.
//!
//! A privileged step runs once before the application. It turns a [`CaptureConfig`] into a
//! [`CapturePlan`] and applies it ([`install()`], [`remove()`], [`inspect()`]). The unprivileged
//! sidecar then reads each connection's [`original_destination`], receives redirected datagrams
//! ([`TransparentUdp`]) and replies to them ([`ReplySocket`]), or listens on virtual addresses
//! ([`any_ip`]).
//!
//! - `redirect` installs nftables rules and local routes for virtual addresses. All TCP and DNS,
//!   and UDP to virtual addresses, goes through the sidecar without changes to the application.
//! - `vip` installs only the local routes. The application needs a resolver that returns virtual
//!   addresses; other traffic is untouched.
//! - `listen` installs nothing. The application must use a local address for each service.
//!
//! With [`InboundMode::Redirect`], the rules also let the sidecar connect from a client's address
//! ([`SourceSelector`]) and have traffic refused ([`ClosedSet`]).
//!
//! The sidecar routes captured connections, and `causeway-dns` resolves names.

pub mod any_ip;
pub mod config;
pub mod install;
pub mod plan;

mod captured_udp;
mod closed_set;
mod error;
mod hash;
mod original_dst;
mod reply;
mod socket;
mod source_selector;
mod transparent;

pub use captured_udp::{CapturedUdp, CapturedUdpSockets};
pub use closed_set::{
    Closable, ClosedAddresses, ClosedSet, ClosedSockets, ClosedUdpPorts, SilentAddress,
};
pub use config::{
    CaptureConfig, CaptureMode, CaptureOptions, DNS_PORT, HostInfo, INBOUND_PORT, InboundMode,
    LocalHost, OUTBOUND_PORT,
};
pub use error::{CaptureError, CaptureSocketError};
pub use install::{CaptureChanges, CaptureFinding, inspect, install, install_once, remove};
pub use original_dst::original_destination;
pub use plan::CapturePlan;
pub use reply::ReplySocket;
pub use socket::has_local_route;
pub use source_selector::SourceSelector;
pub use transparent::{
    RedirectedBatch, RedirectedDatagram, TransparentUdp, bind_translated, bind_transparent,
    send_from,
};
