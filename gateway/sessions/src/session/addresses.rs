//! Sends a sidecar what the platform says about addresses and about its own instance.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_gateway_state::{ChangeTopic, PlatformView};
use causeway_inventory::InventoryChange;
use causeway_wire::addresses::AddressAnswer;
use causeway_wire::control::{ADDRESSES, MEMBER_NAMES, ToSidecar};
use std::sync::Arc;

impl SidecarSession<'_> {
    /// Sends everything again that differs, and the whole summary.
    pub(super) async fn resend_addresses(&mut self) -> Result<(), SidecarSessionError> {
        self.addresses.reset_summary();
        self.send_addresses(&InventoryChange { is_global: true, ..Default::default() }).await
    }

    /// Whether the sidecar's services must wait until the platform has reported its instance.
    pub(super) fn awaits_egress_rules(&self) -> bool {
        let identity = &self.sidecar.identity;
        let may_restrict = |instance| {
            PlatformView::read(&self.state.services, instance, identity, |view| {
                view.may_restrict_egress(identity)
            })
        };
        self.addresses.placement().is_none()
            && self.assignment.instance.as_deref().and_then(may_restrict) == Some(true)
    }

    /// Sends what `change` affects, and the answers to new queries.
    pub(super) async fn send_addresses(
        &mut self,
        change: &InventoryChange,
    ) -> Result<(), SidecarSessionError> {
        let Some(instance) = &self.assignment.instance else { return Ok(()) };
        let checks_all = change.is_global || change.instances.contains(&**instance);
        let was_placed = self.addresses.placement().is_some();
        // Only the answers show whether this is needed, and a change may arrive in between.
        self.feed.follow(ChangeTopic::Inventory, [()]);
        let messages =
            PlatformView::read(&self.state.services, instance, &self.sidecar.identity, |view| {
                let mut messages = self.addresses.updates(view, change, checks_all);
                if self.sidecar.protocol >= MEMBER_NAMES {
                    messages.extend(self.addresses.socket_changes(&view.closed_sockets()));
                }
                messages
            });
        self.feed.follow(ChangeTopic::Inventory, self.addresses.needs_all_changes().then_some(()));
        let Some(messages) = messages else {
            // without an inventory, no port is known to be closed
            let Some(opened) = self.addresses.socket_changes(&Arc::default()) else {
                return Ok(());
            };
            return self.out.send(opened).await;
        };
        if self.sidecar.protocol >= ADDRESSES {
            for mut message in messages {
                if self.sidecar.protocol < MEMBER_NAMES {
                    remove_newer_fields(&mut message);
                }
                self.out.send(message).await?;
            }
        }
        if !was_placed && self.addresses.placement().is_some() {
            // A sidecar with egress rules has ignored them.
            self.sent_services.clear();
        }
        if checks_all {
            self.send_services(self.subscribed.clone()).await?;
        }
        Ok(())
    }
}

/// Removes what a sidecar before [`MEMBER_NAMES`] cannot read.
fn remove_newer_fields(message: &mut ToSidecar) {
    match message {
        ToSidecar::Placement(placement) => placement.member_of.clear(),
        ToSidecar::Summary(update) => update.restricted_udp = None,
        ToSidecar::AddressIs(is) => {
            if let AddressAnswer::Instance { silent, .. } = &mut is.answer {
                *silent = None;
            }
        }
        _ => {}
    }
}
