//! The client of the admin API: HTTPS that trusts the cluster's own root, a bearer credential, and errors that say what to
//! try.
//!
//! What is asked and answered is `causeway_gateway::admin::api`.

mod request;
mod roots;
mod transport_errors;
mod warnings;
mod watch;

#[cfg(test)]
mod tests;

pub(crate) use request::AdminRequest;
pub(crate) use roots::roots;
pub(crate) use watch::{WatchStream, watch_ended};

use crate::context::{AdminContext, ClusterArgs};
use crate::failure::CliError;
use anyhow::Result;
use causeway_gateway::admin::api::ApiProblem;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use transport_errors::explain;
use ureq::http::{Response, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};
use ureq::{Agent, Body};

/// How long a connection may take, with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request may take in all, unless it says otherwise.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Reasons for which a request did not reach anybody.
const UNREACHABLE_REASONS: [&str; 4] = ["refused", "connect_timeout", "no_route", "host_not_found"];
/// The largest answer that is read, in bytes.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// A cluster's admin API.
#[derive(Debug)]
pub(crate) struct AdminClient {
    access: AdminContext,
    agent: Agent,
    /// The gateways of the context, the first one first.
    addresses: Vec<String>,
    /// The one that is asked first: it answered last.
    current: AtomicUsize,
}

impl AdminClient {
    /// The API of the cluster that is meant.
    pub(crate) fn for_target(target: &ClusterArgs) -> Result<Self> {
        Self::new(target.resolve(|name| std::env::var_os(name))?)
    }

    /// The API of a cluster. Nothing is sent yet.
    pub(crate) fn new(access: AdminContext) -> Result<Self> {
        let agent = agent(&access)?;
        let file = &access.file;
        let addresses = std::iter::once(&file.admin).chain(&file.also).cloned().collect();
        Ok(Self { access, agent, addresses, current: AtomicUsize::new(0) })
    }

    /// What the requests go to.
    pub(crate) fn access(&self) -> &AdminContext {
        &self.access
    }

    /// The answer to a request.
    pub(crate) fn send<T: DeserializeOwned>(&self, request: &AdminRequest) -> Result<T> {
        self.read(self.send_raw(request)?)
    }

    /// The answer to a `GET` of `path`.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.send(&AdminRequest::get(path))
    }

    /// The answer to a `POST` of `body`.
    pub(crate) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T> {
        self.send(&AdminRequest::post(path, body)?)
    }

    /// Deletes what is at `path`.
    pub(crate) fn delete(&self, path: &str) -> Result<()> {
        self.send::<serde_json::Value>(&AdminRequest::delete(path)).map(drop)
    }

    /// The lines that the gateway sends until it ends or the caller has enough.
    pub(crate) fn watch(&self, request: &AdminRequest) -> Result<WatchStream> {
        Ok(WatchStream::new(self.send_raw(&request.clone().without_timeout())?))
    }

    /// The gateway that is asked.
    pub(crate) fn address(&self) -> &str {
        self.addresses.get(self.current.load(Relaxed)).map_or("", String::as_str)
    }

    /// Asks the next gateway of the context from now on, if there is another.
    pub(crate) fn use_next_gateway(&self) {
        self.current.store((self.current.load(Relaxed) + 1) % self.addresses.len(), Relaxed);
    }

    /// The answer to a request before its body is read. Another gateway of the context is asked when one cannot be reached,
    /// and so has not heard of the request.
    pub(crate) fn send_raw(&self, request: &AdminRequest) -> Result<Response<Body>> {
        self.with_failover(|| self.send_to_current(request))
    }

    /// The answer to a request, or what the gateway says in more words than a [`ApiProblem`] has
    /// when it does not do it.
    pub(crate) fn send_with_error_body<T: DeserializeOwned, E: DeserializeOwned>(
        &self,
        request: &AdminRequest,
    ) -> Result<Result<T, E>> {
        let mut response = self.with_failover(|| self.exchange(request))?;
        let status = response.status();
        if status.is_success() {
            return self.read(response).map(Ok);
        }
        let error_body =
            response.body_mut().with_config().limit(MAX_RESPONSE_BYTES).read_json::<serde_json::Value>().ok();
        let access = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        match error_body.clone().filter(|_| !access).map(serde_json::from_value) {
            Some(Ok(error_body)) => Ok(Err(error_body)),
            _ => Err(self
                .status_error(
                    status,
                    error_body.and_then(|error_body| serde_json::from_value(error_body).ok()),
                )
                .into()),
        }
    }

    /// What `attempt` gives with the first gateway that can be reached.
    fn with_failover<R>(&self, attempt: impl Fn() -> Result<R, CliError>) -> Result<R> {
        let mut first: Option<CliError> = None;
        for _ in &self.addresses {
            let failure = match attempt() {
                Ok(response) => return Ok(response),
                Err(failure) if UNREACHABLE_REASONS.contains(&failure.reason.as_str()) => failure,
                Err(failure) => return Err(failure.into()),
            };
            let next_cause = format!("nor can {}: {}", self.address(), failure.causes.join("; "));
            first = Some(first.map(|first| first.cause(next_cause)).unwrap_or(failure));
            self.use_next_gateway();
        }
        Err(first.unwrap_or_else(|| CliError::new("unreachable", "the context names no gateway")).into())
    }

    fn send_to_current(&self, request: &AdminRequest) -> Result<Response<Body>, CliError> {
        let response = self.exchange(request)?;
        if response.status().is_success() { Ok(response) } else { Err(self.error_from_response(response)) }
    }

    /// The answer of the gateway that is asked, whatever it is.
    fn exchange(&self, request: &AdminRequest) -> Result<Response<Body>, CliError> {
        let (url, bearer) = (self.url(request), format!("Bearer {}", self.access.file.credential));
        let sent = request.send(&self.agent, &url, &bearer);
        sent.map_err(|error| explain(&url, &self.access.origin, &error))
    }

    /// The body of an answer. What it warns of goes to standard error, whichever command asked.
    pub(crate) fn read<T: DeserializeOwned>(&self, mut response: Response<Body>) -> Result<T> {
        let read = response.body_mut().with_config().limit(MAX_RESPONSE_BYTES).read_to_vec();
        let parsed = read.and_then(|body| {
            let parsed = serde_json::from_slice(&body)?;
            warnings::show(&body);
            Ok(parsed)
        });
        Ok(parsed.map_err(|error| explain(self.address(), &self.access.origin, &error))?)
    }

    fn url(&self, request: &AdminRequest) -> String {
        format!("{}{}", self.address(), request.path())
    }

    /// What a refused request is told as.
    fn error_from_response(&self, mut response: Response<Body>) -> CliError {
        let error_body = response.body_mut().with_config().limit(1 << 20).read_json::<ApiProblem>();
        self.status_error(response.status(), error_body.ok())
    }

    /// What a request is told as that was answered with `status` and `told`.
    fn status_error(&self, status: StatusCode, error_body: Option<ApiProblem>) -> CliError {
        let admin = self.address();
        let failure = match error_body {
            Some(problem) => CliError::new(problem.reason, problem.message),
            None => CliError::new("not_a_gateway", format!("{admin} answered HTTP {status}"))
                .cause("that is no answer of an admin API: something else listens there, or a proxy is in between")
                .fix("give --admin with the address that the gateway's --admin has"),
        };
        match status {
            StatusCode::FORBIDDEN if failure.reason == "role-too-low" => failure,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => failure
                .cause(format!("the credential of {} was not accepted", self.access.origin))
                .fix("use the context that this gateway's cluster wrote: --context NAME"),
            StatusCode::NOT_FOUND if is_unknown_path(&failure) => {
                failure.fix("compare the releases: `causeway --version` here and `causeway status`")
            }
            _ => failure,
        }
    }
}

/// Whether it is the path that the gateway does not know, and not the thing asked for.
fn is_unknown_path(failure: &CliError) -> bool {
    failure.reason == "not_a_gateway"
}

fn agent(access: &AdminContext) -> Result<Agent> {
    let roots = roots(&access.file.ca, &access.origin)?;
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let tls = TlsConfig::builder()
        .provider(TlsProvider::Rustls)
        .unversioned_rustls_crypto_provider(causeway_identity::provider())
        .root_certs(RootCerts::new_with_certs(&roots))
        .build();
    let config = Agent::config_builder()
        .tls_config(tls)
        .https_only(true)
        .http_status_as_error(false)
        .max_redirects(0)
        // a gateway is reached directly; a proxy for the web does not know it
        .proxy(None)
        .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")))
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_global(Some(REQUEST_TIMEOUT))
        .build();
    Ok(config.new_agent())
}
