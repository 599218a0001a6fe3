//! Admin API request builder.

use super::REQUEST_TIMEOUT;
use anyhow::{Context, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::time::Duration;
use ureq::http::{Method, Request, Response};
use ureq::{Agent, AsSendBody, Body, Error};

/// All but the unreserved characters (RFC 3986 section 2.3).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Read timeout for a watch. The gateway sends an empty line every 10 s.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// An admin API request with its timeout.
#[derive(Clone, Debug)]
pub(crate) struct AdminRequest {
    method: Method,
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    timeout: Option<Duration>,
}

impl AdminRequest {
    fn new(method: Method, path: &str) -> Self {
        Self {
            method,
            path: path.to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout: Some(REQUEST_TIMEOUT),
        }
    }

    fn with_body(method: Method, path: &str, body: &impl Serialize) -> Result<Self> {
        let body = serde_json::to_vec(body).context("cannot serialize the request as JSON")?;
        Ok(Self { body, ..Self::new(method, path) })
    }

    /// Creates a `GET` request.
    pub(crate) fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a `DELETE` request.
    pub(crate) fn delete(path: &str) -> Self {
        Self::new(Method::DELETE, path)
    }

    /// Creates a `POST` request with a JSON body.
    pub(crate) fn post(path: &str, body: &impl Serialize) -> Result<Self> {
        Self::with_body(Method::POST, path, body)
    }

    /// Creates a `PUT` request with a JSON body.
    pub(crate) fn put(path: &str, body: &impl Serialize) -> Result<Self> {
        Self::with_body(Method::PUT, path, body)
    }

    /// Adds a query parameter unless `value` is `None`.
    pub(crate) fn query(mut self, name: &str, value: Option<&str>) -> Self {
        if let Some(value) = value {
            self.path.push(if self.path.contains('?') { '&' } else { '?' });
            self.path += &format!("{name}={}", utf8_percent_encode(value, ENCODED));
        }
        self
    }

    /// Adds a header.
    pub(crate) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Sets the timeout for the whole request.
    pub(crate) fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = Some(limit);
        self
    }

    /// Removes the overall timeout, for streaming responses.
    pub(super) fn without_timeout(mut self) -> Self {
        self.timeout = None;
        self
    }

    /// Path and query.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn send(
        &self,
        agent: &Agent,
        url: &str,
        bearer: &str,
    ) -> Result<Response<Body>, Error> {
        let mut request = Request::builder().method(&self.method).uri(url);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.header("authorization", bearer);
        match self.body.as_slice() {
            [] => self.run(agent, request.body(())?),
            json => self.run(agent, request.header("content-type", "application/json").body(json)?),
        }
    }

    fn run(&self, agent: &Agent, http: Request<impl AsSendBody>) -> Result<Response<Body>, Error> {
        let mut config = agent.configure_request(http).timeout_global(self.timeout);
        if self.timeout.is_none() {
            // A streaming response must still start in time and keep sending.
            config = config
                .timeout_recv_response(Some(REQUEST_TIMEOUT))
                .timeout_per_read(Some(WATCH_IDLE_TIMEOUT));
        }
        agent.run(config.build())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_parameters_are_encoded_and_absent_ones_omitted() {
        let request =
            AdminRequest::get("/v1/services").query("name", None).query("region", Some("a b&c=ü"));
        assert_eq!(request.path(), "/v1/services?region=a%20b%26c%3D%C3%BC");
        assert_eq!(
            request.query("limit", Some("5")).path(),
            "/v1/services?region=a%20b%26c%3D%C3%BC&limit=5"
        );
    }
}
