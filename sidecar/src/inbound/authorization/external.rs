//! The last step of authorizing a request: the consent of the policies' authorization servers.

use super::{AdmittedRequest, PortPolicies, RequestRejection, violation};
use crate::external_auth::AuthSubject;
use crate::inbound::InboundProxy;
use crate::local_response::ErrorFormat;
use bytes::Bytes;
use causeway_model::{AccessMode, AccessPolicy, PolicyName, PortKey, ServiceName};
use causeway_policy::Caller;
use std::collections::BTreeMap;
use std::sync::Arc;

type NeededChecks = BTreeMap<PolicyName, Arc<AccessPolicy>>;

impl PortPolicies<'_> {
    /// The checks of these policies, and of the service that the caller has `named`.
    pub(in crate::inbound) fn external_checks(
        &self,
        named: Option<(&ServiceName, PortKey)>,
        request: &AdmittedRequest,
    ) -> NeededChecks {
        let (policy, mut checks) = (self.inbound.policy.borrow(), NeededChecks::new());
        if !policy.has_external_checks() {
            return checks;
        }
        let mut add = |service: &ServiceName, port| {
            checks.extend(policy.external_checks(service, &request.operation(port, None)));
        };
        named.into_iter().for_each(|(service, port)| add(service, port));
        let bindings = policy.bindings(self.scope).filter(|_| self.mode == AccessMode::Enforce);
        bindings.for_each(|binding| add(&binding.service, binding.port.key()));
        checks
    }
}

impl AdmittedRequest {
    /// Asks each server, and adds the headers that it returns.
    pub(in crate::inbound) async fn ask_servers(
        &mut self,
        inbound: &InboundProxy,
        caller: &Caller,
        checks: NeededChecks,
    ) -> Result<(), RequestRejection> {
        let format = ErrorFormat::for_request(&self.head.headers);
        for policy in checks.values() {
            let Some(check) = policy.external_check() else { continue };
            let (parts, ()) =
                self.head.request(()).map_err(|error| violation(&error))?.into_parts();
            let subject = AuthSubject { parts: &parts, caller: caller.id(), body: Bytes::new() };
            let server = inbound.authorizer.route_to(&check.server.backend_ref);
            let edits = inbound.authorizer.check(&check.server, server, subject).await;
            let edits = edits.map_err(|response| RequestRejection::Local { response, format })?;
            edits.apply(&mut self.head.headers);
        }
        Ok(())
    }
}
