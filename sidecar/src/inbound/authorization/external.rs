//! The last step of authorizing a request: the consent of the policies' authorization servers.

use super::{AdmittedRequest, PortPolicies, RequestRejection, violation};
use crate::external_auth::{AuthHeaderEdits, AuthSubject};
use crate::inbound::InboundProxy;
use crate::local_response::ErrorFormat;
use bytes::Bytes;
use causeway_model::{AccessMode, PolicyName, PortKey, ServiceName};
use causeway_policy::{ApplicableCheck, Caller};
use std::collections::BTreeMap;

type ChecksByPolicy = BTreeMap<PolicyName, ApplicableCheck>;

impl PortPolicies<'_> {
    /// The checks of these policies, and of the service that the caller has `named`.
    pub(in crate::inbound) fn external_checks(
        &self,
        named: Option<(&ServiceName, PortKey)>,
        request: &AdmittedRequest,
    ) -> ChecksByPolicy {
        let policy = self.inbound.policy.borrow();
        let mut checks = ChecksByPolicy::new();
        if !policy.has_external_checks() {
            return checks;
        }
        let mut add = |service: &ServiceName, port| {
            for check in policy.applicable_checks(service, &request.operation(port, None), named) {
                let is_needed = check.is_needed;
                checks.entry(check.name.clone()).or_insert(check).is_needed |= is_needed;
            }
        };
        named.into_iter().for_each(|(service, port)| add(service, port));
        if self.mode == AccessMode::Enforce {
            for binding in policy.bindings(self.scope) {
                add(&binding.service, binding.port.key());
            }
        }
        checks
    }
}

impl AdmittedRequest {
    /// Asks each server whose consent is needed, and adds the headers that it returns. The headers
    /// of the other servers are removed.
    pub(in crate::inbound) async fn ask_servers(
        &mut self,
        inbound: &InboundProxy,
        caller: &Caller,
        checks: ChecksByPolicy,
    ) -> Result<(), RequestRejection> {
        let format = ErrorFormat::for_request(&self.head.headers);
        let select = |is_needed| {
            let selected = checks.values().filter(move |check| check.is_needed == is_needed);
            selected.filter_map(|check| check.policy.external_check())
        };
        // first, so that no server sees forged values, and none loses its own
        for check in select(false) {
            AuthHeaderEdits::unchecked(&check.server).apply(&mut self.head.headers);
        }
        for check in select(true).collect::<Vec<_>>() {
            let (parts, ()) =
                self.head.request(()).map_err(|error| violation(&error))?.into_parts();
            let subject = AuthSubject {
                parts: &parts,
                caller: caller.id(),
                body: Bytes::new(),
                depth: self.auth_depth,
            };
            let server = inbound.authorizer.route_to(&check.server.backend_ref);
            let edits = inbound.authorizer.check(&check.server, server, subject).await;
            let edits = edits.map_err(|response| RequestRejection::Local { response, format })?;
            edits.apply(&mut self.head.headers);
        }
        Ok(())
    }
}
