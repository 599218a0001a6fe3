//! Sessions between the gateways of a cluster, which exchange presence.

use super::connections::Frame;
use super::{Addr, World};
use crate::coverage::Sometimes;
use causeway_catalog::CommandBody;
use causeway_presence::PresenceMessage;

impl World {
    pub(crate) fn sibling_opened(&mut self, conn: usize, side: usize) {
        let [at, peer] = [side, 1 - side].map(|side| self.conn(conn).ends[side].addr);
        let now = self.now;
        let node = self.gateways[peer].node;
        self.process(at).presence.handle_peer_up(now, node);
    }

    pub(crate) fn sibling_closed(&mut self, conn: usize, side: usize) {
        let [at, peer] = [side, 1 - side].map(|side| self.conn(conn).ends[side].addr);
        let now = self.now;
        let node = self.gateways[peer].node;
        // Only the dialer sends, so only the dialer treats the sibling as down.
        if side == 0 {
            self.trace(|| format!("gateway {at} lost its sibling {peer}"));
            self.process(at).presence.handle_peer_down(now, node);
        }
    }

    pub(crate) fn sibling_heard(&mut self, conn: usize, side: usize, message: PresenceMessage) {
        let [at, peer] = [side, 1 - side].map(|side| self.conn(conn).ends[side].addr);
        let now = self.now;
        let node = self.gateways[peer].node;
        if matches!(message, PresenceMessage::Hello { .. }) {
            self.gateways[at].disk.commands.record(node, &CommandBody::announced());
            self.supersede(at, peer, self.conn(conn).ends[1 - side].process);
        }
        let presence = &mut self.process(at).presence;
        let before = presence.counters().requests;
        // Messages from a fenced or unknown sibling are ignored.
        let _ = presence.handle_message(now, node, message);
        if presence.counters().requests > before {
            self.seen.note(Sometimes::PresenceRepaired);
        }
    }

    /// Handles a sibling's hello: closes our connections to its older processes, so that they are
    /// redialed.
    fn supersede(&mut self, at: Addr, peer: Addr, process: u64) {
        for (conn, side) in self.open_at(at, false) {
            let other = &self.conn(conn).ends[1 - side];
            if side == 0 && other.addr == peer && other.process != process {
                self.close(conn, side, true);
            }
        }
    }

    /// Sends pending presence messages on the connections that this gateway dialed.
    pub(crate) fn speak_to_siblings(&mut self, at: Addr) {
        let dialled = self.open_at(at, false).into_iter().filter(|(_, side)| *side == 0);
        for (conn, side) in dialled.collect::<Vec<_>>() {
            let node = self.gateways[self.conn(conn).ends[1].addr].node;
            while let Some(message) = self.process(at).presence.poll_transmit_to(node) {
                self.send(conn, side, Frame::Rows(message));
            }
        }
    }
}
