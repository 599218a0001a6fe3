//! A client for commands that keep reading while gateways stop and start.

use super::{AdminClient, AdminRequest, MAX_RESPONSE_BYTES, explain};
use crate::context::ClusterArgs;
use crate::error::CliError;
use anyhow::Result;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use ureq::http::Response;

/// For repeated requests: the time after which a silent gateway is given up for the next.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `GET` requests from any thread. Unlike [`AdminClient`], it repeats them at the next
/// gateway after any transport error, and replaces a broken port forward.
#[derive(Debug)]
pub(crate) struct LiveClient {
    target: ClusterArgs,
    client: Mutex<Arc<AdminClient>>,
}

impl LiveClient {
    /// Creates a client for the cluster selected on the command line.
    pub(crate) fn for_target(target: &ClusterArgs) -> Result<Self> {
        let client = Mutex::new(Arc::new(AdminClient::for_target(target)?));
        Ok(Self { target: target.clone(), client })
    }

    /// The client in use.
    pub(crate) fn current(&self) -> Arc<AdminClient> {
        self.client.lock().clone()
    }

    /// Returns the parsed body of a successful response.
    pub(crate) fn get<T: DeserializeOwned>(&self, request: &AdminRequest) -> Result<T> {
        let body = self.get_bytes(request)?;
        let client = self.current();
        let parsed = serde_json::from_slice(&body);
        Ok(parsed
            .map_err(|error| explain(client.address(), &client.access.origin, &error.into()))?)
    }

    /// Returns the body of a successful response.
    pub(crate) fn get_bytes(&self, request: &AdminRequest) -> Result<Vec<u8>> {
        let (head, body) = self.exchange(request)?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        Err(self.current().status_error(head.status, &body).into())
    }

    /// Returns the first complete response of any gateway, whatever its status.
    pub(crate) fn exchange(&self, request: &AdminRequest) -> Result<Response<Vec<u8>>> {
        let client = self.current();
        match read_from_any(&client, request) {
            Err(_) if client.access.is_forwarded() => {
                Ok(read_from_any(&*self.replace(&client)?, request)?)
            }
            result => Ok(result?),
        }
    }

    /// Opens a new port forward, unless another thread has already replaced `broken`.
    fn replace(&self, broken: &Arc<AdminClient>) -> Result<Arc<AdminClient>> {
        let mut client = self.client.lock();
        if Arc::ptr_eq(&client, broken) {
            *client = Arc::new(AdminClient::for_target(&self.target)?);
        }
        Ok(client.clone())
    }
}

fn read_from_any(api: &AdminClient, request: &AdminRequest) -> Result<Response<Vec<u8>>, CliError> {
    let start = api.current.load(Relaxed);
    let count = api.addresses.len();
    let first = match read_from(api, &api.addresses[start], request) {
        Ok(response) => return Ok(response),
        Err(failure) => failure,
    };
    let mut others = Vec::new();
    for index in (1..count).map(|offset| (start + offset) % count) {
        match read_from(api, &api.addresses[index], request) {
            Ok(response) => {
                api.current.store(index, Relaxed);
                return Ok(response);
            }
            Err(failure) => others.push(failure.message),
        }
    }
    Err(first.causes(others))
}

fn read_from(
    api: &AdminClient,
    address: &str,
    request: &AdminRequest,
) -> Result<Response<Vec<u8>>, CliError> {
    let (head, mut body) = api.exchange_with(address, request)?.into_parts();
    let body = body.with_config().limit(MAX_RESPONSE_BYTES).read_to_vec();
    let body = body.map_err(|error| explain(address, &api.access.origin, &error))?;
    Ok(Response::from_parts(head, body))
}
