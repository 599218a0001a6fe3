//! Opens connections: TCP, directly or through a proxy, and then TLS.

use crate::connection::{HttpConnection, HttpProtocol};
use crate::deadline::HttpDeadline;
use crate::error::HttpClientError;
use crate::happy_eyeballs::{ATTEMPT_DELAY, connect_tcp};
use crate::proxy::{ProxyError, ProxySettings};
use causeway_model::HostPort;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// The protocol and the TLS settings for one server.
#[derive(Clone, Debug)]
pub struct HttpClient {
    protocol: HttpProtocol,
    tls: Option<TlsTarget>,
}

#[derive(Clone, Debug)]
struct TlsTarget {
    config: Arc<ClientConfig>,
    host: String,
}

impl TlsTarget {
    async fn connect(&self, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::clone(&self.config)).connect(name, tcp).await
    }
}

impl HttpClient {
    /// A client without TLS.
    pub fn new(protocol: HttpProtocol) -> Self {
        Self { protocol, tls: None }
    }

    /// Adds TLS with `host`, a DNS name or an IP address without brackets.
    #[must_use]
    pub fn with_tls(self, mut config: Arc<ClientConfig>, host: &str) -> Self {
        if self.protocol == HttpProtocol::Http2 {
            Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
        }
        Self { tls: Some(TlsTarget { config, host: host.to_owned() }), ..self }
    }

    /// Connects to `server`, whatever proxy the environment names.
    ///
    /// # Errors
    /// The server is unreachable, or a handshake fails.
    pub async fn connect_directly(
        &self,
        server: impl ToSocketAddrs,
    ) -> Result<HttpConnection, HttpClientError> {
        let tcp = connect_tcp(server).await.map_err(HttpClientError::Connect)?;
        self.connect_over(tcp).await
    }

    /// Starts a connection on `tcp`, and changes none of its options.
    ///
    /// # Errors
    /// A handshake fails.
    pub async fn connect_over(&self, tcp: TcpStream) -> Result<HttpConnection, HttpClientError> {
        // the handshakes are boxed, because their state would enlarge every caller's future
        let stream = match &self.tls {
            None => Either::Left(tcp),
            Some(tls) => {
                let stream = Box::pin(tls.connect(tcp)).await.map_err(HttpClientError::Tls)?;
                Either::Right(Box::new(stream))
            }
        };
        Box::pin(HttpConnection::start(stream, self.protocol))
            .await
            .map_err(HttpClientError::Response)
    }

    /// Runs `exchange` on a new connection to `server`. If no direct connection is ready after
    /// 250 ms and `proxy` applies, it also tries that. So `exchange` must be safe to run twice.
    ///
    /// The proxy may be meant for other servers. A failure through it, even one of `exchange`,
    /// therefore counts only if the direct connection fails too.
    ///
    /// # Errors
    /// That of `exchange`, or why there was no connection or no result before `deadline`.
    pub async fn call_with_proxy_fallback<T, E, F>(
        &self,
        server: &HostPort,
        proxy: Option<&ProxySettings>,
        deadline: HttpDeadline,
        exchange: impl Fn(HttpConnection) -> F,
    ) -> Result<T, E>
    where
        E: From<HttpClientError>,
        F: Future<Output = Result<T, E>>,
    {
        let direct = self.connect_directly((server.host(), server.port()));
        self.race_with_proxy(direct, server, proxy, deadline, exchange).await
    }

    async fn race_with_proxy<T, E, F>(
        &self,
        direct: impl Future<Output = Result<HttpConnection, HttpClientError>>,
        server: &HostPort,
        proxy: Option<&ProxySettings>,
        deadline: HttpDeadline,
        exchange: impl Fn(HttpConnection) -> F,
    ) -> Result<T, E>
    where
        E: From<HttpClientError>,
        F: Future<Output = Result<T, E>>,
    {
        let mut direct = Box::pin(deadline.run(direct));
        let exchange = |connection| deadline.run(exchange(connection));
        let Some(proxy) = proxy.filter(|proxy| proxy.applies_to(server)) else {
            return exchange(direct.await?).await;
        };
        let mut proxied = Box::pin(async {
            let connection = self.connect_through(proxy, server, deadline).await?;
            Ok::<_, ProxyError>(exchange(connection).await)
        });
        let (direct, proxied_failure) = tokio::select! {
            biased;
            connected = &mut direct => (connected, None),
            ended = &mut proxied => match ended {
                Ok(Ok(output)) => return Ok(output),
                failed => (direct.await, Some(failed)),
            },
        };
        let direct_error = match direct {
            Ok(connection) => {
                drop(proxied);
                return exchange(connection).await;
            }
            Err(error) => error,
        };
        tracing::debug!(%server, error = %direct_error, "no direct connection, using the proxy");
        let ended = match proxied_failure {
            Some(failed) => failed,
            None => proxied.await,
        };
        ended.map_err(|error| HttpClientError::DirectAndProxy {
            direct: Box::new(direct_error),
            proxy: Box::new(proxy.failure(error)),
        })?
    }

    /// Connects through the proxy, after the delay that favors the direct connection.
    async fn connect_through(
        &self,
        proxy: &ProxySettings,
        server: &HostPort,
        deadline: HttpDeadline,
    ) -> Result<HttpConnection, ProxyError> {
        let connect = async {
            sleep(ATTEMPT_DELAY).await;
            tracing::debug!(%server, "no direct connection yet, trying the proxy");
            let tcp = proxy.client()?.connect(server).await?;
            self.connect_over(tcp).await.map_err(|error| match error {
                HttpClientError::Tls(cause) => ProxyError::Handshake(cause.to_string()),
                other => ProxyError::NotConnected(other.to_string()),
            })
        };
        let connected = timeout(deadline.remaining(), connect).await;
        connected
            .unwrap_or_else(|_| Err(ProxyError::NotConnected("timed out".to_owned())))
            .inspect_err(|error| tracing::debug!(%server, %error, "the proxy failed"))
    }
}

#[cfg(test)]
mod tests;
