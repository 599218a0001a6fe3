//! Applies access policies to a connection, flow or request: when it starts, and again on every
//! policy change. The rules are evaluated by `causeway-policy`.
//!
//! A call must pass the policies of the service that it names, if any, and those of the other
//! services on the same application port.

use super::call::{InboundCall, InboundCaller, port_of};
use super::refusal::StreamRefusal;
use super::request::InboundRequest;
use crate::access_log::DryRunDenial;
use crate::config::{PlaintextMode, SharedPortsMode};
use causeway_model::{AccessMode, Defaults, PortKey, ServiceName};
use causeway_policy::{
    AccessOutcome, Caller, InboundDecision, InboundPolicy, Operation, PendingHeaders, PortScope,
    RefuseReason,
};
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// What a caller wants to do on the port: an [`Operation`] without a service.
#[derive(Clone, Copy)]
pub(super) enum PortAccess<'a> {
    Opaque,
    /// Some request.
    Opening,
    /// This request, with whatever its authorization servers may make of it.
    Unchecked(&'a InboundRequest, &'a PendingHeaders<'a>),
    Request(&'a InboundRequest),
}

/// On success, the dry-run denial, if any.
type Verdict = Result<Option<DryRunDenial>, StreamRefusal>;

/// The policies that apply to one call.
pub(super) struct CallPolicies<'a> {
    call: &'a InboundCall<'a>,
    /// The services besides the one that the caller has named.
    pub(super) scope: PortScope<'a>,
    /// In dry-run mode, their enforced policies are only reported too.
    pub(super) mode: AccessMode,
}

impl<'a> CallPolicies<'a> {
    /// How long a new call waits for policies that are on their way.
    pub(super) const WAIT: Duration = Duration::from_secs(5);

    pub(super) fn of(call: &'a InboundCall<'a>) -> Self {
        let header = match call.caller {
            InboundCaller::Meshed(_, header) | InboundCaller::Ingress(_, header) => header,
            InboundCaller::Unmeshed(unmeshed) => {
                let scope = PortScope::Application(PortKey::tcp(unmeshed.to.port()));
                return Self { call, scope, mode: unmeshed.mode };
            }
        };
        let inbound = call.inbound;
        let service = &header.service;
        let port = port_of(header);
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
        Self { call, scope, mode }
    }

    /// The refusal while the policies are unknown. A client in the mesh tries another endpoint.
    pub(super) fn unknown() -> StreamRefusal {
        let detail = "the services on this port and their access policies have not been received \
            from a gateway yet";
        StreamRefusal::new(CloseCode::Draining, &detail)
    }

    fn can_decide(&self, policy: &InboundPolicy) -> bool {
        self.mode == AccessMode::DryRun || policy.knows(self.scope)
    }

    /// Waits up to [`Self::WAIT`] for the policies, if they are enforced.
    pub(super) async fn wait_until_known(&self) {
        if self.can_decide(&self.call.inbound.policy.borrow()) {
            return;
        }
        tracing::debug!("waiting for the access policies");
        let mut policy = self.call.inbound.policy.clone();
        // after a timeout, `admit` refuses
        let _ = Box::pin(timeout(Self::WAIT, policy.wait_for(|now| self.can_decide(now)))).await;
    }

    /// Calls `visit` with each service port whose policies apply, and how they do.
    pub(super) fn for_each_service(
        &self,
        policy: &InboundPolicy,
        mut visit: impl FnMut(&ServiceName, PortKey, AccessMode),
    ) {
        if let Some((service, port)) = self.call.named() {
            visit(service, port, AccessMode::Enforce);
        }
        for binding in policy.bindings(self.scope) {
            visit(&binding.service, binding.port.key(), self.mode);
        }
    }

    /// Decides on a new call.
    pub(super) fn admit(&self, policy: &Arc<InboundPolicy>, wanted: PortAccess<'_>) -> Verdict {
        let named = self.evaluate_named(policy, wanted, InboundPolicy::authorize)?;
        self.check_network_policies(policy)?;
        if !self.can_decide(policy) {
            return Err(Self::unknown());
        }
        Ok(named.or(self.evaluate_port(policy, wanted)?))
    }

    /// Refuses a call that should move to another endpoint. Only a meshed caller can, and only
    /// before its call is accepted.
    pub(super) fn check_connection(&self) -> Result<(), StreamRefusal> {
        let InboundCaller::Meshed(peer, _) = self.call.caller else { return Ok(()) };
        // keep serving clients that may not have learned of the drain yet
        if self.call.inbound.drain.is_closed() {
            return Err(CloseCode::Draining.into());
        }
        if peer.is_expired() {
            let detail = "the certificate that the peer connected with has expired";
            return Err(StreamRefusal::new(CloseCode::Draining, &detail));
        }
        Ok(())
    }

    /// The platform itself applies them to the plain connections of the other callers.
    fn check_network_policies(&self, policy: &InboundPolicy) -> Result<(), StreamRefusal> {
        let InboundCaller::Meshed(peer, header) = self.call.caller else { return Ok(()) };
        let Some(callers) = &self.call.inbound.callers else { return Ok(()) };
        let port = port_of(header);
        callers.admit(peer, policy.application_port(&header.service, port).unwrap_or(port))
    }

    /// Decides on an open call. A new service on its port does not end it while that service's
    /// policies are unknown.
    pub(super) fn evaluate(&self, policy: &Arc<InboundPolicy>, wanted: PortAccess<'_>) -> Verdict {
        let named = self.evaluate_named(policy, wanted, InboundPolicy::authorize_open)?;
        Ok(named.or(self.evaluate_port(policy, wanted)?))
    }

    fn evaluate_named(
        &self,
        policy: &Arc<InboundPolicy>,
        wanted: PortAccess<'_>,
        authorize: fn(&InboundPolicy, &Caller, &ServiceName, &Operation<'_>) -> InboundDecision,
    ) -> Verdict {
        // what was received before the close can still be read
        if let InboundCaller::Meshed(peer, _) = self.call.caller
            && let Some(close) = peer.local_close()
            && matches!(close.code, CloseCode::Revoked | CloseCode::NotLinked)
        {
            return Err(StreamRefusal::new(close.code, &close.text));
        }
        let Some((service, port)) = self.call.named() else { return Ok(None) };
        let decision = self.decide(policy, service, port, wanted, |operation| {
            authorize(policy, &self.call.principal_for_rules(policy), service, operation)
        });
        if let Some(reason) = decision.refused {
            return Err(reason.into());
        }
        let outcome = decision.dry_run_denial().cloned();
        Ok(outcome.map(|outcome| DryRunDenial { service: service.clone(), outcome }))
    }

    fn evaluate_port(&self, policy: &Arc<InboundPolicy>, wanted: PortAccess<'_>) -> Verdict {
        let mut first = None;
        for binding in policy.bindings(self.scope) {
            let service = &binding.service;
            let decision = self.decide(policy, service, binding.port.key(), wanted, |operation| {
                policy.authorize_binding(
                    &self.call.principal_for_rules(policy),
                    &binding,
                    operation,
                )
            });
            let outcome = match decision.refused {
                None => decision.dry_run_denial().cloned(),
                Some(RefuseReason::PolicyUnknown { .. }) => None,
                Some(RefuseReason::Denied { ruling, .. }) if self.mode == AccessMode::DryRun => {
                    Some(ruling)
                }
                Some(reason) => return Err(reason.into()),
            };
            let denial = |outcome| DryRunDenial { service: service.clone(), outcome };
            first = first.or(outcome.map(denial));
        }
        Ok(first)
    }

    /// Passes `wanted` to `authorize` as an operation on `port` of `service`.
    fn decide(
        &self,
        policy: &Arc<InboundPolicy>,
        service: &ServiceName,
        port: PortKey,
        wanted: PortAccess<'_>,
        authorize: impl Fn(&Operation<'_>) -> InboundDecision,
    ) -> InboundDecision {
        let (request, pending) = match wanted {
            PortAccess::Opaque => return authorize(&Operation::Opaque { port }),
            PortAccess::Opening => return authorize(&Operation::Opening { port }),
            PortAccess::Unchecked(request, pending) => (request, Some(pending)),
            PortAccess::Request(request) => (request, None),
        };
        let mut user = None;
        if !pending.is_some_and(PendingHeaders::contains_token) {
            // a token that was valid at the start stays valid unless the policy stops trusting it
            let verifier = &self.call.inbound.end_users;
            let first = request.user_for(service);
            match verifier.reverify(policy, service, request.token_headers(), first, request.began)
            {
                Ok(verified) => user = verified,
                Err(why) => {
                    tracing::debug!(%service, reason = %why.reason, "the token is not trusted");
                    return self.token_denial(policy, service);
                }
            }
        }
        let request = request.for_rules(policy, user.as_ref());
        if let Some(pending) = pending {
            return authorize(&Operation::Request { port, request: request.with_pending(pending) });
        }
        let decision = authorize(&Operation::Request { port, request });
        tracing::debug!(
            %service,
            outcome = decision.access.as_ref().map(|access| display(&access.outcome)),
            "evaluated the access rules"
        );
        decision
    }

    fn token_denial(&self, policy: &InboundPolicy, service: &ServiceName) -> InboundDecision {
        let policies = policy.enforced_jwt_policies(service).cloned().collect();
        let refused = RefuseReason::Denied {
            caller: self.call.principal().id().clone(),
            service: service.clone(),
            ruling: AccessOutcome::NotAllowed(policies),
        };
        InboundDecision { refused: Some(refused), access: None }
    }
}

/// Decides on a new connection or flow.
pub(super) fn authorize_opaque(call: &InboundCall<'_>) -> Verdict {
    CallPolicies::of(call).check_connection()?;
    let denial =
        CallPolicies::of(call).admit(&call.inbound.current_policy(), PortAccess::Opaque)?;
    tracing::debug!(dry_run_denies = denial.is_some(), "authorized");
    Ok(denial)
}

/// Resolves when a connection or flow is denied. Poll it before relaying, since the policy may have
/// changed while connecting.
pub(super) fn wait_revoked(call: &InboundCall<'_>) -> impl Future<Output = StreamRefusal> {
    wait_policy_refusal(call, move |policy| {
        CallPolicies::of(call).evaluate(policy, PortAccess::Opaque).err()
    })
}

/// Resolves when `refuses` returns a refusal. It is called now and on every policy change.
/// Also resolves when a network policy denies the call.
pub(super) async fn wait_policy_refusal(
    call: &InboundCall<'_>,
    refuses: impl Fn(&Arc<InboundPolicy>) -> Option<StreamRefusal>,
) -> StreamRefusal {
    let mut policy = call.inbound.policy.clone();
    loop {
        // a block of its own keeps these out of the future
        {
            let now = Arc::clone(&policy.borrow_and_update());
            if let Some(refused) = refuses(&now) {
                tracing::debug!(cause = refused.detail, "a policy change ends the call");
                return refused;
            }
        }
        if call.inbound.callers.is_some() && *call.inbound.defaults.borrow() >= Defaults::V0_3 {
            // boxed to keep the other calls small
            if let Some(refused) = Box::pin(wait_change_or_denial(call, &mut policy)).await {
                return refused;
            }
        } else if policy.changed().await.is_err() {
            // the control plane has stopped, so the policy cannot change
            return std::future::pending().await;
        }
    }
}

/// Returns `None` when `policy` changes, or the refusal when a network policy denies `call`.
async fn wait_change_or_denial(
    call: &InboundCall<'_>,
    policy: &mut watch::Receiver<Arc<InboundPolicy>>,
) -> Option<StreamRefusal> {
    let denied = async {
        let InboundCaller::Meshed(peer, header) = call.caller else { return None };
        let port = port_of(header);
        let bound = call.inbound.policy.borrow().application_port(&header.service, port);
        Some(call.inbound.callers.as_ref()?.wait_denied(peer, bound.unwrap_or(port)).await)
    };
    tokio::select! {
        biased;
        Some(refused) = denied => Some(refused),
        Ok(()) = policy.changed() => None,
        else => std::future::pending().await,
    }
}
