//! Applies the routes' per-client rate limits to a request.

use super::failure::RequestFailure;
use crate::access_log::AccessLogEntry;
use crate::inbound::authorization::CallPolicies;
use crate::inbound::call::InboundCall;
use crate::inbound::refusal::violation;
use crate::local_response::LocalResponse;
use crate::routing::{ClientLimitError, PortRateLimits, RateLimitExceeded};
use causeway_http::RequestHead;
use causeway_model::{AccessMode, Defaults};
use causeway_policy::InboundPolicy;
use std::sync::Arc;

/// The limits of the service that the caller names, or else of every service on its port.
pub(in crate::inbound) fn client_limits(
    call: &InboundCall<'_>,
    policy: &InboundPolicy,
) -> Vec<Arc<PortRateLimits>> {
    let clients = &call.inbound.clients;
    if let Some((service, port)) = call.named() {
        return Vec::from_iter(clients.for_port(service, port.port));
    }
    let policies = CallPolicies::of(call);
    if policies.mode == AccessMode::DryRun || *call.inbound.defaults.borrow() < Defaults::V0_3 {
        return Vec::new();
    }
    let mut ports: Vec<_> = policy
        .bindings(policies.scope)
        .filter(|binding| binding.port.protocol.may_carry_http())
        .map(|binding| (binding.service.clone(), binding.port.port))
        .collect();
    // a service port can be both configured and assigned
    ports.sort();
    ports.dedup();
    ports.iter().filter_map(|(service, port)| clients.for_port(service, *port)).collect()
}

/// Counts a request. As in outbound routing, that may normalize its path.
pub(super) fn count_request(
    call: &InboundCall<'_>,
    policy: &InboundPolicy,
    head: &mut RequestHead,
    access: &mut AccessLogEntry,
) -> Result<(), RequestFailure> {
    for limits in client_limits(call, policy) {
        let (mut parts, ()) = head.request(()).map_err(|error| violation(&error))?.into_parts();
        let original_uri = parts.uri.clone();
        match limits.admit(&mut parts, call.principal().id(), policy.defaults()) {
            Ok(()) => tracing::debug!("within the per-client rate limits"),
            Err(ClientLimitError::Path(bad)) => return Err(LocalResponse::from(bad).into()),
            Err(ClientLimitError::RateLimited(RateLimitExceeded { rule, left })) => {
                tracing::debug!(%rule, ?left, "over the per-client rate limit");
                access.rule = Some(rule.to_string());
                return Err(LocalResponse::rate_limited(left).into());
            }
        }
        if parts.uri != original_uri {
            head.set_path(parts.uri.path()).map_err(|error| violation(&error))?;
        }
    }
    Ok(())
}
