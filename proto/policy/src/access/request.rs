//! What a caller asks for.

use super::Claims;
use causeway_model::{PolicyName, PortKey, RequestPath, RequestPathError};
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, Method, Uri};
use std::sync::OnceLock;

static NO_CLAIMS: Claims = Claims::new();

/// What is asked about.
#[derive(Clone, Debug)]
pub enum Operation<'a> {
    /// A connection or flow whose bytes nobody reads on the way: also one to a port of HTTP, where requests are not looked at.
    Opaque {
        /// The port of the service.
        port: PortKey,
    },
    /// A stream opens on which requests will come, each of which will be asked about.
    Opening {
        /// The port of the service.
        port: PortKey,
    },
    /// One HTTP request.
    Request {
        /// The port of the service.
        port: PortKey,
        /// The request.
        request: AccessRequest<'a>,
    },
}

impl Operation<'_> {
    /// The port of the service.
    pub fn port(&self) -> PortKey {
        match self {
            Self::Opaque { port } | Self::Opening { port } | Self::Request { port, .. } => *port,
        }
    }

    /// The request, if it is one.
    pub fn request(&self) -> Option<&AccessRequest<'_>> {
        match self {
            Self::Request { request, .. } => Some(request),
            Self::Opaque { .. } | Self::Opening { .. } => None,
        }
    }
}

/// What the target of a request names.
#[derive(Clone, Debug, PartialEq, Eq)]
enum TargetForm {
    Path(RequestPath),
    /// A path that applications read in different ways.
    Ambiguous(RequestPathError),
    /// `OPTIONS *`: the server itself (RFC 9112 section 3.2.4).
    Server,
    /// `CONNECT host:port`: a tunnel, in which nobody sees paths (RFC 9110 section 9.3.6).
    Tunnel,
}

/// The head of an HTTP request, as rules see it.
#[derive(Clone, Debug)]
pub struct AccessRequest<'a> {
    pub(super) method: &'a Method,
    target: &'a Uri,
    /// What it names, once a rule asks for it.
    target_form: OnceLock<TargetForm>,
    pub(super) headers: &'a HeaderMap,
    claims: &'a Claims,
    /// The policies that believe the claims; nothing if all do.
    trusting_policies: Option<&'a [PolicyName]>,
}

impl<'a> AccessRequest<'a> {
    /// The request with this head. `claims` are those of a token that was validated; without one there are none.
    ///
    /// Where rules [look at paths](super::AccessRules::reads_paths), what is forwarded has to have [`Request::path`] as its path, or the
    /// application sees another one than the rules.
    pub fn new(method: &'a Method, target: &'a Uri, headers: &'a HeaderMap, claims: &'a Claims) -> Self {
        Self { method, target, target_form: OnceLock::new(), headers, claims, trusting_policies: None }
    }

    /// Only these policies [believe](causeway_model::AccessPolicy::issuers) who issued the token: the rules of others see no claims, for
    /// what one issuer calls an admin need not be what another does.
    #[must_use]
    pub fn trusted_by(mut self, policies: &'a [PolicyName]) -> Self {
        self.trusting_policies = Some(policies);
        self
    }

    /// The claims that rules of `policy` see.
    pub(super) fn claims_for(&self, policy: &PolicyName) -> &'a Claims {
        let trusts =
            self.trusting_policies.is_none_or(|trusting_policies| trusting_policies.contains(policy));
        if trusts { self.claims } else { &NO_CLAIMS }
    }

    fn target_form(&self) -> &TargetForm {
        self.target_form.get_or_init(|| match self.target.path() {
            "*" if self.method == Method::OPTIONS => TargetForm::Server,
            "" if self.method == Method::CONNECT => TargetForm::Tunnel,
            path => RequestPath::parse(path).map_or_else(TargetForm::Ambiguous, TargetForm::Path),
        })
    }

    /// The path in its normal form; nothing for `OPTIONS *`, for a tunnel, and if it has none.
    pub fn path(&self) -> Option<&RequestPath> {
        match self.target_form() {
            TargetForm::Path(path) => Some(path),
            TargetForm::Ambiguous(_) | TargetForm::Server | TargetForm::Tunnel => None,
        }
    }

    /// Why the path has no normal form. No rule that names paths allows the request then, and each that does denies it.
    pub fn path_error(&self) -> Option<RequestPathError> {
        match self.target_form() {
            TargetForm::Ambiguous(why) => Some(*why),
            TargetForm::Path(_) | TargetForm::Server | TargetForm::Tunnel => None,
        }
    }

    /// Whether it could be for any path.
    pub(super) fn is_path_unknown(&self) -> bool {
        matches!(self.target_form(), TargetForm::Tunnel | TargetForm::Ambiguous(_))
    }

    /// Every host that it names, without ports; an application may look at any of them. One that cannot be read is empty.
    pub(super) fn hosts(&self) -> Vec<&'a str> {
        let named = self.headers.get_all(HOST).iter().map(|value| value.to_str().map_or("", without_port));
        self.target.host().into_iter().chain(named).collect()
    }
}

/// The host of `authority`; nothing if it is none.
fn without_port(authority: &str) -> &str {
    if authority.parse::<Authority>().is_err() || authority.contains('@') {
        return "";
    }
    let port = authority.rfind(':').filter(|&colon| !authority[colon..].contains(']'));
    port.map_or(authority, |colon| &authority[..colon])
}
