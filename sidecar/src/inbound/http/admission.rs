//! Decides whether the application gets a request.
//!
//! 1. If it has authorization servers: refuse it if no answer of theirs could get it allowed, count
//!    it toward the limits, ask them, and apply their headers.
//! 2. Verify its token.
//! 3. Evaluate the rules, and count it unless step 1 has.
//!
//! All steps use one version of the policy. If another one arrives before the request is sent, they
//! are repeated. The request is counted only once, and its servers are only asked again if their
//! policies have changed.

use super::client_limits::count_request;
use super::external_checks::{ExternalChecks, ask_server};
use super::failure::RequestFailure;
use crate::access_log::AccessLogEntry;
use crate::external_auth::ClientHeaderEdits;
use crate::inbound::authorization::{CallPolicies, PortAccess, wait_policy_refusal};
use crate::inbound::call::InboundCall;
use crate::inbound::end_user::{EndUser, RejectedToken, bearer};
use crate::inbound::refusal::{StreamRefusal, violation};
use crate::inbound::request::InboundRequest;
use causeway_model::{AccessMode, Defaults, ServiceName};
use causeway_policy::route::set_time_left;
use causeway_policy::{InboundPolicy, PendingHeaders};
use causeway_wire::CloseCode;
use http::HeaderMap;
use std::pin::pin;
use std::sync::Arc;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

/// Waits for an upload that outlasts its response, and ends it if a policy denies the request.
pub(in crate::inbound) async fn supervise_upload(
    call: &InboundCall<'_>,
    request: &mut InboundRequest,
) {
    let Some(mut upload) = request.upload.take() else { return };
    let handle = upload.abort_handle();
    tokio::select! {
        biased;
        _ = &mut upload => {}
        _ = Box::pin(abort_if_denied(call, request, handle)) => {}
    }
}

/// Resolves when a policy denies `request`, after ending its `upload`. The caller may ignore the
/// end of the response, and keep sending.
async fn abort_if_denied(
    call: &InboundCall<'_>,
    request: &InboundRequest,
    upload: AbortHandle,
) -> StreamRefusal {
    let mut member = call.inbound.silence_hold.barrier.join();
    let revoked = pin!(wait_policy_refusal(call, |policy| {
        CallPolicies::of(call).evaluate(policy, PortAccess::Request(request)).err()
    }));
    let refused = member.watch(revoked).await;
    upload.abort();
    refused
}

/// The decision on one request. It holds the request, so that nothing else can change it.
pub(super) struct Admission<'a> {
    call: &'a InboundCall<'a>,
    request: &'a mut InboundRequest,
    /// The version that the decision is based on.
    policy: Arc<InboundPolicy>,
    /// The checks that the request has passed.
    checks: ExternalChecks,
    /// Its headers before those checks.
    callers_headers: Option<Box<HeaderMap>>,
    /// What the authorization servers add to the response.
    pub(super) for_client: ClientHeaderEdits,
    is_counted: bool,
    is_dry_run_reported: bool,
}

impl<'a> Admission<'a> {
    pub(super) fn new(call: &'a InboundCall<'a>, request: &'a mut InboundRequest) -> Self {
        Self {
            call,
            request,
            policy: call.inbound.current_policy(),
            checks: ExternalChecks::default(),
            callers_headers: None,
            for_client: ClientHeaderEdits::default(),
            is_counted: false,
            is_dry_run_reported: false,
        }
    }

    pub(super) fn request(&self) -> &InboundRequest {
        self.request
    }

    /// Keeps the task that still sends the request's body, for [`supervise_upload`].
    pub(super) fn set_upload(&mut self, upload: Option<JoinHandle<()>>) {
        self.request.upload = upload;
    }

    /// Whether the decision may have to wait for an authorization server.
    pub(super) fn may_ask_servers(&self) -> bool {
        self.policy.has_external_checks()
    }

    /// Moves to the current policy. Returns whether that is another one, which must decide again.
    pub(super) fn update_policy(&mut self) -> bool {
        if Arc::ptr_eq(&self.call.inbound.policy.borrow(), &self.policy) {
            return false;
        }
        tracing::debug!("the policy has changed before the request was sent");
        self.policy = self.call.inbound.current_policy();
        true
    }

    /// Succeeds if the current policy allows the request, as it is afterwards.
    pub(super) async fn decide(
        &mut self,
        access: &mut AccessLogEntry,
    ) -> Result<(), RequestFailure> {
        while self.needs_preparation() {
            Box::pin(self.prepare(access)).await?;
            if !self.update_policy() {
                break;
            }
        }
        let verdict =
            CallPolicies::of(self.call).admit(&self.policy, PortAccess::Request(self.request));
        let denial = verdict.map_err(|refused| self.explain(refused))?;
        if let Some(denial) = &denial
            && !std::mem::replace(&mut self.is_dry_run_reported, true)
        {
            access.record_dry_run_refusal(denial);
        }
        self.normalize_path()?;
        self.count(access)?;
        tracing::debug!(dry_run_denies = denial.is_some(), "authorized");
        Ok(())
    }

    /// Resolves when a later policy denies the request. Then ends its upload too.
    pub(super) async fn revoked(&self) -> StreamRefusal {
        if let Some(upload) = &self.request.upload {
            return Box::pin(abort_if_denied(self.call, self.request, upload.abort_handle())).await;
        }
        wait_policy_refusal(self.call, |policy| {
            if Arc::ptr_eq(policy, &self.policy) {
                return None;
            }
            CallPolicies::of(self.call).evaluate(policy, PortAccess::Request(self.request)).err()
        })
        .await
    }

    fn needs_preparation(&self) -> bool {
        self.policy.has_external_checks()
            || self.callers_headers.is_some()
            || self.policy.issuers().next().is_some()
    }

    /// The steps that may have to wait.
    async fn prepare(&mut self, access: &mut AccessLogEntry) -> Result<(), RequestFailure> {
        // a caller that may make no request must not cause token verification
        CallPolicies::of(self.call).admit(&self.policy, PortAccess::Opening)?;
        let checks = ExternalChecks::select(self.call, &self.policy, self.request);
        if checks != self.checks {
            Box::pin(self.run_checks(&checks, access)).await?;
            self.checks = checks;
            if let Some(deadline) = self.request.deadline {
                let left = deadline.saturating_duration_since(Instant::now());
                set_time_left(&mut self.request.head.headers, left);
            }
        }
        let authenticated = self.authenticate().await;
        let may_be_servers_token =
            self.callers_headers.is_some() && self.request.with_callers_token.is_none();
        if authenticated.is_err()
            && may_be_servers_token
            && self.has_older_defaults()
            && !self.may_deny_rejected_token()
        {
            tracing::debug!("leaving the authorization server's token to the application");
            self.request.with_callers_token = self.callers_headers.clone();
            return self.authenticate().await;
        }
        authenticated
    }

    /// Whether the rejected token is meant for a policy that denies by claims. To ignore it
    /// would let a denied user in, for example while the issuer's keys are unavailable.
    fn may_deny_rejected_token(&self) -> bool {
        let verifier = &self.call.inbound.end_users;
        let headers = self.request.token_headers();
        let mut may_deny = false;
        CallPolicies::of(self.call).for_each_service(&self.policy, |service, _, mode| {
            let denies_by_claims = self.policy.jwt_policies(service).any(|(_, policy)| {
                policy.mode() == AccessMode::Enforce && policy.denied_claims().next().is_some()
            });
            if mode == AccessMode::Enforce && denies_by_claims {
                let verified = verifier.verify(&self.policy, service, headers, self.request.began);
                may_deny |=
                    verified.map_or_else(|why| !why.is_for_someone_else, |user| user.is_some());
            }
        });
        may_deny
    }

    fn has_older_defaults(&self) -> bool {
        *self.call.inbound.defaults.borrow() < Defaults::V0_3
    }

    async fn run_checks(
        &mut self,
        checks: &ExternalChecks,
        access: &mut AccessLogEntry,
    ) -> Result<(), RequestFailure> {
        let has_older_defaults = self.has_older_defaults();
        let headers = &mut self.request.head.headers;
        match &self.callers_headers {
            Some(original) => headers.clone_from(original),
            None => self.callers_headers = Some(Box::new(headers.clone())),
        }
        // With older defaults, a server's token counts only if the caller has sent none.
        let keeps_token = has_older_defaults && !matches!(bearer(headers), Ok(None));
        self.request.with_callers_token = keeps_token.then(|| Box::new(headers.clone()));
        // first, so that no server sees forged values, and none loses its own
        checks.remove_unchecked_headers(headers);
        let servers = checks.needed();
        if servers.is_empty() {
            return Ok(());
        }
        let pending = PendingHeaders(&servers);
        if keeps_token || !pending.contains_token() {
            self.authenticate().await?;
        }
        let unchecked = PortAccess::Unchecked(self.request, &pending);
        CallPolicies::of(self.call)
            .admit(&self.policy, unchecked)
            .map_err(|refused| self.explain(refused))?;
        self.normalize_path()?;
        self.count(access)?;
        for server in servers {
            self.for_client.extend(ask_server(self.call, server, self.request).await?);
        }
        Ok(())
    }

    /// Verifies the token for each service, since each trusts its own issuers.
    async fn authenticate(&mut self) -> Result<(), RequestFailure> {
        let mut services = Vec::new();
        CallPolicies::of(self.call).for_each_service(&self.policy, |service, _, mode| {
            if self.policy.reads_tokens(service) {
                services.push((service.clone(), mode));
            }
        });
        self.request.users.clear();
        for (service, mode) in services {
            match self.verify_token(&service, mode).await {
                Ok(Some(user)) => {
                    tracing::debug!(%service, "verified the token");
                    self.request.users.push((service, user));
                }
                Ok(None) => tracing::debug!(%service, "the request has no end user"),
                Err(why) => {
                    tracing::debug!(%service, reason = %why.reason, ?mode, "rejected the token");
                    if mode == AccessMode::Enforce {
                        return Err(why.into());
                    }
                }
            }
        }
        Ok(())
    }

    async fn verify_token(
        &self,
        service: &ServiceName,
        mode: AccessMode,
    ) -> Result<Option<Arc<EndUser>>, RejectedToken> {
        let inbound = self.call.inbound;
        let verifier = &inbound.end_users;
        let headers = self.request.token_headers();
        let began = self.request.began;
        if mode == AccessMode::DryRun {
            // a dry run does not wait for keys
            return verifier.verify(&inbound.current_policy(), service, headers, began);
        }
        verifier.authenticate(&inbound.policy, service, headers, began).await
    }

    /// If enforced policies could be bypassed with the path as it was sent, everyone must see the
    /// one that they matched.
    fn normalize_path(&mut self) -> Result<(), StreamRefusal> {
        let sent = self.request.target.path();
        let mut is_needed = false;
        CallPolicies::of(self.call).for_each_service(&self.policy, |service, _, mode| {
            if mode == AccessMode::Enforce && self.policy.reads_paths(service) {
                self.request.head.encode_fragment();
                is_needed |= self.policy.needs_normal_form(service, sent);
            }
        });
        if !is_needed {
            return Ok(());
        }
        let Some(path) = self.request.for_rules(&self.policy, None).path().map(ToString::to_string)
        else {
            return Ok(());
        };
        self.request.head.set_path(&path).map_err(|error| violation(&error))
    }

    fn count(&mut self, access: &mut AccessLogEntry) -> Result<(), RequestFailure> {
        if std::mem::replace(&mut self.is_counted, true) {
            return Ok(());
        }
        count_request(self.call, &self.policy, &mut self.request.head, access)
    }

    /// Adds to a denial that the path is ambiguous, if it is.
    fn explain(&self, mut refused: StreamRefusal) -> StreamRefusal {
        if refused.code == CloseCode::Denied
            && let Some(why) = self.request.for_rules(&self.policy, None).path_error()
        {
            refused.detail = format!("{}; {why}", refused.detail);
        }
        tracing::debug!(cause = refused.detail, "denied");
        refused
    }
}
