//! A caller without a sidecar, and its own connections to the application.

use super::application::{AppConnector, AppPoolKey};
use super::refusal::StreamRefusal;
use crate::descriptors::DescriptorBudget;
use causeway_http::AppConnectionPool;
use causeway_model::AccessMode;
use causeway_policy::Caller;
use causeway_wire::CloseCode;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// A connection to the application, and its permit from the descriptor budget.
pub(super) type DialedApplication = (TcpStream, OwnedSemaphorePermit);

/// The two ends of one captured connection.
pub(super) struct UnmeshedCaller {
    pub(super) caller: Caller,
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    /// In dry-run mode, enforced policies are only reported too.
    pub(super) mode: AccessMode,
    pub(super) app: AppConnector,
    pub(super) descriptors: DescriptorBudget,
    pub(super) connect_timeout: Duration,
    /// The connection that was opened during protocol detection, until a request uses it.
    pub(super) dialed: Mutex<Option<DialedApplication>>,
    /// Not shared with other callers, as without the sidecar.
    pub(super) pool: AppConnectionPool<AppPoolKey>,
}

impl UnmeshedCaller {
    pub(super) fn descriptor(&self) -> Result<OwnedSemaphorePermit, StreamRefusal> {
        let descriptor = self.descriptors.try_acquire();
        descriptor.map_err(|error| StreamRefusal::new(CloseCode::Overloaded, &error))
    }

    /// Connects to the address that the caller dialed, from the caller's address.
    pub(super) async fn dial(&self) -> Result<DialedApplication, StreamRefusal> {
        let descriptor = self.descriptor()?;
        let sources = [self.from.ip().to_canonical()];
        match self.app.dial_own(self.to, &sources, self.connect_timeout).await {
            Ok(tcp) => Ok((tcp, descriptor)),
            Err(error) => Err(StreamRefusal::new(error.code(), &error)),
        }
    }
}
