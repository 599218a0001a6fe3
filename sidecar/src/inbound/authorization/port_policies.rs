//! The policies that protect an application port, whichever service the caller names, if any.

use super::{AdmittedRequest, RequestRejection, violation};
use crate::access_log::{AccessLogEntry, DryRunDenial};
use crate::config::{PlaintextMode, SharedPortsMode};
use crate::inbound::InboundProxy;
use crate::inbound::refusal::StreamRefusal;
use crate::peer::PeerConnection;
use causeway_model::{AccessMode, PortKey, RequestPath, ServiceName};
use causeway_policy::{
    AccessOutcome, Caller, InboundDecision, InboundPolicy, Operation, PortBinding, PortScope,
    RefuseReason,
};
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// What a caller wants to do on the port: an [`Operation`] without a service.
#[derive(Clone, Copy)]
pub(in crate::inbound) enum PortAccess<'a> {
    Opaque,
    Opening,
    Request(&'a AdmittedRequest),
}

/// The policies of the services in `scope`, applied to one caller.
pub(in crate::inbound) struct PortPolicies<'a> {
    pub(in crate::inbound) inbound: &'a InboundProxy,
    pub(in crate::inbound) caller: &'a Caller,
    pub(in crate::inbound) scope: PortScope<'a>,
    /// In dry-run mode, enforced policies are only reported too.
    pub(in crate::inbound) mode: AccessMode,
}

impl<'a> PortPolicies<'a> {
    /// How long a new call waits for policies that are on their way.
    pub(in crate::inbound) const WAIT: Duration = Duration::from_secs(5);

    /// The policies that a call to `port` of `service` must pass besides that service's own.
    pub(in crate::inbound) fn for_peer(
        inbound: &'a InboundProxy,
        peer: &'a PeerConnection,
        service: &'a ServiceName,
        port: PortKey,
    ) -> Self {
        let shared = PortScope::SharedWith(service, port);
        let (scope, mode) = match inbound.config.shared_ports {
            // callers without a sidecar reach such a port too
            SharedPortsMode::DryRun
                if service.is_workload_ports()
                    && inbound.config.plaintext == PlaintextMode::DryRun
                    && inbound.policy.borrow().has_no_service(port) =>
            {
                (PortScope::Application(port), AccessMode::DryRun)
            }
            _ if service.is_workload_ports() => (PortScope::Application(port), AccessMode::Enforce),
            SharedPortsMode::Enforce => (shared, AccessMode::Enforce),
            SharedPortsMode::DryRun => (shared, AccessMode::DryRun),
        };
        Self { inbound, caller: &peer.caller, scope, mode }
    }

    /// The refusal while the policies are unknown. A client in the mesh tries another endpoint.
    pub(in crate::inbound) fn unknown() -> StreamRefusal {
        let detail = "the services on this port and their access policies have not been received \
            from a gateway yet";
        StreamRefusal::new(CloseCode::Draining, &detail)
    }

    fn can_decide(&self, policy: &InboundPolicy) -> bool {
        self.mode == AccessMode::DryRun || policy.knows(self.scope)
    }

    /// Waits up to [`Self::WAIT`] for the policies, if they are enforced.
    pub(in crate::inbound) async fn wait_until_known(&self) {
        if self.can_decide(&self.inbound.policy.borrow()) {
            return;
        }
        let mut policy = self.inbound.policy.clone();
        // after a timeout, `admit` refuses
        let _ = Box::pin(timeout(Self::WAIT, policy.wait_for(|now| self.can_decide(now)))).await;
    }

    /// Authorizes a new call. On success, returns the dry-run denial, if any.
    pub(in crate::inbound) fn admit(
        &self,
        policy: &Arc<InboundPolicy>,
        wanted: PortAccess<'_>,
    ) -> Result<Option<DryRunDenial>, StreamRefusal> {
        if self.can_decide(policy) { self.evaluate(policy, wanted) } else { Err(Self::unknown()) }
    }

    /// Authorizes a new request, and normalizes its path if enforced rules match on it.
    pub(in crate::inbound) async fn admit_request(
        &self,
        request: &mut AdmittedRequest,
        access: &AccessLogEntry,
    ) -> Result<(), RequestRejection> {
        let mut policy = Arc::clone(&self.inbound.policy.borrow());
        if policy.bindings(self.scope).any(|one| policy.reads_tokens(&one.service)) {
            Box::pin(self.authenticate(&policy, request)).await?;
            policy = Arc::clone(&self.inbound.policy.borrow());
        }
        if let Some(denial) = self.admit(&policy, PortAccess::Request(request))? {
            access.record_dry_run_refusal(&denial);
        }
        if self.mode == AccessMode::Enforce
            && policy.bindings(self.scope).any(|one| policy.reads_paths(&one.service))
            && let Ok(path) = RequestPath::parse(request.target.path())
        {
            request.head.set_path(&path.to_string()).map_err(|error| violation(&error))?;
        }
        Ok(())
    }

    /// Verifies the request's token for each service, since each trusts its own issuers.
    async fn authenticate(
        &self,
        policy: &Arc<InboundPolicy>,
        request: &mut AdmittedRequest,
    ) -> Result<(), RequestRejection> {
        let verifier = &self.inbound.end_users;
        for binding in policy.bindings(self.scope).collect::<Vec<_>>() {
            let service = &binding.service;
            let user = match self.mode {
                AccessMode::Enforce => request.authenticate(self.inbound, service).await?,
                // a dry run does not wait for keys
                AccessMode::DryRun => verifier
                    .verify(policy, service, &request.head.headers, request.began)
                    .unwrap_or_default(),
            };
            request.port_users.extend(user.map(|user| (service.clone(), user)));
        }
        Ok(())
    }

    /// Why `policy` ends an open call, if it does.
    pub(in crate::inbound) fn revokes(
        &self,
        policy: &Arc<InboundPolicy>,
        wanted: PortAccess<'_>,
    ) -> Option<StreamRefusal> {
        (self.mode == AccessMode::Enforce).then(|| self.evaluate(policy, wanted).err())?
    }

    /// Evaluates the known policies, so that a new service does not end the open calls on its port.
    /// On success, returns the dry-run denial, if any.
    pub(in crate::inbound) fn evaluate(
        &self,
        policy: &Arc<InboundPolicy>,
        wanted: PortAccess<'_>,
    ) -> Result<Option<DryRunDenial>, StreamRefusal> {
        let mut first = None;
        for binding in policy.bindings(self.scope) {
            let decision = self.decide(policy, &binding, wanted);
            let outcome = match decision.refused {
                None => decision.dry_run_denial().cloned(),
                Some(RefuseReason::PolicyUnknown { .. }) => None,
                Some(RefuseReason::Denied { ruling, .. }) if self.mode == AccessMode::DryRun => {
                    Some(ruling)
                }
                Some(reason) => return Err(reason.into()),
            };
            let denial = |outcome| DryRunDenial { service: binding.service.clone(), outcome };
            first = first.or(outcome.map(denial));
        }
        Ok(first)
    }

    fn decide(
        &self,
        policy: &Arc<InboundPolicy>,
        binding: &PortBinding,
        wanted: PortAccess<'_>,
    ) -> InboundDecision {
        let service = &binding.service;
        let port = binding.port.key();
        let decide =
            |operation: &Operation<'_>| policy.authorize_binding(self.caller, binding, operation);
        let request = match wanted {
            PortAccess::Opaque => return decide(&Operation::Opaque { port }),
            PortAccess::Opening => return decide(&Operation::Opening { port }),
            PortAccess::Request(request) => request,
        };
        let first = request.port_users.iter().find(|(of, _)| of == service);
        let headers = &request.head.headers;
        let first = first.map(|(_, user)| &**user);
        match self.inbound.end_users.reverify(policy, service, headers, first, request.began) {
            Ok(user) => decide(&request.operation(port, user.as_ref())),
            Err(_) => {
                let ruling = AccessOutcome::NotAllowed(
                    policy.enforced_jwt_policies(service).cloned().collect(),
                );
                let caller = self.caller.id().clone();
                let service = service.clone();
                let refused = Some(RefuseReason::Denied { caller, service, ruling });
                InboundDecision { refused, access: None }
            }
        }
    }
}
