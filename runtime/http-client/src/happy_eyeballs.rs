//! Races TCP connections to the addresses of one server (Happy Eyeballs).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Delay before the next address is tried in parallel (RFC 8305 section 5).
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Resolves `server`, and connects to one of its addresses. The error is that of the preferred one.
pub(crate) async fn connect_tcp(server: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let addrs = lookup_host(server).await?.collect();
    let attempt = |addr| async move {
        let connected = TcpStream::connect(addr).await;
        connected.inspect_err(|error| tracing::debug!(%addr, %error, "cannot connect"))
    };
    let tcp = race(addrs, attempt).await.map_err(|errors| {
        errors.into_iter().next().unwrap_or_else(|| io::Error::other("the name has no address"))
    })?;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

/// Returns the first success of staggered attempts.
///
/// # Errors
/// The error of each attempt, in the order of `targets`.
pub async fn race<T: Send + 'static, E: Send + 'static, F>(
    targets: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let mut targets = targets.into_iter().enumerate();
    let mut attempts = JoinSet::new();
    let mut errors = BTreeMap::new();
    loop {
        match targets.next() {
            Some((index, to)) => {
                let attempt = Box::pin(attempt(to));
                attempts.spawn(async move { (index, attempt.await) });
            }
            None if attempts.is_empty() => return Err(errors.into_values().collect()),
            None => {}
        }
        tokio::select! {
            Some(Ok((index, ended))) = attempts.join_next() => match ended {
                Ok(stream) => return Ok(stream),
                Err(error) => _ = errors.insert(index, error),
            },
            () = sleep(ATTEMPT_DELAY), if targets.len() > 0 => {}
            else => {}
        }
    }
}
