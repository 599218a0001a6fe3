//! The task of a connection's flow control: its two control streams, and the periodic review.
//!
//! Each side opens its control stream before its first stripe. It announces stripes there in the
//! order in which it opens them, so stripes need no header.

use super::{FlowControl, LargePackets, MIN_STRIPE, STRIPE};
use crate::connection::close;
use crate::error::FrameError;
use crate::frames::read_frame;
use causeway_wire::data::{
    BackgroundRequest, DataMessage, LargePacketStripe, MAX_STREAM_HEADER, RedundancyRequest,
    ResetConfirmation, StripeEnd, StripeStart, TcpKeepaliveReply,
};
use causeway_wire::{CloseCode, Message};
use quinn::{Connection, ConnectionError, SendStream};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// How often the windows are reviewed while they use the budget.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum unsent messages, and announced stripes that have not arrived. A peer that follows the
/// protocol stays far below it.
pub(super) const MAX_BACKLOG: usize = 1 << 16;
/// Above the priority of all data.
const CONTROL_PRIORITY: i32 = 1;

/// A stripe and its connection, unless that has closed.
type AnnouncedStripe = (StripeStart, Option<Connection>);

impl FlowControl {
    /// Runs until the connection closes.
    pub async fn run(self: Arc<Self>, large_packets: Option<LargePackets>) {
        let (announce, announced) = mpsc::channel(MAX_BACKLOG);
        let receive = async {
            self.receive(announce).await;
            self.lock().stripe_connections.close();
        };
        let large_packets = async {
            if let Some(large_packets) = &large_packets {
                large_packets.run(&self).await
            }
            std::future::pending::<!>().await
        };
        tokio::select! {
            // what arrived before a close is still delivered
            _ = async { tokio::join!(receive, self.accept_stripes(announced)) } => {}
            never = self.send_messages() => match never {},
            never = large_packets => match never {},
            never = self.review_periodically() => match never {},
        }
        let mut state = self.lock();
        state.closed = true;
        state.stripe_connections.close();
        state.resets.close();
        state.keepalives.close();
        state.outbound.clear();
        state.credits.wake_all();
        state.inbound.values_mut().for_each(super::InboundTransfer::wake);
    }

    /// Makes both sides send their small packets twice, or only this side if the peer cannot.
    pub fn request_redundancy(&self) {
        if self.congestion.enable_redundancy() && self.peer_stripes {
            self.send(&mut self.lock(), RedundancyRequest);
        }
    }

    /// Makes both sides yield to other traffic. The peer must have listed background services.
    pub fn request_background(&self, dscp: u8) {
        if self.congestion.set_background(dscp) {
            self.send(&mut self.lock(), BackgroundRequest { dscp });
        }
    }

    async fn review_periodically(&self) -> ! {
        loop {
            self.review_due.notified().await;
            while self.review(Instant::now()) {
                tokio::time::sleep(REVIEW_INTERVAL).await;
            }
        }
    }

    /// Opens the control stream when it is first needed, and sends the outbox on it.
    async fn send_messages(&self) -> ! {
        self.outbox_filled.notified().await;
        // an error means that the connection is closed, which `receive` notices too
        if let Ok(stream) = self.connection.open_uni().await {
            self.lock().control_opened();
            // boxed, because most connections never get here
            let Err(error) = Box::pin(self.write_outbox(stream)).await;
            tracing::debug!(%error, "the flow control stream ended");
        }
        std::future::pending().await
    }

    async fn write_outbox(&self, mut stream: SendStream) -> Result<!, FrameError> {
        stream.set_priority(CONTROL_PRIORITY)?;
        loop {
            let messages = std::mem::take(&mut self.lock().outbox);
            for message in messages {
                stream.write_chunk(message.to_frame()?).await?;
            }
            self.outbox_filled.notified().await;
        }
    }

    /// Handles the peer's messages. Passes on each announced stripe.
    async fn receive(&self, announce: mpsc::Sender<AnnouncedStripe>) {
        // a stream with the server's early hello may come before the control stream
        while let Ok(mut stream) = self.connection.accept_uni().await {
            let violation = loop {
                match read_frame(&mut stream, MAX_STREAM_HEADER).await {
                    Ok(DataMessage::EarlyHello(_)) => break None,
                    Ok(message) => {
                        if let Err(violation) = self.handle(&message, &announce) {
                            break Some(violation.to_owned());
                        }
                    }
                    Err(FrameError::Connection(_)) => return,
                    Err(error) => break Some(error.to_string()),
                }
            };
            if let Some(violation) = violation {
                let text = format!("invalid flow control stream: {violation}");
                return close(&self.connection, CloseCode::ProtocolViolation, &text);
            }
        }
    }

    fn handle(
        &self,
        message: &DataMessage,
        announce: &mpsc::Sender<AnnouncedStripe>,
    ) -> Result<(), &'static str> {
        let state = &mut *self.lock();
        match *message {
            DataMessage::StreamCredit(credit) => {
                state.peer_stripe_size = credit.stripe_size.clamp(MIN_STRIPE, STRIPE);
                state.credits.is_strict = credit.is_strict;
                state.credits.set_limit(credit.stream, credit.limit);
            }
            DataMessage::StripeGrant(grant) => {
                if state.on_grant(&grant) {
                    // the control stream must be open before the first stripe
                    self.outbox_filled.notify_one();
                    self.apply_send_window(state);
                    self.review_due.notify_one();
                } else {
                    self.send(state, StripeEnd { stream: grant.stream });
                }
            }
            DataMessage::StripeStart(start)
            | DataMessage::LargePacketStripe(LargePacketStripe { start }) => {
                if let Some(transfer) = state.inbound.get_mut(&start.stream) {
                    transfer.on_start()?;
                }
                let connection = match message {
                    DataMessage::StripeStart(_) => Some(self.connection.clone()),
                    _ => state.stripe_connections.receiving.clone(),
                };
                announce.try_send((start, connection)).map_err(|_| "too many stripes")?;
            }
            DataMessage::StripeEnd(StripeEnd { stream }) => {
                let reply =
                    state.inbound.get_mut(&stream).and_then(|transfer| transfer.on_end(stream));
                reply.into_iter().for_each(|reply| self.send(state, reply));
            }
            DataMessage::StripeClose(close) => {
                if let Some(transfer) = state.outbound.remove(&close.stream) {
                    transfer.on_close(close.code);
                    self.apply_send_window(state);
                }
            }
            DataMessage::TcpResetNotice(notice) => {
                state.resets.on_notice(notice.stream);
                self.send(state, ResetConfirmation);
            }
            DataMessage::ResetConfirmation(_) => state.resets.on_confirmation(),
            DataMessage::TcpKeepaliveQuery(query) => {
                let is_enabled = state.keepalives.own.contains(&query.stream);
                self.send(state, TcpKeepaliveReply { is_enabled });
            }
            DataMessage::TcpKeepaliveReply(reply) => state.keepalives.on_reply(reply.is_enabled),
            DataMessage::Backlog(_) => state.backlog.on_notice(),
            DataMessage::Background(request) => _ = self.congestion.set_background(request.dscp),
            DataMessage::Redundancy(_) => _ = self.congestion.enable_redundancy(),
            DataMessage::LargePacketRequest(_) => self.demand.requested.notify_one(),
            DataMessage::LargePacketEnd(_) => state.stripe_connections.on_end(),
            DataMessage::LargePacketOffer(_) | DataMessage::LargePacketBinding(_) => {
                state.stripe_connections.on_reply(message);
            }
            _ => return Err("unexpected message"),
        }
        if state.outbox.len() > MAX_BACKLOG {
            Err("the peer does not read replies")
        } else {
            Ok(())
        }
    }

    /// Hands each announced stripe to its transfer. Dropping a stripe without one stops it.
    async fn accept_stripes(&self, mut announced: mpsc::Receiver<AnnouncedStripe>) {
        while let Some((StripeStart { stream, offset }, connection)) = announced.recv().await {
            let stripe = match connection {
                Some(connection) => connection.accept_uni().await,
                None => Err(ConnectionError::Reset),
            };
            let state = &mut *self.lock();
            let transfer = state.inbound.get_mut(&stream);
            if let Some(reply) =
                transfer.and_then(|transfer| transfer.on_stripe(stream, offset, stripe))
            {
                self.send(state, reply);
            }
        }
    }
}
