//! A WAN emulator that delays, drops, reorders, rate-limits and cuts traffic. It replaces netem
//! where the kernel lacks it.
//!
//! An [`EmulatedLink`] carries all IPv4 traffic between two network namespaces, and needs root. A
//! [`Relay`] carries only UDP, and needs no privileges. It listens on one
//! address and forwards to one target. As in a NAT, each source address gets its own upstream
//! socket, so replies reach the right client and a gateway's source ports stay distinct. Each
//! direction has its own [`Impairment`], which can be changed under traffic, and its own seeded
//! random generator: what happens to the n-th datagram depends only on the seed and the settings.
//!
//! The relay is independent of QUIC and the mesh, and does not preserve ECN marks.

mod batch;
mod error;
mod flows;
mod impairment;
mod link;
mod pipe;
mod relay;
mod units;
mod worker;

pub use error::RelayError;
pub use impairment::{Direction, Impairment};
pub use link::{EmulatedLink, LINK_DEVICE};
pub use pipe::Counters;
pub use relay::Relay;
pub use units::{UnitError, parse_bytes, parse_loss, parse_rate};
