//! Handles a sidecar's virtual address requests.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_gateway_state::{RequestError, VipOutcome, VipWaiter};
use causeway_model::{ReasonCode, VipName};
use causeway_wire::control::{AskVip, FindVip, MAX_PENDING_VIP_REQUESTS, VipIs};
use tokio::sync::mpsc;

/// A session's requests that are waiting for the registry.
#[derive(Default)]
pub(super) struct PendingVipRequests {
    count: usize,
    /// Exists only while requests are waiting, because a channel takes several kilobytes.
    replies: Option<(mpsc::Sender<VipOutcome>, mpsc::Receiver<VipOutcome>)>,
}

impl PendingVipRequests {
    /// The next reply, or `None` if no request is waiting. Cancel safe.
    pub(super) async fn next_reply(&mut self) -> Option<VipOutcome> {
        if self.count == 0 {
            self.replies = None;
        }
        self.replies.as_mut()?.1.recv().await
    }
}

impl SidecarSession<'_> {
    /// Replies immediately, or queues an allocation without blocking the session.
    pub(super) async fn handle_vip_request(
        &mut self,
        AskVip { request, name }: AskVip,
    ) -> Result<(), SidecarSessionError> {
        let result = match self.state.vips.vip(&name) {
            Ok(Some(vip)) => Ok(VipIs { request, name, vip }),
            Ok(None) => match self.queue_vip_request(request, name) {
                Ok(()) => return Ok(()),
                Err(refused) => Err(refused),
            },
            Err(refused) => Err(refused),
        };
        self.out.reply(request, result).await
    }

    pub(super) async fn find_vip(
        &mut self,
        FindVip { request, vip }: FindVip,
    ) -> Result<(), SidecarSessionError> {
        let found = self.state.vips.vip_name(vip).map(|name| VipIs { request, name, vip });
        self.out.reply(request, found).await
    }

    /// Sends the result of a queued request.
    pub(super) async fn handle_vip_reply(
        &mut self,
        reply: VipOutcome,
    ) -> Result<(), SidecarSessionError> {
        self.vips.count = self.vips.count.saturating_sub(1);
        let VipOutcome { request, name, vip } = reply;
        self.out.reply(request, vip.map(|vip| VipIs { request, name, vip })).await
    }

    fn queue_vip_request(&mut self, request: u32, name: VipName) -> Result<(), RequestError> {
        if self.vips.count >= MAX_PENDING_VIP_REQUESTS {
            let message = format!(
                "{MAX_PENDING_VIP_REQUESTS} virtual address requests from this sidecar are waiting \
                 for the registry: try again later"
            );
            return Err(RequestError::new(ReasonCode::Overloaded, message));
        }
        let (reply, _) =
            self.vips.replies.get_or_insert_with(|| mpsc::channel(MAX_PENDING_VIP_REQUESTS));
        self.state.vips.allocate_vip(name, VipWaiter { request, reply: reply.clone() })?;
        self.vips.count += 1;
        Ok(())
    }
}
