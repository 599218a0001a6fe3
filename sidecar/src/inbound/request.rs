//! An inbound HTTP request. Policies judge the same head that the application gets.

use super::end_user::EndUser;
use super::refusal::{StreamRefusal, violation};
use causeway_http::RequestHead;
use causeway_model::ServiceName;
use causeway_policy::{AccessRequest, Claims, InboundPolicy};
use causeway_runtime::clock::unix_now;
use http::{HeaderMap, Uri};
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The claims of a request without an end user.
static NO_CLAIMS: Claims = Claims::new();

/// A request without the headers that its caller may not set.
pub(super) struct InboundRequest {
    pub(super) head: RequestHead,
    /// The original request target.
    pub(super) target: Uri,
    /// The end user, as verified for each service that reads tokens.
    pub(super) users: Vec<(ServiceName, Arc<EndUser>)>,
    /// The caller's headers, if its token counts whatever an authorization server does to it.
    pub(super) with_callers_token: Option<Box<HeaderMap>>,
    /// Start time, in Unix seconds.
    pub(super) began: u64,
    /// When the caller stops waiting.
    pub(super) deadline: Option<Instant>,
    /// The number of the client's connection, if that is pinned.
    pub(super) pin: Option<u64>,
    /// Its session at an ingress.
    pub(super) session: Option<u64>,
    /// The number of authorization checks that have led to it. It can only cause a refusal.
    pub(super) auth_depth: u64,
    /// The task that sends the rest of its body, if the response has begun before its end.
    pub(super) upload: Option<JoinHandle<()>>,
}

impl InboundRequest {
    pub(super) fn new(head: RequestHead) -> Result<Self, StreamRefusal> {
        let target = head.target().map_err(|error| violation(&error))?;
        Ok(Self {
            head,
            target,
            users: Vec::new(),
            with_callers_token: None,
            began: unix_now(),
            deadline: None,
            pin: None,
            session: None,
            auth_depth: 0,
            upload: None,
        })
    }

    /// The headers whose token names the end user.
    pub(super) fn token_headers(&self) -> &HeaderMap {
        self.with_callers_token.as_deref().unwrap_or(&self.head.headers)
    }

    pub(super) fn user_for(&self, service: &ServiceName) -> Option<&EndUser> {
        self.users.iter().find(|(of, _)| of == service).map(|(_, user)| &**user)
    }

    /// The request of `user`, as access rules see it.
    pub(super) fn for_rules<'a>(
        &'a self,
        policy: &InboundPolicy,
        user: Option<&'a EndUser>,
    ) -> AccessRequest<'a> {
        let request = |claims| {
            AccessRequest::new(&self.head.method, &self.target, &self.head.headers, claims)
                .with_defaults(policy.defaults())
        };
        match user {
            Some(user) => request(&user.claims).trusted_by(&user.trusting_policies),
            None => request(&NO_CLAIMS),
        }
    }

    /// Whether the connections may become a tunnel. Over HTTP/2, tunneled bytes are a body.
    pub(super) fn may_switch_protocol(&self) -> bool {
        self.head.may_tunnel() && self.head.version != http::Version::HTTP_2
    }
}
