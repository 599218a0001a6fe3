//! Admin API client: HTTPS with the cluster's own root, a bearer credential, and errors that
//! suggest a fix.
//!
//! Request and response types are in `causeway_api`.

mod live;
mod request;
mod roots;
mod transport_errors;
mod warnings;
mod watch;

#[cfg(test)]
mod tests;

pub(crate) use live::{LiveClient, POLL_TIMEOUT};
pub(crate) use request::AdminRequest;
pub(crate) use roots::roots;
pub(crate) use watch::{WatchStream, watch_ended};

use crate::context::{AdminContext, ClusterArgs};
use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_api::context::ContextFile;
use causeway_api::{ApiProblem, KEEP_ROLLBACK_HEADER};
use causeway_model::ReasonCode;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::IsTerminal;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use transport_errors::explain;
use ureq::http::{Response, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};
use ureq::{Agent, Body};

/// Connect timeout, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Default timeout for a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an operator at a terminal can cancel a change that cannot be rolled back.
const CANCEL_TIME: Duration = Duration::from_secs(5);
/// Error reasons that mean the request never reached a gateway.
const UNREACHABLE_REASONS: [ReasonCode; 4] = [
    ReasonCode::Refused,
    ReasonCode::AdminConnectTimeout,
    ReasonCode::AdminNoRoute,
    ReasonCode::HostNotFound,
];
/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// Client for one cluster's admin API.
#[derive(Debug)]
pub(crate) struct AdminClient {
    access: AdminContext,
    agent: Agent,
    /// That of `access`, until a gateway replaces it in the file.
    credential: Mutex<String>,
    /// Gateway addresses from the context, primary first.
    addresses: Vec<String>,
    /// Index of the address to try first: the last one that responded.
    current: AtomicUsize,
}

impl AdminClient {
    /// Creates a client for the cluster selected on the command line.
    pub(crate) fn for_target(target: &ClusterArgs) -> Result<Self> {
        Self::new(target.resolve(|name| std::env::var_os(name))?)
    }

    /// Creates a client without connecting.
    pub(crate) fn new(access: AdminContext) -> Result<Self> {
        let agent = agent(&access)?;
        let file = &access.file;
        let addresses = std::iter::once(&file.admin).chain(&file.also).cloned().collect();
        let credential = Mutex::new(file.credential.clone());
        Ok(Self { access, agent, credential, addresses, current: AtomicUsize::new(0) })
    }

    /// The context this client uses.
    pub(crate) fn access(&self) -> &AdminContext {
        &self.access
    }

    /// Sends a request and parses the response.
    pub(crate) fn send<T: DeserializeOwned>(&self, request: &AdminRequest) -> Result<T> {
        self.read(self.send_raw(request)?)
    }

    /// Sends `GET path`.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.send(&AdminRequest::get(path))
    }

    /// Sends `POST path` with a JSON body.
    pub(crate) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T> {
        self.send(&AdminRequest::post(path, body)?)
    }

    /// Sends `DELETE path`.
    pub(crate) fn delete(&self, path: &str) -> Result<()> {
        self.send::<serde_json::Value>(&AdminRequest::delete(path)).map(drop)
    }

    /// Opens a streaming response.
    pub(crate) fn watch(&self, request: &AdminRequest) -> Result<WatchStream> {
        Ok(WatchStream::new(self.send_raw(&request.clone().without_timeout())?))
    }

    /// Address of the current gateway.
    pub(crate) fn address(&self) -> &str {
        self.addresses.get(self.current.load(Relaxed)).map_or("", String::as_str)
    }

    /// Switches to the next gateway of the context, if there is one.
    pub(crate) fn use_next_gateway(&self) {
        self.current.store((self.current.load(Relaxed) + 1) % self.addresses.len(), Relaxed);
    }

    /// Sends a request and returns the response with its body unread. Fails over only if a gateway
    /// is unreachable, so a request is never executed twice.
    pub(crate) fn send_raw(&self, request: &AdminRequest) -> Result<Response<Body>> {
        let response = self.exchange(request)?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => {
                Err(self.status_error(status, &read_body(response).unwrap_or_default()).into())
            }
        }
    }

    /// Sends a request whose error responses carry a body `E` with more detail than a
    /// [`ApiProblem`].
    pub(crate) fn send_with_error_body<T: DeserializeOwned, E: DeserializeOwned>(
        &self,
        request: &AdminRequest,
    ) -> Result<Result<T, E>> {
        let response = self.exchange(request)?;
        let status = response.status();
        if status.is_success() {
            return self.read(response).map(Ok);
        }
        let body = read_body(response).unwrap_or_default();
        let access = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        match serde_json::from_slice(&body) {
            Ok(error_body) if !access => Ok(Err(error_body)),
            _ => Err(self.status_error(status, &body).into()),
        }
    }

    /// Returns the response, whatever its status. Announces a change that ends the possibility of a
    /// downgrade before it makes it.
    fn exchange(&self, request: &AdminRequest) -> Result<Response<Body>> {
        let response =
            self.exchange_with_any(&request.clone().header(KEEP_ROLLBACK_HEADER, "true"))?;
        if response.status() != StatusCode::PRECONDITION_REQUIRED {
            return Ok(response);
        }
        let problem: ApiProblem = self.read(response)?;
        output::warn(&problem.message);
        if std::io::stderr().is_terminal() {
            output::note(&format!("continuing in {} s; Ctrl-C cancels", CANCEL_TIME.as_secs()));
            std::thread::sleep(CANCEL_TIME);
        }
        self.exchange_with_any(request)
    }

    /// Tries each gateway in turn, and returns the first response.
    fn exchange_with_any(&self, request: &AdminRequest) -> Result<Response<Body>> {
        let mut first: Option<CliError> = None;
        for _ in &self.addresses {
            let failure = match self.exchange_with(self.address(), request) {
                Ok(response) => return Ok(response),
                Err(failure) if failure.reason.is_any_of(&UNREACHABLE_REASONS) => failure,
                Err(failure) => return Err(failure.into()),
            };
            let next_cause =
                format!("{} is also unreachable: {}", self.address(), failure.causes.join("; "));
            first = Some(first.map(|first| first.cause(next_cause)).unwrap_or(failure));
            self.use_next_gateway();
        }
        Err(first
            .unwrap_or_else(|| {
                CliError::new(ReasonCode::Unreachable, "the context has no gateway address")
            })
            .into())
    }

    fn exchange_with(
        &self,
        address: &str,
        request: &AdminRequest,
    ) -> Result<Response<Body>, CliError> {
        let url = format!("{address}{}", request.path());
        let send = |credential: &str| {
            let sent = request.send(&self.agent, &url, &format!("Bearer {credential}"));
            sent.map_err(|error| explain(&url, &self.access.origin, &error))
        };
        let credential = self.credential.lock().clone();
        let response = send(&credential)?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let Some(newer) = self.stored_credential(address).filter(|newer| *newer != credential)
        else {
            return Ok(response);
        };
        self.credential.lock().clone_from(&newer);
        send(&newer)
    }

    /// What the context file now has for `address`. Gateways keep it up to date.
    fn stored_credential(&self, address: &str) -> Option<String> {
        let file = ContextFile::read(&self.access.path).ok()?;
        let is_listed = file.admin == address || file.also.iter().any(|other| other == address);
        is_listed.then_some(file.credential)
    }

    /// Parses a response body and prints any warnings in it to standard error.
    pub(crate) fn read<T: DeserializeOwned>(&self, response: Response<Body>) -> Result<T> {
        let parsed = read_body(response).and_then(|body| {
            let parsed = serde_json::from_slice(&body)?;
            warnings::show(&body);
            Ok(parsed)
        });
        Ok(parsed.map_err(|error| explain(self.address(), &self.access.origin, &error))?)
    }

    /// Builds the error for a response with this status and body.
    fn status_error(&self, status: StatusCode, body: &[u8]) -> CliError {
        let admin = self.address();
        let failure = match serde_json::from_slice::<ApiProblem>(body).ok() {
            Some(problem) => CliError::new(problem.reason, problem.message),
            None => {
                CliError::new(ReasonCode::NotAGateway, format!("{admin} returned HTTP {status}"))
                    .cause(
                        "this is not an admin API response: another program listens there, or a \
                    proxy is in between",
                    )
                    .fix("set --admin to the gateway's --admin address")
            }
        };
        match status {
            StatusCode::FORBIDDEN if failure.reason == ReasonCode::RoleTooLow => failure,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => failure
                .cause(format!("the credential of {} was not accepted", self.access.origin))
                .fix("use the context written by this gateway's cluster: --context NAME"),
            // The route itself is unknown, rather than the requested resource.
            StatusCode::NOT_FOUND if failure.reason == ReasonCode::NotAGateway => failure
                .fix("compare the releases shown by `causeway --version` and `causeway status`"),
            StatusCode::NOT_FOUND if failure.reason == ReasonCode::NoSuchPath => failure
                .cause("the gateway's release is older than this command")
                .fix("upgrade the gateway; `causeway gateways` shows the release of each"),
            _ => failure,
        }
    }
}

fn read_body(mut response: Response<Body>) -> Result<Vec<u8>, ureq::Error> {
    response.body_mut().with_config().limit(MAX_RESPONSE_BYTES).read_to_vec()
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
        // Connect directly: a web proxy cannot reach the gateway.
        .proxy(None)
        .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")))
        // A port forward first connects to the API server and the pod.
        .timeout_connect(Some(if access.is_forwarded() {
            REQUEST_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        }))
        .timeout_global(Some(REQUEST_TIMEOUT))
        .build();
    Ok(config.new_agent())
}
