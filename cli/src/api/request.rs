//! Admin API request builder.

use super::REQUEST_TIMEOUT;
use anyhow::{Context, Result};
use serde::Serialize;
use std::fmt::Write;
use std::time::Duration;
use ureq::http::Response;
use ureq::typestate::{WithBody, WithoutBody};
use ureq::{Agent, Body, Error, RequestBuilder};

/// Read timeout for a watch. The gateway sends an empty line every 10 s.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// An admin API request with its timeout.
#[derive(Clone, Debug)]
pub(crate) struct AdminRequest {
    method: AdminMethod,
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AdminMethod {
    Get,
    Post,
    Put,
    Delete,
}

impl AdminRequest {
    fn new(method: AdminMethod, path: &str) -> Self {
        Self {
            method,
            path: path.to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout: Some(REQUEST_TIMEOUT),
        }
    }

    fn with_body(method: AdminMethod, path: &str, body: &impl Serialize) -> Result<Self> {
        let body = serde_json::to_vec(body).context("cannot serialize the request as JSON")?;
        Ok(Self { body, ..Self::new(method, path) })
    }

    /// Creates a `GET` request.
    pub(crate) fn get(path: &str) -> Self {
        Self::new(AdminMethod::Get, path)
    }

    /// Creates a `DELETE` request.
    pub(crate) fn delete(path: &str) -> Self {
        Self::new(AdminMethod::Delete, path)
    }

    /// Creates a `POST` request with a JSON body.
    pub(crate) fn post(path: &str, body: &impl Serialize) -> Result<Self> {
        Self::with_body(AdminMethod::Post, path, body)
    }

    /// Creates a `PUT` request with a JSON body.
    pub(crate) fn put(path: &str, body: &impl Serialize) -> Result<Self> {
        Self::with_body(AdminMethod::Put, path, body)
    }

    /// Adds a query parameter unless `value` is `None`.
    pub(crate) fn query(mut self, name: &str, value: Option<&str>) -> Self {
        if let Some(value) = value {
            self.path.push(if self.path.contains('?') { '&' } else { '?' });
            self.path.push_str(name);
            self.path.push('=');
            percent_encode(value, &mut self.path);
        }
        self
    }

    /// Adds a header to a request without a body.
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
        match self.method {
            AdminMethod::Get => self.prepare(agent.get(url), bearer).call(),
            AdminMethod::Delete => self.prepare(agent.delete(url), bearer).call(),
            AdminMethod::Post => self.send_body(agent.post(url), bearer),
            AdminMethod::Put => self.send_body(agent.put(url), bearer),
        }
    }

    fn send_body(
        &self,
        builder: RequestBuilder<WithBody>,
        bearer: &str,
    ) -> Result<Response<Body>, Error> {
        let builder =
            builder.header("authorization", bearer).header("content-type", "application/json");
        builder.config().timeout_global(self.timeout).build().send(&self.body)
    }

    fn prepare(
        &self,
        mut builder: RequestBuilder<WithoutBody>,
        bearer: &str,
    ) -> RequestBuilder<WithoutBody> {
        for (name, value) in &self.headers {
            builder = builder.header(*name, value);
        }
        let config = builder.header("authorization", bearer).config().timeout_global(self.timeout);
        match self.timeout {
            Some(_) => config.build(),
            // A streaming response must still start in time and keep sending.
            None => config
                .timeout_recv_response(Some(REQUEST_TIMEOUT))
                .timeout_per_read(Some(WATCH_IDLE_TIMEOUT))
                .build(),
        }
    }
}

/// Appends `text`, percent-encoding all but unreserved characters (RFC 3986 section 2.3).
fn percent_encode(text: &str, into: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            into.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(into, "%{byte:02X}");
        }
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
