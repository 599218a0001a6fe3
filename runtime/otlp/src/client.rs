//! The blocking client that sends one signal to the collector, and logs what goes wrong.

use crate::config::OtlpProtocol;
use crate::connection::CollectorConnection;
use crate::destination::ExportDestination;
use crate::response::{self, CollectorFailure, PartialSuccess};
use bytes::Bytes;
use causeway_http_client::{HttpClientError, HttpDeadline, Incoming};
use causeway_model::Backoff;
use http::{Request, Response};
use rustls::ClientConfig;
use std::time::{Duration, Instant};

/// The limit for a request, including its retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
/// An unused connection is closed after this time, before a NAT or a load balancer forgets it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The minimum time between two log lines about partial successes.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The limit for a text of the collector in the log.
const MAX_CAUSE_CHARS: usize = 512;

/// Sends requests to one URL, one at a time.
pub(crate) struct CollectorClient {
    destination: ExportDestination,
    tls: Option<ClientConfig>,
    connection: Option<CollectorConnection>,
    /// Whether the last request failed.
    is_failing: bool,
    rejection_logged: Option<Instant>,
}

impl CollectorClient {
    pub(crate) fn new(destination: ExportDestination, tls: Option<ClientConfig>) -> Self {
        Self { destination, tls, connection: None, is_failing: false, rejection_logged: None }
    }

    /// Sends an encoded request, and repeats it up to `retries` times after temporary failures.
    /// Returns the number of items that the collector rejected.
    pub(crate) fn export(
        &mut self,
        mut message: Vec<u8>,
        retries: u32,
    ) -> Result<u64, CollectorFailure> {
        if self.destination.protocol == OtlpProtocol::Grpc {
            let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
            // zero means not compressed
            message = [&[0][..], &length, &message].concat();
        }
        let body = Bytes::from(message);
        let deadline = HttpDeadline::after(EXPORT_TIMEOUT);
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, EXPORT_TIMEOUT);
        let mut outcome = self.attempt(&body, deadline);
        for _ in 0..retries {
            let Err(CollectorFailure { retry_after: Some(delay), ref cause }) = outcome else {
                break;
            };
            let delay = delay.max(backoff.next_delay(rand::random()));
            if delay >= deadline.remaining() {
                break;
            }
            tracing::debug!(
                url = self.destination.url,
                cause = printable(cause),
                ?delay,
                "retrying an export"
            );
            std::thread::sleep(delay);
            outcome = self.attempt(&body, deadline);
        }
        self.log_change(outcome.as_ref().err());
        let partial = outcome?;
        self.log_rejection(&partial);
        Ok(u64::try_from(partial.rejected).unwrap_or(0))
    }

    pub(crate) fn close_if_idle(&mut self) {
        self.connection.take_if(|connection| connection.last_used.elapsed() >= IDLE_TIMEOUT);
    }

    fn attempt(
        &mut self,
        body: &Bytes,
        deadline: HttpDeadline,
    ) -> Result<PartialSuccess, CollectorFailure> {
        let (connection, head) = self.send(body, deadline).map_err(|error| CollectorFailure {
            cause: error.to_string(),
            retry_after: Some(Duration::ZERO),
        })?;
        let status = head.status();
        let response = connection.finish(head, deadline);
        if let Err(error) = &response
            && status.is_success()
            && self.destination.protocol == OtlpProtocol::Http
        {
            tracing::debug!(%error, "ignoring the unreadable body of a successful response");
            return Ok(PartialSuccess::default());
        }
        let response = response.map_err(|error| CollectorFailure {
            cause: format!("cannot read a response with status {status}: {error}"),
            // the collector may have accepted the data
            retry_after: None,
        })?;
        self.connection = Some(connection);
        response::interpret(self.destination.protocol, &response)
    }

    fn send(
        &mut self,
        body: &Bytes,
        deadline: HttpDeadline,
    ) -> Result<(CollectorConnection, Response<Incoming>), HttpClientError> {
        let ExportDestination { url, protocol, headers } = &self.destination;
        let mut request =
            Request::post(url).body(body.clone()).map_err(HttpClientError::InvalidRequest)?;
        request.headers_mut().clone_from(headers);
        if let Some(mut connection) = self.connection.take() {
            match connection.send(request.clone(), deadline) {
                Ok(head) => return Ok((connection, head)),
                Err(error @ HttpClientError::TimedOut(_)) => return Err(error),
                // usually the collector has closed the idle connection
                Err(error) => tracing::debug!(url, %error, "reconnecting to the collector"),
            }
        }
        let mut connection =
            CollectorConnection::open(request.uri(), *protocol, self.tls.clone(), deadline)?;
        let head = connection.send(request, deadline)?;
        Ok((connection, head))
    }

    /// Logs when requests start and stop failing.
    fn log_change(&mut self, failure: Option<&CollectorFailure>) {
        let url = self.destination.url.as_str();
        match (std::mem::replace(&mut self.is_failing, failure.is_some()), failure) {
            (false, Some(failure)) => tracing::warn!(
                url,
                protocol = self.destination.protocol.name(),
                cause = printable(&failure.cause),
                "cannot export telemetry; check otlp-endpoint, otlp-header and otlp-protocol: \
                 collectors usually accept grpc on port 4317 and http/protobuf on port 4318"
            ),
            (true, None) => tracing::info!(url, "exporting telemetry again"),
            (true, Some(failure)) => {
                tracing::debug!(url, cause = printable(&failure.cause), "exports still fail");
            }
            (false, None) => tracing::trace!(url, "exported telemetry"),
        }
    }

    fn log_rejection(&mut self, partial: &PartialSuccess) {
        let is_due = self.rejection_logged.is_none_or(|at| at.elapsed() >= REJECTION_LOG_INTERVAL);
        if is_due && (partial.rejected > 0 || !partial.message.is_empty()) {
            self.rejection_logged = Some(Instant::now());
            tracing::warn!(
                url = self.destination.url,
                rejected = partial.rejected,
                cause = printable(&partial.message),
                "the collector rejected telemetry or warned about it; check its limits and its log"
            );
        }
    }
}

fn printable(text: &str) -> String {
    let replace = |char| if matches!(char, ' '..='~') { char } else { '?' };
    text.chars().take(MAX_CAUSE_CHARS).map(replace).collect()
}
