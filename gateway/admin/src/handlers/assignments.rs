//! `/v1/assignments`: a platform controller assigns services to workloads.

use crate::action_log::ActionLog;
use crate::error::ApiError;
use crate::extract::{
    AuditActor, count_entries, measure_body, parse_field, parse_json, parse_outline,
};
use crate::request_limits::{MAX_BODY_BYTES, RequestWorker};
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use causeway_api::{
    AssignmentsRequest, EmptyResponse, ListenerAssignment, MAX_REJECTED_EXAMPLES,
    MAX_REJECTED_NAMESPACES, PortAssignment, RejectedObjects, ServiceAssignment,
};
use causeway_gateway_state::{GatewayState, PlatformMirror};
use causeway_model::inventory::{InventoryUpdate, MAX_ADDRESSES};
use causeway_model::{Health, Locality, PortSet, ReasonCode};
use causeway_wire::addresses::MAX_INSTANCE_ADDRESSES;
use causeway_wire::control::{
    Assigned, AssignedListener, AssignedPort, AssignedService, MAX_INSTANCE, MAX_LISTENERS,
    MAX_SERVED,
};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

/// Maximum number of instances stored per gateway.
const MAX_INSTANCES: usize = 100_000;
/// Maximum number of objects in the inventory.
const MAX_OBJECTS: usize = 250_000;
/// Maximum number of JSON values in a request. Those of a platform average over 10 bytes, so it
/// reaches the limit of the body first.
const MAX_VALUES: usize = 1_600_000;
const MAX_NAMESPACE_BYTES: usize = 63;
/// Maximum length of the text about one rejected object.
const MAX_EXAMPLE_BYTES: usize = 2048;

/// The maps of an [`AssignmentsRequest`], not yet decoded.
#[derive(Default, Deserialize)]
#[serde(default, bound(deserialize = "'de: 'a"))]
struct AssignmentsOutline<'a> {
    instances: Option<&'a RawValue>,
    listeners: Option<&'a RawValue>,
    inventory: Option<InventoryOutline<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default, bound(deserialize = "'de: 'a"))]
struct InventoryOutline<'a> {
    services: Option<&'a RawValue>,
    instances: Option<&'a RawValue>,
    nodes: Option<&'a RawValue>,
    namespaces: Option<&'a RawValue>,
}

/// `PUT` replaces the assignments, and `PATCH` updates them.
pub(super) async fn store(
    State(state): State<GatewayState>,
    Extension(worker): Extension<RequestWorker>,
    Extension(actions): Extension<ActionLog>,
    actor: AuditActor,
    method: Method,
    body: Bytes,
) -> Result<Json<EmptyResponse>, ApiError> {
    let is_small = body.len() <= MAX_BODY_BYTES;
    let change = if method == Method::PUT { replace } else { update };
    let work = move || {
        check_counts(&body)?;
        let mut request: AssignmentsRequest = parse_json(&body)?;
        drop(body);
        let rejected = request.rejected.take();
        rejected.iter().try_for_each(check_rejected)?;
        change(&state.platform, request)?;
        if let Some(rejected) = rejected {
            state.platform.set_rejected(rejected);
        }
        actions.record_unless_repeated(
            &actor,
            "assign-services",
            &state.replica.node.id().to_string(),
        );
        Ok(Json(EmptyResponse {}))
    };
    // Small updates keep the assignments alive, so they do not wait for a thread.
    if is_small { work() } else { worker.run(work).await? }
}

fn replace(platform: &PlatformMirror, mut request: AssignmentsRequest) -> Result<(), ApiError> {
    let inventory = take_inventory(&mut request, 0)?;
    let revision = request.revision;
    let all = parse_assignments(request)?;
    platform.replace(revision, all, inventory);
    Ok(())
}

fn update(platform: &PlatformMirror, mut request: AssignmentsRequest) -> Result<(), ApiError> {
    let stored =
        platform.read().platform.as_ref().map_or(0, |known| known.inventory.object_count());
    let inventory = take_inventory(&mut request, stored)?;
    let revision = request.revision;
    let changed = parse_assignments(request)?;
    let reassigned: Vec<String> = changed.iter().map(|(instance, _)| instance.clone()).collect();
    platform.edit_assignments(|assignments| {
        check_instance_count(assignments.len() + changed.len())?;
        if !assignments.update(Instant::now(), revision, changed.into_iter()) {
            let message = "this gateway has no full set of assignments to patch: send all of them \
                first (PUT)";
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                ReasonCode::AssignmentsUnknown,
                message,
            ));
        }
        Ok(())
    })?;
    platform.update(inventory.unwrap_or_default(), &reassigned);
    Ok(())
}

/// Refuses a body with more than a gateway stores, without decoding it.
fn check_counts(body: &[u8]) -> Result<(), ApiError> {
    let values = measure_body(body)?.values;
    let outline: AssignmentsOutline<'_> = parse_outline("body", body)?;
    for map in [outline.instances, outline.listeners].into_iter().flatten() {
        check_instance_count(count_entries(map))?;
    }
    let InventoryOutline { services, instances, nodes, namespaces } =
        outline.inventory.unwrap_or_default();
    let objects = [services, instances, nodes, namespaces].into_iter().flatten().map(count_entries);
    check(&"the platform", objects.sum(), "objects", MAX_OBJECTS)?;
    check(&"the request", values, "values", MAX_VALUES)
}

fn check(name: &dyn Display, count: usize, what: &str, most: usize) -> Result<(), ApiError> {
    let message = || format!("{name} has {count} {what}; the limit is {most}");
    if count > most { Err(ApiError::invalid("inventory", message())) } else { Ok(()) }
}

fn check_rejected(rejected: &BTreeMap<String, RejectedObjects>) -> Result<(), ApiError> {
    check(&"rejected", rejected.len(), "namespaces", MAX_REJECTED_NAMESPACES)?;
    for (namespace, RejectedObjects { examples, .. }) in rejected {
        check(&"a namespace in rejected", namespace.len(), "bytes", MAX_NAMESPACE_BYTES)?;
        check(namespace, examples.len(), "examples", MAX_REJECTED_EXAMPLES)?;
        let longest = examples.iter().map(String::len).max().unwrap_or(0);
        check(namespace, longest, "bytes in an example", MAX_EXAMPLE_BYTES)?;
    }
    Ok(())
}

/// Takes the inventory out of `request` and checks its limits, given `stored` objects.
fn take_inventory(
    request: &mut AssignmentsRequest,
    stored: usize,
) -> Result<Option<InventoryUpdate>, ApiError> {
    let Some(update) = request.inventory.take() else { return Ok(None) };
    let InventoryUpdate { services, instances, nodes, namespaces, .. } = &update;
    let added = services.len() + instances.len() + nodes.len() + namespaces.len();
    check(&"the platform", stored + added, "objects", MAX_OBJECTS)?;
    let networks = update.service_networks.as_ref().map_or(0, Vec::len);
    check(&"the platform", networks, "service networks", MAX_ADDRESSES)?;
    for (name, service) in services {
        let all = service.iter().flat_map(|one| one.addresses.iter().chain(&one.shared_addresses));
        check(name, all.count(), "addresses", MAX_ADDRESSES)?;
    }
    for (name, instance) in instances {
        let count = instance.as_ref().map_or(0, |instance| instance.addresses.len());
        check(name, count, "addresses", MAX_INSTANCE_ADDRESSES)?;
    }
    for (name, node) in nodes {
        let Some(node) = node else { continue };
        check(name, node.addresses.len(), "addresses", MAX_ADDRESSES)?;
        let length = node.zone.as_ref().map_or(0, String::len);
        check(name, length, "bytes in its zone", Locality::MAX_LEN)?;
    }
    Ok(Some(update))
}

/// Instance names with their assignments.
type InstanceAssignments = Vec<(String, Assigned)>;

fn parse_assignments(request: AssignmentsRequest) -> Result<InstanceAssignments, ApiError> {
    let AssignmentsRequest { instances, mut listeners, .. } = request;
    let only_listeners = listeners.keys().filter(|name| !instances.contains_key(*name)).count();
    check_instance_count(instances.len() + only_listeners)?;
    let mut parsed = Vec::new();
    for (instance, services) in instances {
        let listeners = listeners.remove(&instance).unwrap_or_default();
        parsed.push(parse_instance(instance, &services, &listeners)?);
    }
    for (instance, listeners) in listeners {
        parsed.push(parse_instance(instance, &[], &listeners)?);
    }
    Ok(parsed)
}

fn parse_instance(
    instance: String,
    services: &[ServiceAssignment],
    listeners: &[ListenerAssignment],
) -> Result<(String, Assigned), ApiError> {
    let invalid = |message| Err(ApiError::invalid("instances", message));
    if instance.is_empty() || instance.len() > MAX_INSTANCE {
        return invalid(format!(
            "an instance name must be 1 to {MAX_INSTANCE} bytes long, not {}",
            instance.len()
        ));
    }
    for (what, count, most) in
        [("services", services.len(), MAX_SERVED), ("listeners", listeners.len(), MAX_LISTENERS)]
    {
        if count > most {
            return invalid(format!("{instance} has {count} {what}; the limit is {most}"));
        }
    }
    let services = parse_each(services, parse_service)?;
    let listeners = parse_each(listeners, parse_listener)?;
    Ok((instance, Assigned { revision: 0, services, listeners }))
}

/// Most of these lists have one element, for which `collect` would allocate room for four.
fn parse_each<T, U>(
    all: &[T],
    parse: impl Fn(&T) -> Result<U, ApiError>,
) -> Result<Vec<U>, ApiError> {
    let mut parsed = Vec::with_capacity(all.len());
    all.iter().try_for_each(|one| parse(one).map(|one| parsed.push(one)))?;
    Ok(parsed)
}

fn parse_listener(request: &ListenerAssignment) -> Result<AssignedListener, ApiError> {
    if request.listen == 0 || request.port == 0 {
        return Err(ApiError::invalid("listeners", "a port must be from 1 to 65535"));
    }
    Ok(AssignedListener {
        listen: request.listen,
        service: parse_field("service", &request.service)?,
        port: request.port,
    })
}

fn check_instance_count(count: usize) -> Result<(), ApiError> {
    match count {
        0..=MAX_INSTANCES => Ok(()),
        _ => Err(ApiError::invalid(
            "instances",
            format!("{count} instances; the limit is {MAX_INSTANCES}"),
        )),
    }
}

fn parse_service(request: &ServiceAssignment) -> Result<AssignedService, ApiError> {
    let name = parse_field("service", &request.service)?;
    let port = |request: &PortAssignment| {
        if request.target == 0 {
            return Err(ApiError::invalid("target", "the target port must not be 0"));
        }
        let host = request.host.unwrap_or(Ipv4Addr::LOCALHOST.into());
        Ok(AssignedPort {
            port: parse_field("port", &request.port)?,
            target: SocketAddr::new(host, request.target),
        })
    };
    let ports = parse_each(&request.ports, port)?;
    let declared: Vec<_> = ports.iter().map(|assigned| assigned.port).collect();
    PortSet::try_from(declared).map_err(|error| ApiError::invalid("ports", error))?;
    Ok(AssignedService { name, ports, health: parse_health(&request.health)? })
}

fn parse_health(text: &str) -> Result<Health, ApiError> {
    let all = [Health::Healthy, Health::Unhealthy, Health::Draining];
    let known = all.into_iter().find(|candidate| candidate.to_string() == text);
    known.ok_or_else(|| {
        ApiError::invalid(
            "health",
            format!("invalid value {text:?}: expected healthy, unhealthy or draining"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn request(value: &Value) -> Result<InstanceAssignments, ApiError> {
        parse_assignments(
            serde_json::from_value(json!({ "revision": 7, "instances": value })).unwrap(),
        )
    }

    #[test]
    fn invalid_assignments_name_the_field() {
        let service = |port: &str, target: u16, health: &str| {
            json!({
                "pod": [{
                    "service": "orders.shop", "ports": [{ "port": port, "target": target }],
                    "health": health
                }]
            })
        };
        let parsed = request(&service("80/http", 8080, "draining")).unwrap();
        assert_eq!(parsed[0].1.services[0].health, Health::Draining);
        for (value, field) in [
            (service("80/teleport", 8080, "healthy"), "port"),
            (service("80", 0, "healthy"), "target"),
            (service("80", 1, "well"), "health"),
            (json!({ "": [] }), "instances"),
        ] {
            let error = request(&value).unwrap_err();
            assert!(error.problem.message.contains(field), "{field}: {}", error.problem.message);
        }
        let listeners =
            json!({ "proxy": [{ "listen": 20_000, "service": "orders.shop", "port": 80 }] });
        let reported = json!({ "revision": 7, "instances": {}, "listeners": listeners });
        let parsed = parse_assignments(serde_json::from_value(reported).unwrap()).unwrap();
        assert_eq!((parsed[0].0.as_str(), parsed[0].1.listeners[0].listen), ("proxy", 20_000));
    }
}
