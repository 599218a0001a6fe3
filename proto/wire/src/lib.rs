//! Wire formats: connection IDs, packet headers, probes, control messages, join tokens and close
//! codes.
//!
//! This crate defines layouts and parsing, and checks bounds before allocating. It has no sockets,
//! clock or randomness. Only [`codec`] uses the serialization library directly.

pub mod addresses;
pub mod cid;
pub mod close;
pub mod codec;
pub mod control;
pub mod data;
pub mod datagram;
pub mod envelope;
pub mod evacuation;
pub mod evidence;
pub mod federation;
pub mod fragment;
mod invite;
pub mod join_token;
pub mod link;
mod mac;
pub mod packet;
pub mod peer;
pub mod probe;
pub mod telemetry;
pub mod view;

pub use cid::{Cid, CidKey, CidKeys, CidKind};
pub use close::CloseCode;
pub use codec::{CodecError, Frame, FrameDecoder, Message};
pub use envelope::Envelope;
pub use invite::InviteError;
pub use mac::{derive_key, mac_tag, verify_tag};

/// The ALPN names (RFC 7301) of the mesh's QUIC protocols.
pub mod alpn {
    /// Between the gateways of one cluster: Raft, presence, forwarded writes.
    pub const RAFT: &[u8] = b"causeway-raft/1";
    /// Between gateways of linked clusters.
    pub const LINK: &[u8] = b"causeway-link/1";
    /// Between a sidecar and its gateways.
    pub const CTL: &[u8] = b"causeway-ctl/1";
    /// Datagrams in TLS over TCP, to a gateway. The only protocol here that is not QUIC.
    pub const TUNNEL: &[u8] = b"causeway-tunnel/1";
    /// Between sidecars, end to end.
    pub const DATA: &[u8] = b"causeway-data/1";
}
