//! The client for the API server, with timeouts that reveal a dead connection.
//!
//! A watch may be silent for minutes, like a connection to a server that has lost power. Watches
//! therefore ask the server to end them early, and resume without listing again.

use causeway_model::Backoff;
use kube::runtime::utils;
use kube::runtime::watcher;
use kube::{Client, Config};
use std::time::Duration;

/// The length of a watch request. kube reconnects if the server is silent for 5 s longer.
const WATCH_SECS: u32 = 20;
/// The longest silence in any request. It also closes the idle connections of the pool.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The least and the greatest delay after a watch has failed.
const WATCH_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(3));

/// A client from the in-cluster configuration or the kubeconfig.
pub(crate) async fn connect() -> kube::Result<Client> {
    Client::try_from(with_timeouts(Config::infer().await.map_err(kube::Error::InferConfig)?))
}

fn with_timeouts(mut config: Config) -> Config {
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(READ_TIMEOUT);
    config.write_timeout = Some(READ_TIMEOUT);
    config.reset_reader_on_write = true;
    config
}

/// The settings for every watch. With kube's defaults, a quiet watch would hit the read timeout.
pub(crate) fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECS)
}

/// The delays before a failed watch starts again. New pods cannot start until it has, and kube's
/// default reaches a minute during an outage of the API server.
pub(crate) fn watch_backoff() -> impl utils::Backoff {
    let (min, max) = WATCH_RETRY;
    ApiWatchBackoff(Backoff::new(min, max))
}

struct ApiWatchBackoff(Backoff);

impl Iterator for ApiWatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.0.next_delay(rand::random()))
    }
}

impl utils::Backoff for ApiWatchBackoff {
    /// Does nothing: kube calls this before every list, even one that keeps failing.
    fn reset(&mut self) {}
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use axum::Router;
    use tokio::net::TcpListener;
    use tokio::time::{pause, timeout};

    /// A client for an API server on loopback that `router` implements.
    pub(crate) async fn client_of(router: Router) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, router).into_future());
        Client::try_from(with_timeouts(Config::new(url.parse().unwrap()))).unwrap()
    }

    #[tokio::test]
    async fn a_request_to_a_silent_server_fails() {
        let silent = || {
            pause();
            std::future::pending::<()>()
        };
        let client = client_of(Router::new().fallback(silent)).await;
        let ended = timeout(Duration::from_secs(45), client.apiserver_version()).await;
        assert!(ended.unwrap().is_err());
    }
}
