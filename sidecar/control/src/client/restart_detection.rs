//! Detects a gateway restart during a session. Pure.

use causeway_model::NodeId;
use causeway_transport::GatewayPathStatus;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The gateway process seen at each address that a session has used.
#[derive(Debug, Default)]
pub(super) struct RestartDetector {
    seen: BTreeMap<SocketAddr, ProcessMarker>,
    /// The cookie of the tunnel in use, if any.
    tunnel: Option<[u8; 16]>,
}

/// Identifies a gateway process: `generation` at one address, `cookie` across addresses.
#[derive(Clone, Copy, Debug)]
struct ProcessMarker {
    generation: u64,
    cookie: [u8; 16],
}

impl RestartDetector {
    /// Returns whether `node` restarted since the last call. Only the first responsive address is
    /// checked: the others are probed less often and would report the same restart later.
    pub(super) fn detect_restart(&mut self, node: NodeId, statuses: &[GatewayPathStatus]) -> bool {
        let in_use = statuses.iter().find(|status| status.node == node && status.alive);
        let Some(&GatewayPathStatus { addr, generation, cookie, over_tcp, .. }) = in_use else {
            return false;
        };
        // each tunnel is a new address for the gateway, which a session does not survive
        let tunnel = over_tcp.then_some(cookie);
        let is_first = self.tunnel.is_none() && self.seen.is_empty();
        if std::mem::replace(&mut self.tunnel, tunnel) != tunnel {
            return !is_first;
        }
        if over_tcp {
            return false;
        }
        // a process gives a socket the same cookie at all of its addresses
        let elsewhere =
            !self.seen.is_empty() && self.seen.values().all(|known| known.cookie != cookie);
        match self.seen.insert(addr, ProcessMarker { generation, cookie }) {
            Some(before) => generation > before.generation,
            None => elsewhere,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(port: u16, alive: bool, generation: u64, cookie: u8) -> GatewayPathStatus {
        GatewayPathStatus {
            over_tcp: false,
            node: NodeId(1),
            addr: SocketAddr::from(([127, 0, 0, 1], port)),
            alive,
            generation,
            cookie: [cookie; 16],
            srtt: None,
            loss: 0.0,
            last_answer: None,
        }
    }

    #[test]
    fn a_restart_is_detected_once_on_the_address_in_use() {
        let mut session = RestartDetector::default();
        let mut grown =
            |statuses: &[GatewayPathStatus]| session.detect_restart(NodeId(1), statuses);
        assert!(!grown(&[status(1, true, 4, 1), status(2, true, 2, 1)]));
        assert!(!grown(&[status(1, false, 5, 2), status(2, true, 2, 1)]), "not admitted yet");
        assert!(grown(&[status(1, true, 5, 2), status(2, true, 2, 1)]));
        assert!(!grown(&[status(1, true, 5, 2), status(2, true, 3, 2)]), "the same restart");
        assert!(
            !grown(&[status(1, true, 0, 2), status(2, true, 3, 2)]),
            "the address is a new one"
        );
        assert!(grown(&[status(1, true, 1, 3)]));
        assert!(!grown(&[]));
    }

    #[test]
    fn each_change_of_transport_or_tunnel_counts_once() {
        let udp = || status(1, true, 0, 1);
        let tunnel = |cookie| GatewayPathStatus { over_tcp: true, ..status(1, true, 0, cookie) };
        let detect = |paths: Vec<GatewayPathStatus>| -> Vec<bool> {
            let mut session = RestartDetector::default();
            paths.into_iter().map(|path| session.detect_restart(NodeId(1), &[path])).collect()
        };
        assert_eq!(detect(vec![tunnel(7), tunnel(7), tunnel(8)]), [false, false, true]);
        let there_and_back = vec![udp(), tunnel(7), tunnel(7), udp(), udp()];
        assert_eq!(detect(there_and_back), [false, true, false, true, false]);
    }

    #[test]
    fn a_restart_at_another_address_is_detected() {
        let mut session = RestartDetector::default();
        let mut grown =
            |statuses: &[GatewayPathStatus]| session.detect_restart(NodeId(1), statuses);
        assert!(!grown(&[status(1, true, 0, 1)]));
        assert!(
            !grown(&[status(1, false, 0, 1), status(2, true, 0, 1)]),
            "another address of the same process"
        );
        assert!(grown(&[status(1, false, 0, 1), status(3, true, 0, 2)]));
        assert!(!grown(&[status(3, true, 0, 2)]));
    }
}
