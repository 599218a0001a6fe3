//! An in-process WAN emulator: a UDP relay that delays, drops, rate-limits and cuts traffic between
//! two addresses.
//!
//! It replaces netem where the kernel lacks it, and needs no privileges. A [`Relay`] listens on one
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
mod pipe;
mod relay;
mod units;
mod worker;

pub use error::RelayError;
pub use impairment::{Direction, Impairment};
pub use pipe::Counters;
pub use relay::Relay;
pub use units::{UnitError, parse_bytes, parse_loss, parse_rate};
