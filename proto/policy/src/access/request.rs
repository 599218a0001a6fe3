//! The operations that access policies evaluate.

use super::{Claims, PendingHeaders};
use causeway_model::{Defaults, PathReadings, PolicyName, PortKey, RequestPath, RequestPathError};
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, Method, Uri};
use std::sync::OnceLock;

static NO_CLAIMS: Claims = Claims::new();

/// An operation to authorize.
#[derive(Clone, Debug)]
pub enum Operation<'a> {
    /// An opaque connection or UDP flow. This includes connections to an HTTP port whose requests
    /// are not parsed.
    Opaque {
        /// The port of the service.
        port: PortKey,
    },
    /// The opening of a request stream. Each request on it is authorized separately.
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

/// The form of a request target.
#[derive(Clone, Debug, PartialEq, Eq)]
enum TargetForm {
    /// The readings of its normal form.
    Path(PathReadings),
    /// A path that could be any other.
    Ambiguous(RequestPathError),
    /// `OPTIONS *`: the server itself (RFC 9112 section 3.2.4).
    Server,
    /// `CONNECT host:port`: a tunnel, whose paths are not visible (RFC 9110 section 9.3.6).
    Tunnel,
}

/// The head of an HTTP request, as rules see it.
#[derive(Clone, Debug)]
pub struct AccessRequest<'a> {
    pub(super) method: &'a Method,
    target: &'a Uri,
    /// Parsed on first use.
    target_form: OnceLock<TargetForm>,
    pub(super) headers: &'a HeaderMap,
    claims: &'a Claims,
    /// The policies that trust the token's issuer. `None` means all.
    trusting_policies: Option<&'a [PolicyName]>,
    pub(super) pending: Option<&'a PendingHeaders<'a>>,
    defaults: Defaults,
}

impl<'a> AccessRequest<'a> {
    /// Creates a request from its head. `claims` come from a verified token, and are empty without
    /// one.
    ///
    /// If the rules [distinguish](super::AccessRules::distinguishes) the readings of its path,
    /// forward the request with [`AccessRequest::path`].
    pub fn new(
        method: &'a Method,
        target: &'a Uri,
        headers: &'a HeaderMap,
        claims: &'a Claims,
    ) -> Self {
        Self {
            method,
            target,
            target_form: OnceLock::new(),
            headers,
            claims,
            trusting_policies: None,
            pending: None,
            defaults: Defaults::default(),
        }
    }

    /// Sets the cluster's defaults. Before 0.3, a path with several readings could be any path.
    #[must_use]
    pub fn with_defaults(mut self, defaults: Defaults) -> Self {
        self.defaults = defaults;
        self
    }

    /// Restricts the claims to the policies that [trust](causeway_model::AccessPolicy::issuers) the
    /// token's issuer. Other policies see no claims, because one issuer's "admin" need not be
    /// another's.
    #[must_use]
    pub fn trusted_by(mut self, policies: &'a [PolicyName]) -> Self {
        self.trusting_policies = Some(policies);
        self
    }

    /// Assumes the most favourable values for the `pending` headers. A denial is then final, but
    /// an allowed request must be evaluated again with their real values.
    #[must_use]
    pub fn with_pending(mut self, pending: &'a PendingHeaders<'a>) -> Self {
        self.pending = Some(pending);
        self
    }

    /// The claims that rules of `policy` see.
    pub(super) fn claims_for(&self, policy: &PolicyName) -> &'a Claims {
        let trusts = self
            .trusting_policies
            .is_none_or(|trusting_policies| trusting_policies.contains(policy));
        if trusts { self.claims } else { &NO_CLAIMS }
    }

    fn target_form(&self) -> &TargetForm {
        self.target_form.get_or_init(|| match self.target.path() {
            "*" if self.method == Method::OPTIONS => TargetForm::Server,
            "" if self.method == Method::CONNECT => TargetForm::Tunnel,
            path => match self.defaults {
                Defaults::V0_2 => RequestPath::parse(path).map(PathReadings::from),
                Defaults::V0_3 => PathReadings::of_normal_form(path),
            }
            .map_or_else(TargetForm::Ambiguous, TargetForm::Path),
        })
    }

    /// The normalized path. `None` for `OPTIONS *`, tunnels, and paths that cannot be normalized.
    pub fn path(&self) -> Option<&RequestPath> {
        self.readings().map(PathReadings::normal)
    }

    pub(super) fn readings(&self) -> Option<&PathReadings> {
        match self.target_form() {
            TargetForm::Path(path) => Some(path),
            TargetForm::Ambiguous(_) | TargetForm::Server | TargetForm::Tunnel => None,
        }
    }

    /// Why the path cannot be normalized. Path conditions then match in deny rules but not in allow
    /// rules.
    pub fn path_error(&self) -> Option<RequestPathError> {
        match self.target_form() {
            TargetForm::Ambiguous(why) => Some(*why),
            TargetForm::Path(_) | TargetForm::Server | TargetForm::Tunnel => None,
        }
    }

    /// Whether the request could be for any path.
    pub(super) fn is_path_unknown(&self) -> bool {
        matches!(self.target_form(), TargetForm::Tunnel | TargetForm::Ambiguous(_))
    }

    /// All hosts in the request, without ports, since an application may use any of them. An
    /// unparsable host is an empty string.
    pub(super) fn hosts(&self) -> Vec<&'a str> {
        let named =
            self.headers.get_all(HOST).iter().map(|value| value.to_str().map_or("", without_port));
        self.target.host().into_iter().chain(named).collect()
    }
}

/// The host of `authority`, or an empty string if it is invalid.
fn without_port(authority: &str) -> &str {
    if authority.parse::<Authority>().is_err() || authority.contains('@') {
        return "";
    }
    let port = authority.rfind(':').filter(|&colon| !authority[colon..].contains(']'));
    port.map_or(authority, |colon| &authority[..colon])
}
