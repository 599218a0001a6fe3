//! Starts the parts that depend on the platform's addresses.

use crate::config::{AddressSource, SidecarConfig};
use crate::inbound::PlatformCallers;
use crate::outbound::RegistryAddresses;
use crate::peer::own_addresses;
use causeway_capture::ClosedAddresses;
use causeway_control::{ControlClient, PlacementStatus, saved_address_summary};
use causeway_runtime::Tasks;
use std::io;
use std::net::SocketAddr;

/// The lookup of addresses in the registry, if it is configured.
pub(super) fn registry(config: &SidecarConfig) -> Option<RegistryAddresses> {
    (config.capture.addresses == AddressSource::Registry).then(|| {
        RegistryAddresses::new(
            config.state_dir.as_deref().and_then(saved_address_summary),
            own_addresses(config.overlay, &[]).iter().map(SocketAddr::ip).collect(),
            config.limits.connect_timeout.get(),
        )
    })
}

/// Waits for the workload's zone, which the data path and the exporters read only once.
pub(super) async fn wait_for_placement(config: &SidecarConfig, control: &ControlClient) {
    if config.capture.addresses == AddressSource::Registry {
        let mut placement = control.addresses().placement();
        let known = placement.wait_for(|status| *status != PlacementStatus::Pending);
        if tokio::time::timeout(config.limits.connect_timeout.get(), known).await.is_err() {
            tracing::debug!("starting before a gateway has sent the workload's zone");
        }
    }
}

/// The lookup of clients in the registry, if it is configured.
pub(super) fn callers(config: &SidecarConfig, control: &ControlClient) -> Option<PlatformCallers> {
    let control = control.clone();
    (config.capture.addresses == AddressSource::Registry).then(|| PlatformCallers {
        cluster: control.cluster().id,
        source_address: config.inbound.source_address,
        placement: control.addresses().placement(),
        watch: Box::new(move |query| control.addresses().watch(query)),
    })
}

/// Takes over the addresses to which the kernel refuses connections. This opens those of the
/// previous process, so it must not wait for a gateway.
pub(super) fn closed(config: &SidecarConfig) -> Option<ClosedAddresses> {
    let is_used = config.capture.addresses == AddressSource::Registry
        && config.capture.capture == causeway_capture::CaptureMode::Redirect;
    if !is_used {
        return None;
    }
    let state_dir = config.state_dir.as_deref()?;
    ClosedAddresses::open(state_dir).inspect_err(warn_not_closed).ok()
}

/// Keeps the addresses of Services without endpoints closed.
pub(super) fn keep_closed(kernel: Option<ClosedAddresses>, control: &ControlClient, tasks: &Tasks) {
    let Some(mut kernel) = kernel else { return };
    let mut closed = control.addresses().closed();
    let stop = tasks.token();
    closed.mark_changed();
    tasks.spawn("closed addresses", async move {
        while let Some(Ok(())) = stop.run_until_cancelled(closed.changed()).await {
            if let Err(error) = kernel.set(&closed.borrow_and_update()) {
                warn_not_closed(&error);
            }
        }
    });
}

fn warn_not_closed(error: &io::Error) {
    tracing::warn!(
        %error,
        "cannot update the capture rules: a Service without pods may look open to port checks"
    );
}
