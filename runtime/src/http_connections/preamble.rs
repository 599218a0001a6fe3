//! Reads what a load balancer sends before HTTP.

use super::limit::{ConnectionLimiter, LimitedStream};
use axum_server::accept::Accept;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;

type ReadPreamble = dyn Fn(&mut TcpStream) -> BoxFuture<'_, io::Result<()>> + Send + Sync;

/// Consumes the first bytes of a connection, if they are not HTTP.
#[derive(Clone)]
pub struct PreambleReader(pub Arc<ReadPreamble>);

impl fmt::Debug for PreambleReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PreambleReader")
    }
}

/// Counts a connection before it waits for its preamble.
#[derive(Clone, Debug)]
pub(crate) struct PreambleAcceptor {
    pub(crate) limiter: ConnectionLimiter,
    pub(crate) reader: Option<PreambleReader>,
}

impl<S: Send + 'static> Accept<TcpStream, S> for PreambleAcceptor {
    type Stream = LimitedStream;
    type Service = S;
    type Future = BoxFuture<'static, io::Result<(LimitedStream, S)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        let limited = self.limiter.accept(stream, service);
        let reader = self.reader.clone();
        Box::pin(async move {
            let (mut limited, service) = limited.await?;
            if let Some(PreambleReader(read)) = reader {
                limited.unless_evicted(&*read).await?;
            }
            Ok((limited, service))
        })
    }
}
