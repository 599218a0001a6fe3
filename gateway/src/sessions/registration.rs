//! Registration: what a workload may serve, and the row that says it does.

use super::refusal;
use super::sidecar_session::{AttachedSidecar, SidecarSession};
use crate::protocol_mismatch;
use crate::state::{GatewayState, min_enforcing_version};
use causeway_catalog::{Catalog, DeclarePorts};
use causeway_model::{PortSet, ServiceName};
use causeway_presence::{WorkloadRow, WorkloadService};
use causeway_store::ProposeError;
use causeway_wire::control::{Advice, MAX_SERVED, Register, ServedService as Served};
use causeway_wire::view::Refusal;
use std::time::Duration;

/// How long this replica may take to see a change that it just made.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

impl SidecarSession<'_> {
    pub(super) async fn register(&self, request: &Register) -> Result<(), Refusal> {
        let source = if self.assignment.instance.is_some() {
            PortSource::Controller
        } else {
            PortSource::Configuration
        };
        register(self.state, &self.sidecar, request, source).await
    }
}

/// Who says which ports a sidecar serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortSource {
    /// Whoever runs it, who is told of a mistake.
    Configuration,
    /// A controller of its platform, which changes those of the service in the same moment.
    Controller,
}

/// Checks a registration against intent and attaches the workload.
pub(super) async fn register(
    state: &GatewayState,
    sidecar: &AttachedSidecar,
    register: &Register,
    source: PortSource,
) -> Result<(), Refusal> {
    let refuse = |reason: &str, message: String| refusal(register.request, reason, message);
    if register.services.len() > MAX_SERVED {
        let message =
            format!("{} services: a workload may serve at most {MAX_SERVED}", register.services.len());
        return Err(refuse("too-many-services", message));
    }
    let catalog = state.catalog();
    if let Some(served) = register
        .services
        .iter()
        .find(|served| sidecar.protocol < min_enforcing_version(&catalog, &served.name))
    {
        return Err(refuse("sidecar-too-old", too_old_message(sidecar, &served.name)));
    }
    drop(catalog);
    for served in &register.services {
        ensure_may_serve(state, sidecar, (&served.name, &served.ports, source))
            .await
            .map_err(|(reason, message)| refuse(&reason, message))?;
    }
    let catalog = state.catalog();
    let declared = |name| catalog.service(name).map(|service| service.ports.clone()).unwrap_or_default();
    let services = register
        .services
        .iter()
        .map(|served| WorkloadService {
            name: served.name.clone(),
            ports: served.ports.as_declared(&declared(&served.name)),
            health: served.health,
        })
        .collect();
    let row = WorkloadRow {
        workload: sidecar.workload,
        identity: sidecar.identity.clone(),
        services,
        locality: register.locality.clone().unwrap_or_else(|| state.node.locality().clone()),
        weight: register.weight.clamp(1, 1000),
        overlay: register.overlay.clone(),
        release: sidecar.release.clone(),
        svid_key: sidecar.svid_keys.first().copied().unwrap_or_default(),
        older_keys: sidecar.svid_keys.iter().skip(1).copied().collect(),
        seq: 0,
        attached: true,
    };
    state.attach(row).map_err(|error| refuse(error.reason(), error.to_string()))
}

/// What whoever runs the workload should know of a registration that stands.
pub(super) fn advice(state: &GatewayState, register: &Register) -> Vec<Advice> {
    let catalog = state.catalog();
    let of_service = |served: &Served| {
        let declared = catalog.service(&served.name).map(|service| service.ports.clone()).unwrap_or_default();
        protocol_mismatch::differences(&served.name, &served.ports, &declared)
    };
    let advise = |difference: String| Advice {
        reason: protocol_mismatch::REASON.to_owned(),
        message: format!(
            "{difference}: callers go by what is declared; leave the protocol out of --serve, or change the service with `causeway apply` \
             (kind Service)"
        ),
    };
    register.services.iter().flat_map(of_service).map(advise).collect()
}

/// Why `sidecar` may not serve `name`, for which there are access policies.
pub(super) fn too_old_message(sidecar: &AttachedSidecar, name: &ServiceName) -> String {
    format!(
        "service {name} has an access policy, which the sidecar of workload {} (release {}) does not know how to enforce: update it, or set \
         the policy to dry-run",
        sidecar.workload, sidecar.release
    )
}

/// Sees to it that `sidecar` may serve `name` with `ports`. That it may not is said only when the leader knows no better.
async fn ensure_may_serve(
    state: &GatewayState,
    sidecar: &AttachedSidecar,
    served: (&ServiceName, &PortSet, PortSource),
) -> Result<(), RegisterRejection> {
    let declared = match check_service(&state.catalog(), sidecar, served) {
        Ok(declared) => declared,
        // this replica may lag behind: the token that allows it may be a moment old. Without a leader nobody knows, and a refusal
        // ends a sidecar
        Err(_) => {
            let current = state.registry.current().await.map_err(|error| registry_rejection(&error))?;
            check_service(&current, sidecar, served)?
        }
    };
    if declared {
        return Ok(());
    }
    let declare = DeclarePorts { service: served.0.clone(), ports: served.1.clone() };
    let proposed = state
        .propose(&sidecar.identity.to_string(), declare)
        .await
        .map_err(|error| registry_rejection(&error))?;
    // a replica that lags shows the ports a little later; the registration stands either way
    let _ = state.registry.wait_applied(proposed.revision, APPLY_TIMEOUT).await;
    Ok(())
}

/// Why a service cannot be registered: the stable word, and the message.
type RegisterRejection = (String, String);

fn registry_rejection(error: &ProposeError) -> RegisterRejection {
    (error.reason().to_owned(), error.to_string())
}

/// Whether `sidecar` may serve `name` with `ports`, as `catalog` has it. Returns false if the ports have to be declared first.
fn check_service(
    catalog: &Catalog,
    sidecar: &AttachedSidecar,
    (name, ports, source): (&ServiceName, &PortSet, PortSource),
) -> Result<bool, RegisterRejection> {
    catalog
        .may_serve(&sidecar.identity, name)
        .map_err(|refusal| (refusal.reason().to_owned(), refusal.to_string()))?;
    if ports.is_empty() {
        return Err((
            "ports-missing".into(),
            format!("service {name} is registered without ports: name them with --serve"),
        ));
    }
    let declared = catalog.service(name).map(|service| service.ports.clone()).unwrap_or_default();
    if declared == ports.as_declared(&declared) {
        return Ok(true);
    }
    if declared.is_empty() {
        return Ok(false);
    }
    // ports are added and removed while endpoints are replaced one by one, and those that are not replaced yet come back, too
    if source == PortSource::Controller || ports.iter().any(|port| declared.protocol(port.key()).is_some()) {
        return Ok(true);
    }
    let message = format!(
        "service {name} has ports {declared}, and workload {} serves none of them, but {ports}: correct --serve, or change the ports of the \
         service with `causeway apply` (kind Service)",
        sidecar.workload
    );
    Err(("ports-differ".into(), message))
}
