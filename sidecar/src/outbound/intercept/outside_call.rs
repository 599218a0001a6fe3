//! Applies egress policies to one connection: before it is made, at its first bytes, and whenever
//! the policies change.

use crate::access_log::AccessLogEntry;
use crate::config::OutsidePolicy;
use crate::egress::{EgressControl, denial_text};
use crate::first_bytes::peek_stated_name;
use crate::outbound::error::OutboundError;
use causeway_model::{AccessMode, ServiceName};
use causeway_policy::{EgressRules, EgressVerdict, OutsideDestination};
use causeway_wire::control::EgressPolicies;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a client has to state a name, if its address alone does not decide.
const NAME_TIMEOUT: Duration = Duration::from_millis(250);
/// How long it has to complete the message with the name.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection that wants to leave the mesh.
#[derive(Clone)]
pub(super) struct OutsideCall<'a> {
    control: &'a EgressControl,
    to: OutsideDestination,
}

impl<'a> OutsideCall<'a> {
    pub(super) fn new(control: &'a EgressControl, addr: SocketAddr) -> Self {
        let names = control.hosts.names(addr.ip());
        let search = control.hosts.search.clone();
        Self { control, to: OutsideDestination { addr, names, stated: None, search } }
    }

    fn policies(&self) -> Arc<EgressPolicies> {
        self.control.policies.borrow().clone().unwrap_or_default()
    }

    /// Decides before anything is sent to the destination. Returns the service of an exit.
    pub(super) async fn admit(
        &mut self,
        tcp: &TcpStream,
        limit: Duration,
    ) -> Result<Option<ServiceName>, OutboundError> {
        match self.control.outside {
            OutsidePolicy::Refuse => return Err(OutboundError::OutsideMesh { addr: self.to.addr }),
            OutsidePolicy::Policy => {
                let mut known = self.control.policies.subscribe();
                if timeout(limit, known.wait_for(Option::is_some)).await.is_err() {
                    let text = "no gateway has sent the egress policies yet, and outside is policy";
                    return Err(OutboundError::OutsideDenied(text.to_owned()));
                }
            }
            OutsidePolicy::Pass => {}
        }
        let known = self.policies();
        let rules = rules(&known, AccessMode::Enforce);
        if rules.decide(&self.to) == EgressVerdict::Allowed {
            self.control.find_exit(rules, &mut self.to).await;
        }
        let needs_name = match rules.decide(&self.to) {
            EgressVerdict::Allowed => {
                let mut exits = rules.exit_hosts(self.to.addr.port());
                self.to.names.is_empty() && exits.any(|pattern| pattern.wildcard_suffix().is_some())
            }
            EgressVerdict::Via(_) => self.to.names.len() > 1,
            EgressVerdict::Refused => true,
        };
        if needs_name {
            self.to.stated = timeout(NAME_TIMEOUT, peek_stated_name(tcp, NAME_TIMEOUT))
                .await
                .unwrap_or_default();
        }
        self.decide().await
    }

    /// Decides again when the client or the server has begun to send.
    pub(super) async fn inspect(
        &mut self,
        client: &TcpStream,
        server: &TcpStream,
    ) -> Result<(), OutboundError> {
        let known = self.policies();
        let patience = if known.policies.is_empty() { Duration::ZERO } else { MESSAGE_TIMEOUT };
        tokio::select! {
            biased;
            stated = peek_stated_name(client, patience) => self.to.stated = stated,
            _ = server.readable() => {}
        }
        self.check_direct().await
    }

    /// Resolves when a change of the policies refuses the connection.
    pub(super) async fn revoked(&mut self) -> OutboundError {
        let mut changes = self.control.policies.subscribe();
        loop {
            if let Err(refusal) = Box::pin(self.check_direct()).await {
                return refusal;
            }
            // the sender outlives the call
            let _ = changes.changed().await;
        }
    }

    /// Decides about a connection that has been made directly, and so cannot move to an exit.
    async fn check_direct(&mut self) -> Result<(), OutboundError> {
        let Some(exit) = self.decide().await? else { return Ok(()) };
        let host = self.to.host();
        let port = self.to.addr.port();
        Err(OutboundError::OutsideDenied(format!(
            "egress policies allow port {port} of {host} only via {exit}: connect again"
        )))
    }

    async fn decide(&mut self) -> Result<Option<ServiceName>, OutboundError> {
        let known = self.policies();
        let rules = rules(&known, AccessMode::Enforce);
        self.control.find_names(rules, &mut self.to).await;
        self.control.find_exit(rules, &mut self.to).await;
        let verdict = rules.decide(&self.to);
        tracing::debug!(
            names = ?self.to.names, stated = ?self.to.stated_name(),
            policies = known.policies.len(), ?verdict,
            "applied the egress policies"
        );
        match verdict {
            EgressVerdict::Allowed => Ok(None),
            EgressVerdict::Via(exit) => Ok(Some(exit.clone())),
            EgressVerdict::Refused => {
                Err(OutboundError::OutsideDenied(self.control.refuse(rules, &self.to)))
            }
        }
    }

    /// Whether a dry run refuses it, by the names known so far.
    pub(super) fn would_refuse(&self) -> bool {
        rules(&self.policies(), AccessMode::DryRun).decide(&self.to) == EgressVerdict::Refused
    }

    /// Does the lookups that enforcing the dry runs would.
    pub(super) async fn find_dry_run_names(&mut self) {
        self.control.find_names(rules(&self.policies(), AccessMode::DryRun), &mut self.to).await;
    }

    /// Counts the connection, and names its destination in `access`.
    pub(super) fn record(&self, failure: Option<&OutboundError>, access: &mut AccessLogEntry) {
        self.describe(failure, access);
        self.count(failure, access);
    }

    pub(super) fn describe(&self, failure: Option<&OutboundError>, access: &mut AccessLogEntry) {
        let why = || denial_text(rules(&self.policies(), AccessMode::DryRun), &self.to);
        let would_refuse = !is_refusal(failure) && self.would_refuse();
        access.record_outside(&self.to.host(), would_refuse.then(why));
    }

    pub(super) fn count(&self, failure: Option<&OutboundError>, access: &AccessLogEntry) {
        let is_refused = is_refusal(failure);
        let counts = OutsideCounts {
            connections: 1,
            refused: is_refused.into(),
            would_refuse: (!is_refused && self.would_refuse()).into(),
            failed: (failure.is_some() && !is_refused).into(),
        };
        let to = OutsideHost { host: self.to.host(), port: self.to.addr.port() };
        access.count_outside(to, counts);
    }
}

fn is_refusal(failure: Option<&OutboundError>) -> bool {
    matches!(failure, Some(OutboundError::OutsideDenied(_) | OutboundError::OutsideMesh { .. }))
}

fn rules(known: &EgressPolicies, mode: AccessMode) -> EgressRules<'_> {
    EgressRules { policies: &known.policies, mode }
}

#[cfg(test)]
mod tests;
