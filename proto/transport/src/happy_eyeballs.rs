//! Resolves a peer's addresses and races connections to them (Happy Eyeballs).

use crate::close_reason::close_reason_text;
use causeway_model::HostPort;
use quinn::{Connecting, Connection, ConnectionError};
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Delay before the next address is tried in parallel (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Why the connection to one target failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeAttemptError {
    /// The attempt could not be started.
    #[error("{0}")]
    NotStarted(String),
    /// The connection was closed during the handshake.
    #[error("{}", close_reason_text(.0))]
    Closed(ConnectionError),
    /// The handshake did not complete in this time.
    #[error("no answer within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// No address could be connected to.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.attempts))]
pub struct HappyEyeballsError {
    /// The failure at each address.
    pub attempts: Vec<(SocketAddr, HandshakeAttemptError)>,
}

fn describe(attempts: &[(SocketAddr, HandshakeAttemptError)]) -> String {
    if attempts.is_empty() {
        return "no address to connect to".to_owned();
    }
    let causes = attempts.iter().map(|(addr, cause)| format!("{addr}: {cause}"));
    causes.collect::<Vec<_>>().join("; ")
}

/// Resolves a host to socket addresses, in the resolver's order.
///
/// # Errors
/// The resolver's error, with the host name added.
pub async fn resolve(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot resolve {host}: {error}"));
    Ok(tokio::net::lookup_host((host.host(), host.port())).await.map_err(named)?.collect())
}

/// Returns the first connection established to any of `targets`, with its target, and drops the
/// others.
///
/// Targets are tried in order, each for up to `attempt_timeout`. The next attempt starts when one
/// fails or after `attempt_delay`.
///
/// # Errors
/// Each target with the cause of its failure.
pub async fn race_targets<T: Send + 'static, E: Display>(
    targets: Vec<T>,
    attempt_delay: Duration,
    attempt_timeout: Duration,
    connect: impl Fn(&T) -> Result<Connecting, E>,
) -> Result<(T, Connection), Vec<(T, HandshakeAttemptError)>> {
    let mut attempts = JoinSet::new();
    let mut waiting = targets.into_iter();
    let mut causes = Vec::new();
    loop {
        match waiting.next().map(|target| (connect(&target), target)) {
            Some((Ok(connecting), target)) => {
                attempts.spawn(async move { (target, timeout(attempt_timeout, connecting).await) });
            }
            Some((Err(error), target)) => {
                causes.push((target, HandshakeAttemptError::NotStarted(error.to_string())));
                continue;
            }
            None if attempts.is_empty() => return Err(causes),
            None => {}
        }
        tokio::select! {
                    Some(Ok((target, ended))) = attempts.join_next() => {
                        let cause = match ended {
                            Ok(Ok(connection)) => return Ok((target, connection)),
                            Ok(Err(error)) => HandshakeAttemptError::Closed(error),
                            Err(_) => HandshakeAttemptError::Timeout(attempt_timeout),
                        };
                        tracing::debug!(
                            %cause, untried = waiting.len(),
                            "a handshake attempt failed"
                        );
        causes.push((target, cause));
                    }
                    () = sleep(attempt_delay), if waiting.len() > 0 => {}
                    else => {}
                }
    }
}

/// Like [`race_targets`] for plain addresses, with a delay of 250 ms.
///
/// # Errors
/// The failure at each address.
pub async fn race_connect<E: Display>(
    addrs: Vec<SocketAddr>,
    attempt_timeout: Duration,
    connect: impl Fn(SocketAddr) -> Result<Connecting, E>,
) -> Result<Connection, HappyEyeballsError> {
    match race_targets(addrs, ATTEMPT_DELAY, attempt_timeout, move |addr| connect(*addr)).await {
        Ok((_, connection)) => Ok(connection),
        Err(attempts) => Err(HappyEyeballsError { attempts }),
    }
}
