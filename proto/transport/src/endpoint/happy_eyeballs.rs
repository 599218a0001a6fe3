//! Races connections to a peer with several addresses (Happy Eyeballs).

use quinn::{Connecting, Connection};
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::close_reason_text;

/// Delay before the next address is tried in parallel (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection established to any of `addrs` and drops the others.
///
/// Addresses are tried in order, each for up to `attempt_timeout`. The next attempt starts when one
/// fails or after 250 ms.
///
/// # Errors
/// The failure at each address.
pub async fn race_connect<E: Display>(
    addrs: Vec<SocketAddr>,
    attempt_timeout: Duration,
    connect: impl Fn(SocketAddr) -> Result<Connecting, E>,
) -> Result<Connection, String> {
    let (mut attempts, mut waiting, mut causes) = (JoinSet::new(), addrs.into_iter(), Vec::new());
    loop {
        match waiting.next().map(|addr| (addr, connect(addr))) {
            Some((addr, Ok(connecting))) => {
                attempts.spawn(async move { (addr, timeout(attempt_timeout, connecting).await) });
            }
            Some((addr, Err(error))) => {
                causes.push(format!("{addr}: {error}"));
                continue;
            }
            None if attempts.is_empty() => break,
            None => {}
        }
        tokio::select! {
            Some(Ok((addr, ended))) = attempts.join_next() => match ended {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => causes.push(format!("{addr}: {}", close_reason_text(&error))),
                Err(_) => causes.push(
                    format!("{addr}: no answer within {} s", attempt_timeout.as_secs())
                ),
            },
            () = sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
            else => {}
        }
    }
    Err(if causes.is_empty() { "no address to connect to".to_owned() } else { causes.join("; ") })
}
