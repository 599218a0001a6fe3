//! The send path: forwards each transmit to the next hop for its destination connection ID.

use super::Inner;
use super::batch::datagrams_per_call;
use causeway_wire::Cid;
use causeway_wire::packet::dcid;
use quinn_udp::Transmit;
use std::io;
use std::net::SocketAddr;

impl Inner {
    /// Sends a transmit from quinn. The only error is `WouldBlock`, before anything was sent: quinn
    /// would close the connection on any other, and probes detect failed paths.
    #[inline]
    pub(super) fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let contents = transmit.contents;
        let size = transmit.segment_size.unwrap_or(contents.len()).max(1);
        let datagrams = contents.len().div_ceil(size) as u64;
        let table = self.table.load();
        let Some(hop) = dcid(contents).and_then(|id| table.select_hop(&Cid(*id))) else {
            self.metrics.unrouted.inc_by(datagrams);
            return Ok(());
        };
        if hop.touch(self.clock()) {
            self.wake.notify_one();
        }
        if self.send_batch(transmit, hop.addr, size)? {
            self.metrics.sent_datagrams.inc_by(datagrams);
            self.metrics.sent_bytes.inc_by(contents.len() as u64);
            if hop.is_direct() {
                self.metrics.direct_datagrams.inc_by(datagrams);
            }
        }
        Ok(())
    }

    /// Sends a batch in as many calls as needed. Returns `false` if part of it was dropped. A full
    /// socket after the first call drops the rest, because a retry would resend the beginning.
    fn send_batch(&self, transmit: &Transmit<'_>, to: SocketAddr, size: usize) -> io::Result<bool> {
        let bytes_per_call = datagrams_per_call(size) * size;
        if transmit.contents.len() > bytes_per_call {
            self.metrics.send_split.inc();
        }
        for (call, contents) in transmit.contents.chunks(bytes_per_call).enumerate() {
            let segment_size = (contents.len() > size).then_some(size);
            let part = Transmit {
                destination: to,
                ecn: transmit.ecn,
                contents,
                segment_size,
                src_ip: None,
            };
            match self.io.send(|socket| self.state.send(socket.into(), &part)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.metrics.send_would_block.inc();
                    return if call == 0 { Err(error) } else { Ok(false) };
                }
                Err(error) => {
                    tracing::debug!(%error, %to, "send failed");
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
