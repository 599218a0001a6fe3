//! Checks what a workload may serve and records its presence row.

use crate::attached_sidecar::AttachedSidecar;
use causeway_catalog::{Catalog, DeclarePorts};
use causeway_gateway_state::restore::recent_restore;
use causeway_gateway_state::{
    ClusterReplica, GatewayState, LiveWorkloads, RequestError, min_enforcing_version,
    protocol_mismatch,
};
use causeway_model::{
    Defaults, InstanceDigest, MAX_CLOSED_PORTS, ReasonCode, ServiceName, SpiffeRole,
};
use causeway_presence::{WorkloadRow, WorkloadService};
use causeway_wire::control::{Advice, MAX_SERVED, Register, ServedService};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long to wait for this replica to apply a change it just proposed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The format in which presence has member names.
const MEMBER_FORMAT: u16 = 5;

/// Where a sidecar's served ports come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortSource {
    /// Its own configuration. A mismatch is reported as an error.
    Configuration,
    /// A platform controller, which changes the service's ports at the same time.
    Controller,
}

/// Checks a registration against the catalog and attaches the workload.
pub(crate) async fn register(
    replica: &ClusterReplica,
    workloads: &LiveWorkloads,
    sidecar: &AttachedSidecar,
    register: &Register,
    instance: Option<&str>,
) -> Result<(), RequestError> {
    let source = match instance {
        Some(_) => PortSource::Controller,
        None => PortSource::Configuration,
    };
    check_service_count(register.services.len())?;
    let catalog = replica.catalog();
    if let Some(served) = register
        .services
        .iter()
        .find(|served| sidecar.protocol < min_enforcing_version(&catalog, &served.name))
    {
        return Err(RequestError::new(
            ReasonCode::SidecarTooOld,
            too_old_message(sidecar, &served.name),
        ));
    }
    if let Some(member) = &register.member
        && let Some(older) =
            catalog.gateways().find(|one| replica.registry.lacks_format(one.node, MEMBER_FORMAT))
    {
        let message =
            format!("gateway {} cannot store --member {member}: upgrade it first", older.node);
        return Err(RequestError::new(ReasonCode::MemberTooOld, message));
    }
    drop(catalog);
    for served in &register.services {
        ensure_may_serve(replica, sidecar, served, source).await?;
    }
    let catalog = replica.catalog();
    let declared =
        |name| catalog.service(name).map(|service| service.ports.clone()).unwrap_or_default();
    let services = register
        .services
        .iter()
        .map(|served| WorkloadService {
            name: served.name.clone(),
            ports: served.ports.as_declared(&declared(&served.name)),
            health: served.health,
        })
        .collect();
    // Otherwise a gateway may still be rolled back to a release that cannot read these fields.
    let has_new_fields = catalog.defaults() >= Defaults::V0_3;
    let closed_ports =
        register.closed_ports.iter().take(MAX_CLOSED_PORTS).filter(|(name, port)| {
            has_new_fields
                && *port != 0
                && register.services.iter().any(|served| served.name == *name)
        });
    let row = WorkloadRow {
        workload: sidecar.workload,
        identity: sidecar.identity.clone(),
        services,
        locality: register.locality.clone().unwrap_or_else(|| replica.node.locality().clone()),
        weight: register.weight.clamp(1, 1000),
        overlay: register.overlay.clone(),
        release: sidecar.release.clone(),
        svid_key: sidecar.svid_keys.first().copied().unwrap_or_default(),
        older_keys: sidecar.svid_keys.iter().skip(1).copied().collect(),
        seq: 0,
        attached: true,
        member: register.member.clone(),
        closed_ports: closed_ports.cloned().collect(),
        instance: if has_new_fields { instance.map(InstanceDigest::of) } else { None },
    };
    tracing::debug!(services = row.services.len(), weight = row.weight, "registering");
    Ok(workloads.attach(row)?)
}

/// If a restore may have caused `error`, removes the services from `register` that the registry has
/// lost, and returns a refusal that does not stop the sidecar.
pub(crate) fn remove_lost_services(
    state: &GatewayState,
    sidecar: &AttachedSidecar,
    register: &mut Register,
    error: &RequestError,
) -> Option<RequestError> {
    use ReasonCode::{LostInRestore, MayNotServe, PortsDiffer, ServiceUnknown};
    if !matches!(error.reason, ServiceUnknown | MayNotServe | PortsDiffer) {
        return None;
    }
    let catalog = state.replica.catalog();
    let now = Instant::now();
    let known = &state.refused_sidecars.lost_services;
    let is_recent = recent_restore(&catalog).is_some();
    let count = register.services.len();
    register.services.retain(|served| {
        if check_service(&catalog, sidecar, served, PortSource::Configuration).is_ok() {
            return true;
        }
        let key = (served.name.clone(), sidecar.identity.clone());
        // A service stays lost for as long as its sidecars keep trying.
        let is_lost = is_recent || known.contains(&key, now);
        if is_lost {
            known.record(key, now);
        }
        !is_lost
    });
    let message = format!("the registry was restored from a backup, in which {}", error.message);
    (register.services.len() < count).then(|| RequestError::new(LostInRestore, message))
}

/// The services of an accepted registration, and the former ones whose policies it may still read.
pub(crate) fn services_with_calls(
    replica: &ClusterReplica,
    sidecar: &AttachedSidecar,
    register: &Register,
) -> BTreeSet<ServiceName> {
    let catalog = replica.catalog();
    let may_read = |name: &&ServiceName| match sidecar.identity.role() {
        // the policies of its namespace still apply after the service is deleted or created again
        SpiffeRole::Workload { namespace, .. } if namespace == *name.namespace() => true,
        _ => catalog.may_serve(&sidecar.identity, name).is_ok(),
    };
    // one place is for the ports without a service
    let room = MAX_SERVED.saturating_sub(register.services.len() + 1);
    let former = register.former.iter().take(room).filter(may_read);
    register.services.iter().map(|served| &served.name).chain(former).cloned().collect()
}

/// Checks that one workload may serve `count` services.
pub(crate) fn check_service_count(count: usize) -> Result<(), RequestError> {
    if count > MAX_SERVED {
        let message = format!("{count} services: a workload may serve at most {MAX_SERVED}");
        return Err(RequestError::new(ReasonCode::TooManyServices, message));
    }
    Ok(())
}

/// Warnings for the operator about an accepted registration.
pub(crate) fn advice(replica: &ClusterReplica, register: &Register) -> Vec<Advice> {
    let catalog = replica.catalog();
    let of_service = |served: &ServedService| {
        let declared =
            catalog.service(&served.name).map(|service| service.ports.clone()).unwrap_or_default();
        protocol_mismatch::differences(&served.name, &served.ports, &declared)
    };
    let advise = |difference: String| Advice {
        reason: protocol_mismatch::REASON.to_owned(),
        message: format!(
            "{difference}: clients use the declared protocol; remove the protocol from --serve, or \
             change the service with `causeway apply` (kind Service)"
        ),
    };
    register.services.iter().flat_map(of_service).map(advise).collect()
}

/// The message for a sidecar that cannot enforce the access policies of `name`.
pub(crate) fn too_old_message(sidecar: &AttachedSidecar, name: &ServiceName) -> String {
    format!(
        "service {name} has an access policy that the sidecar of workload {} (release {}) cannot \
         enforce: upgrade the sidecar, or set the policy to dry-run",
        sidecar.workload, sidecar.release
    )
}

/// Ensures that `sidecar` may serve the service, declaring its ports if needed. Refuses only after
/// checking with the leader.
async fn ensure_may_serve(
    replica: &ClusterReplica,
    sidecar: &AttachedSidecar,
    served: &ServedService,
    source: PortSource,
) -> Result<(), RequestError> {
    let declared = match check_service(&replica.catalog(), sidecar, served, source) {
        Ok(declared) => declared,
        // This replica may not have applied the token yet. A refusal stops the sidecar, so without
        // a leader the error is the registry's.
        Err(error) => {
            tracing::debug!(service = %served.name, %error, "asking the leader before a refusal");
            let current = replica.registry.current().await?;
            check_service(&current, sidecar, served, source)?
        }
    };
    if declared {
        return Ok(());
    }
    let declare = DeclarePorts { service: served.name.clone(), ports: served.ports.clone() };
    let proposed = replica.propose(&sidecar.identity.to_string(), declare).await?;
    // A lagging replica shows the ports later. The registration is valid either way.
    let _ = replica.registry.wait_applied(proposed.revision, APPLY_TIMEOUT).await;
    Ok(())
}

/// Checks that `catalog` allows `sidecar` to serve `name` with `ports`. Returns `false` if the
/// ports must be declared first.
fn check_service(
    catalog: &Catalog,
    sidecar: &AttachedSidecar,
    ServedService { name, ports, .. }: &ServedService,
    source: PortSource,
) -> Result<bool, RequestError> {
    catalog.may_serve(&sidecar.identity, name)?;
    if ports.is_empty() {
        return Err(RequestError::new(
            ReasonCode::PortsMissing,
            format!("service {name} is registered without ports: list them with --serve"),
        ));
    }
    let declared = catalog.service(name).map(|service| service.ports.clone()).unwrap_or_default();
    if declared == ports.as_declared(&declared) {
        return Ok(true);
    }
    if declared.is_empty() {
        return Ok(false);
    }
    // Ports change during rolling updates, and endpoints with the old ports may still re-register.
    if source == PortSource::Controller
        || ports.iter().any(|port| declared.protocol(port.key()).is_some())
    {
        return Ok(true);
    }
    let message = format!(
        "service {name} has ports {declared}, but workload {} serves none of them, only {ports}: \
         fix --serve, or change the service's ports with `causeway apply` (kind Service)",
        sidecar.workload
    );
    Err(RequestError::new(ReasonCode::PortsDiffer, message))
}
