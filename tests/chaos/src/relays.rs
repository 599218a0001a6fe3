//! Lossy relays in front of a gateway.

use causeway_test_mesh::loopback;
use causeway_wan::{Direction, Impairment, Relay};
use std::net::Ipv4Addr;

/// Which packets are dropped between a gateway and the peers that dial it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lossy {
    /// No packets.
    No,
    /// Packets from the gateway.
    Sent,
    /// Packets to the gateway.
    Received,
    /// All packets.
    Both,
}

/// The relays of one gateway.
#[derive(Debug)]
pub(crate) struct Relays {
    /// For gateways of linked clusters.
    pub(crate) far: Relay,
    /// For the cluster's other gateways, and its sidecars.
    pub(crate) near: Relay,
}

impl Relays {
    /// Starts the relays in front of the gateway at `ip`.
    #[track_caller]
    pub(crate) fn start(ip: Ipv4Addr, seed: u64) -> Self {
        let relay = || {
            let listen = (loopback(), 7443).into();
            let target = (ip, 7443).into();
            Relay::start(listen, target, Impairment::CLEAR, Impairment::CLEAR, seed)
                .expect("a relay starts")
        };
        Self { far: relay(), near: relay() }
    }

    /// The flags that make a gateway advertise the relays' addresses.
    pub(crate) fn args(&self) -> impl Iterator<Item = String> {
        let addresses = [("link", &self.far), ("cluster", &self.near)];
        let args = addresses
            .map(|(of, relay)| ["--advertise".to_owned(), format!("{of}={}", relay.local_addr())]);
        args.into_iter().flatten()
    }
}

/// Sets which packets a relay drops.
pub(crate) fn lose(relay: &Relay, lossy: Lossy) {
    let cut = |lost: bool| if lost { Impairment::CUT } else { Impairment::CLEAR };
    // `Forward` is toward the gateway, and `Back` carries its replies.
    relay.set(Direction::Forward, cut(matches!(lossy, Lossy::Received | Lossy::Both)));
    relay.set(Direction::Back, cut(matches!(lossy, Lossy::Sent | Lossy::Both)));
}
