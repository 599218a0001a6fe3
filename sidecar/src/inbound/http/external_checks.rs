//! The authorization servers of a request's access policies.

use super::failure::RequestFailure;
use crate::external_auth::{AuthEdits, AuthSubject, ClientHeaderEdits};
use crate::inbound::authorization::CallPolicies;
use crate::inbound::call::InboundCall;
use crate::inbound::refusal::violation;
use crate::inbound::request::InboundRequest;
use bytes::Bytes;
use causeway_model::route::ExternalAuth;
use causeway_model::{AccessMode, PolicyName};
use causeway_policy::{ApplicableCheck, InboundPolicy, Operation};
use http::HeaderMap;
use std::collections::BTreeMap;

/// The checks for one request, sorted by the names of their policies.
#[derive(Default, PartialEq, Eq)]
pub(super) struct ExternalChecks(Vec<ApplicableCheck>);

impl ExternalChecks {
    pub(super) fn select(
        call: &InboundCall<'_>,
        policy: &InboundPolicy,
        request: &InboundRequest,
    ) -> Self {
        if !policy.has_external_checks() {
            return Self::default();
        }
        let mut checks = BTreeMap::<PolicyName, ApplicableCheck>::new();
        CallPolicies::of(call).for_each_service(policy, |service, port, mode| {
            if mode == AccessMode::DryRun {
                return;
            }
            let operation = Operation::Request { port, request: request.for_rules(policy, None) };
            for check in policy.applicable_checks(service, &operation, call.named()) {
                let is_needed = check.is_needed;
                checks.entry(check.name.clone()).or_insert(check).is_needed |= is_needed;
            }
        });
        Self(checks.into_values().collect())
    }

    /// The servers whose consent is needed.
    pub(super) fn needed(&self) -> Vec<&ExternalAuth> {
        self.0.iter().filter(|check| check.is_needed).filter_map(server_of).collect()
    }

    /// Removes the headers that only the other servers may set.
    pub(super) fn remove_unchecked_headers(&self, headers: &mut HeaderMap) {
        for server in self.0.iter().filter(|check| !check.is_needed).filter_map(server_of) {
            let service = &server.backend_ref.name;
            tracing::debug!(%service, "the request is exempt from an authorization server");
            AuthEdits::unchecked(server).apply(headers);
        }
    }
}

fn server_of(check: &ApplicableCheck) -> Option<&ExternalAuth> {
    Some(&check.policy.external_check()?.server)
}

/// Asks `server` for its consent, and applies its changes. Returns those for the response.
pub(super) async fn ask_server(
    call: &InboundCall<'_>,
    server: &ExternalAuth,
    request: &mut InboundRequest,
) -> Result<ClientHeaderEdits, RequestFailure> {
    let (parts, ()) = request.head.request(()).map_err(|error| violation(&error))?.into_parts();
    let [source, destination] = call.addresses();
    let subject = AuthSubject {
        source,
        destination,
        service: call.named().map(|(service, _)| service),
        parts: &parts,
        caller: call.principal().id(),
        body: Bytes::new(),
        depth: request.auth_depth,
    };
    let authorizer = &call.inbound.authorizer;
    let route = authorizer.route_to(&server.backend_ref);
    let edits = authorizer.check(server, route, subject).await?;
    edits.apply(&mut request.head.headers);
    if let Some(target) = edits.target(&parts.uri) {
        request.head.set_target(target);
    }
    Ok(edits.for_client)
}
