//! Evaluates the access policies, the export and the ports of a service before and after a change.

use super::{CallEffect, Catalogs, ChangeSet, ObservedCalls};
use crate::change_scope::ChangeScope;
use causeway_api::AppliedDocument;
use causeway_gateway_state::{GatewayState, inbound_policy};
use causeway_model::{ClusterFacts, PortKey, ServiceName, SpiffeId};
use causeway_policy::{Caller, InboundPolicy, Operation, RefuseReason};
use std::collections::BTreeMap;

/// Whether calls pass, as far as that follows from their caller and port.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Admission {
    All,
    /// It depends on the request.
    Some,
    None(RefuseReason),
}

#[derive(Clone, Copy)]
enum CallKind {
    Request,
    Connection,
}

/// The inbound policy of one service, before and after.
pub(super) struct AccessComparison<'a> {
    service: &'a ServiceName,
    before: InboundPolicy,
    after: InboundPolicy,
    ports: Vec<PortKey>,
    has_same_policies: bool,
}

impl<'a> AccessComparison<'a> {
    pub(super) fn new(
        own: &ClusterFacts,
        (before, after): Catalogs<'_>,
        service: &'a ServiceName,
    ) -> Self {
        let ports = before.service(service).into_iter().flat_map(|known| known.ports.iter());
        Self {
            service,
            before: inbound_policy(own, before, service),
            after: inbound_policy(own, after, service),
            ports: ports.map(|port| port.key()).collect(),
            has_same_policies: (before.access_policies_of(service))
                .eq(after.access_policies_of(service)),
        }
    }

    pub(super) fn service(&self) -> &ServiceName {
        self.service
    }

    /// The effect on `calls`, and the document that has it.
    pub(super) fn effect<'s>(
        &self,
        set: &ChangeSet<'s>,
        caller: &SpiffeId,
        calls: &ObservedCalls,
    ) -> Option<(&'s AppliedDocument, CallEffect)> {
        let effect = self.compare(&Caller::new(caller.clone()), calls)?;
        let is_by_policy =
            !matches!(effect, CallEffect::NoDestination(_)) && !self.has_same_policies;
        let document = set.find(|scope| match scope {
            ChangeScope::Access(_) => is_by_policy && scope.covers(self.service),
            ChangeScope::Service(name) => !is_by_policy && name == self.service,
            _ => false,
        })?;
        Some((document, effect))
    }

    fn compare(&self, caller: &Caller, calls: &ObservedCalls) -> Option<CallEffect> {
        let kinds =
            [(CallKind::Request, calls.requests), (CallKind::Connection, calls.connections)];
        let kinds = kinds.into_iter().filter(|(_, count)| *count > 0).map(|(kind, _)| kind);
        let mut refusal = None;
        let mut may_pass = false;
        let mut depends_on_request = false;
        for (kind, &port) in kinds.flat_map(|kind| self.ports.iter().map(move |port| (kind, port)))
        {
            let admission = |policy| admission(policy, caller, self.service, kind, port);
            // its calls cannot have used this port
            if matches!(admission(&self.before), Admission::None(_)) {
                continue;
            }
            match admission(&self.after) {
                Admission::None(reason) => refusal = Some(reason),
                Admission::Some if !self.has_same_policies => depends_on_request = true,
                Admission::Some | Admission::All => may_pass = true,
            }
        }
        let may_open = |&port: &PortKey| {
            self.after.authorize(caller, self.service, &Operation::Opening { port }).is_allowed()
        };
        let depends_on_client =
            self.after.reads_client_addresses(self.service) && self.ports.iter().any(may_open);
        let unknown = |why: String| Some(CallEffect::Unknown(why));
        match refusal {
            _ if depends_on_client && (depends_on_request || refusal.is_some()) => unknown(
                "the rules depend on the addresses of an ingress's clients, which the statistics \
                 lack; try `mode: dry-run` first"
                    .to_owned(),
            ),
            _ if depends_on_request => unknown(
                "the rules depend on the paths, methods, headers or tokens of its requests, which \
                 the statistics lack; try `mode: dry-run` first"
                    .to_owned(),
            ),
            Some(reason) if may_pass => {
                unknown(format!("it is not known which ports it uses, and on some, {reason}"))
            }
            Some(RefuseReason::Denied { ruling, .. }) => Some(CallEffect::Denied(
                ruling
                    .to_string()
                    .trim_start_matches("denied")
                    .trim_start_matches([':', ' '])
                    .into(),
            )),
            Some(reason) => Some(CallEffect::NoDestination(reason.to_string())),
            None => None,
        }
    }
}

fn admission(
    policy: &InboundPolicy,
    caller: &Caller,
    service: &ServiceName,
    kind: CallKind,
    port: PortKey,
) -> Admission {
    // Opaque data passes only if every request would.
    let opaque = policy.authorize(caller, service, &Operation::Opaque { port }).refused;
    let refused = match kind {
        CallKind::Request => {
            policy.authorize(caller, service, &Operation::Opening { port }).refused
        }
        CallKind::Connection => opaque.clone(),
    };
    match (refused, opaque) {
        (Some(reason), _) => Admission::None(reason),
        (None, Some(_)) => Admission::Some,
        (None, None) => Admission::All,
    }
}

/// For each service that runs on the workloads of one whose policies change, that other one.
pub(super) fn shared_services<'a>(
    state: &GatewayState,
    scopes: impl Iterator<Item = &'a ChangeScope>,
) -> BTreeMap<ServiceName, ServiceName> {
    let mut shared = BTreeMap::new();
    for scope in scopes {
        let ChangeScope::Access(policies) = scope else { continue };
        let targets = policies.iter().map(|policy| policy.service().to_string().parse());
        for target in targets.filter_map(Result::<ServiceName, _>::ok) {
            let workloads = state.workloads.read();
            let served = workloads.presence.endpoints(&target).flat_map(|row| &row.services);
            for other in served.filter(|other| other.name != target) {
                shared.entry(other.name.clone()).or_insert_with(|| target.clone());
            }
        }
    }
    shared
}

/// The policies of a service also protect its application port from callers of other services.
pub(super) fn shared_effect<'s>(
    set: &ChangeSet<'s>,
    service: &ServiceName,
    caller: &SpiffeId,
    calls: &ObservedCalls,
) -> Option<(&'s AppliedDocument, CallEffect)> {
    let other = set.shared.get(service)?;
    let comparison = AccessComparison::new(set.state.replica.node.cluster(), set.catalogs, other);
    let (document, _) = comparison.effect(set, caller, calls)?;
    let why = format!("the policies of {other} apply too, if both lead to one application port");
    Some((document, CallEffect::Unknown(why)))
}
