//! Decides which local requests may use the credential. Performs no I/O.
//!
//! Other users of the machine lack the token and the cookie. Web sites cannot send the cookie, and
//! fail the `Host` check if they point their own name at 127.0.0.1.

use axum::http::header::{COOKIE, HOST};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use data_encoding::HEXLOWER;
use subtle::ConstantTimeEq;

/// The routes below `/v1/` that the dashboard may read.
const READABLE_ROUTES: [&str; 18] = [
    "access",
    "audit",
    "ca",
    "diagnose",
    "edges",
    "egress",
    "evacuations",
    "federation",
    "gateways",
    "links",
    "locality",
    "resources",
    "revocations",
    "services",
    "sidecars",
    "stats",
    "status",
    "tap",
];

/// What to do with an admitted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DashboardAction {
    /// Set the cookie and continue to the start page.
    SignIn,
    /// Continue to the start page.
    Redirect,
    /// Forward it to a gateway.
    Forward,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DashboardRefusal {
    pub(super) status: StatusCode,
    pub(super) reason: &'static str,
    pub(super) message: &'static str,
}

const WRONG_HOST: DashboardRefusal = DashboardRefusal {
    status: StatusCode::FORBIDDEN,
    reason: "wrong-host",
    message: "the dashboard is only served as 127.0.0.1 or localhost",
};
const READ_ONLY: DashboardRefusal = DashboardRefusal {
    status: StatusCode::METHOD_NOT_ALLOWED,
    reason: "method-not-allowed",
    message: "the dashboard is read-only: use GET",
};
const NOT_SIGNED_IN: DashboardRefusal = DashboardRefusal {
    status: StatusCode::UNAUTHORIZED,
    reason: "unauthorized",
    message: "not signed in: open the URL that `causeway dashboard` printed when it last started",
};
const OTHER_ORIGIN: DashboardRefusal = DashboardRefusal {
    status: StatusCode::FORBIDDEN,
    reason: "cross-origin",
    message: "other sites cannot use the dashboard: open the URL that `causeway dashboard` printed",
};
const NOT_READABLE: DashboardRefusal = DashboardRefusal {
    status: StatusCode::FORBIDDEN,
    reason: "not-for-dashboard",
    message: "this is not available through the dashboard: use the causeway command",
};

/// The secrets of one run of the command.
pub(super) struct DashboardGuard {
    token: String,
    /// `NAME=VALUE`. The name includes the port, because browsers share cookies between ports.
    cookie: String,
}

impl DashboardGuard {
    pub(super) fn new(port: u16) -> Self {
        let secret = || HEXLOWER.encode(&rand::random::<[u8; 16]>());
        Self { token: secret(), cookie: format!("causeway-{port}={}", secret()) }
    }

    /// The secret in the printed URL.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// The value of `Set-Cookie`.
    pub(super) fn set_cookie(&self) -> String {
        format!("{}; Path=/; HttpOnly; SameSite=Strict", self.cookie)
    }

    pub(super) fn admit(&self, request: &Parts) -> Result<DashboardAction, DashboardRefusal> {
        let host = request.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("");
        // Any port is fine: an SSH tunnel may change it.
        if !["127.0.0.1", "localhost"].contains(&host.rsplit_once(':').map_or(host, |of| of.0)) {
            return Err(WRONG_HOST);
        }
        if request.method != Method::GET {
            return Err(READ_ONLY);
        }
        let path = request.uri.path();
        let query = request.uri.query().unwrap_or("");
        if path == "/" && query.strip_prefix("token=").is_some_and(|t| equal(t, &self.token)) {
            return Ok(DashboardAction::SignIn);
        }
        let cookies = request.headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
        if !cookies.flat_map(|line| line.split(';')).any(|one| equal(one.trim(), &self.cookie)) {
            return Err(NOT_SIGNED_IN);
        }
        // Browsers also send the cookie for pages on other ports of this machine.
        if is_from_other_origin(request) {
            return Err(OTHER_ORIGIN);
        }
        match path {
            "/" | "/dashboard" => Ok(DashboardAction::Redirect),
            _ if is_readable(path, query) => Ok(DashboardAction::Forward),
            _ => Err(NOT_READABLE),
        }
    }
}

/// Whether the browser says that a page of another origin caused the request.
pub(super) fn is_from_other_origin(request: &Parts) -> bool {
    let site = request.headers.get("sec-fetch-site");
    site.is_some_and(|site| site != "same-origin" && site != "none")
}

fn equal(text: &str, secret: &str) -> bool {
    text.as_bytes().ct_eq(secret.as_bytes()).into()
}

fn is_readable(path: &str, query: &str) -> bool {
    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/.-_*".contains(c));
    let is_watch = query.split('&').any(|pair| pair.starts_with("watch="));
    let route = path.strip_prefix("/v1/").and_then(|rest| rest.split('/').next());
    let is_listed =
        path.starts_with("/dashboard/") || route.is_some_and(|r| READABLE_ROUTES.contains(&r));
    is_listed && is_plain && !path.contains("..") && !is_watch
}
