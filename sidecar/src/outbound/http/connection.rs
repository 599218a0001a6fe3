//! An HTTP connection from the application: version detection, idle timeout and draining.

use super::HttpClientContext;
use super::half_close::HalfCloseNotifier;
use super::idle::RequestTracker;
use super::interim::InterimForwarder;
use crate::outbound::OutboundProxy;
use crate::routing::OutboundRoute;
use causeway_http::{AppBody, HttpRefusal, serve_http1, serve_http2};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Enough of the HTTP/2 preface (RFC 9113 section 3.4) to distinguish it from any method.
const PREFACE: &[u8] = b"PRI ";
/// Time between peeks at a partial preface.
const PEEK_INTERVAL: Duration = Duration::from_millis(2);
/// After this many peeks, the HTTP/1.1 server takes over and applies its header timeout.
const MAX_PEEKS: u32 = 500;

/// The route and client of one connection's requests.
struct HttpConnectionContext<'a> {
    outbound: &'a Arc<OutboundProxy>,
    route: &'a OutboundRoute,
    from: Option<SocketAddr>,
    requests: &'a RequestTracker,
}

/// Serves requests on `tcp` until it closes, the drain begins or it is idle for too long. Returns
/// the parse error of an invalid last request, which has no log entry of its own.
pub(crate) async fn serve_http(
    outbound: &Arc<OutboundProxy>,
    tcp: TcpStream,
    route: &OutboundRoute,
    from: Option<SocketAddr>,
) -> Option<HttpRefusal> {
    let requests = RequestTracker::default();
    let idle = requests.idle(outbound.admission.limits.idle_timeout.get());
    let mut stop = pin!(async {
        tokio::select! { () = outbound.admission.drain.started() => {}, () = idle => {} }
    });
    let connection = HttpConnectionContext { outbound, route, from, requests: &requests };
    let served = async {
        let http2 = tokio::select! {
            // read pending data before stopping, or a first request would be lost
            biased;
            http2 = is_http2(&tcp) => http2,
            () = &mut stop => return None,
        };
        if http2 {
            connection.run_http2(tcp, stop).await
        } else {
            connection.run_http1(tcp, stop).await
        }
    };
    tokio::select! {
        biased; refusal = served => refusal, () = outbound.admission.force_close.cancelled() => None
    }
}

/// Peeks at whether the application uses HTTP/2.
async fn is_http2(tcp: &TcpStream) -> bool {
    let mut peeked = [0; PREFACE.len()];
    for _ in 0..MAX_PEEKS {
        match tcp.peek(&mut peeked).await {
            // the next reader sees the EOF or the error
            Ok(0) | Err(_) => return false,
            Ok(count) if count == PREFACE.len() || peeked[..count] != PREFACE[..count] => {
                return peeked == PREFACE;
            }
            // while unread data is pending, no event signals that more has arrived
            Ok(_) => sleep(PEEK_INTERVAL).await,
        }
    }
    false
}

impl HttpConnectionContext<'_> {
    async fn run_http1(
        &self,
        tcp: TcpStream,
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<HttpRefusal> {
        let (tcp, half_close) = (Arc::new(tcp), HalfCloseNotifier::default());
        let served = serve_http1(Arc::clone(&tcp), stop, |request, client| {
            let open = self.requests.begin();
            let (outbound, route) = (Arc::clone(self.outbound), self.route.clone());
            let context = HttpClientContext {
                from: self.from,
                interim: InterimForwarder::new(client.interim),
                half_close: Some(half_close.clone()),
                upgrade: client.upgrade,
            };
            let half_close_guard = half_close.request();
            async move {
                let response =
                    outbound.proxy_request(request.map(AppBody::Http1), route, context).await;
                response.map(|body| open.attach_to(body, Some(half_close_guard)))
            }
        });
        tokio::select! { biased; refusal = served => refusal, () = half_close.watch(&tcp) => None }
    }

    async fn run_http2(
        &self,
        tcp: TcpStream,
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<HttpRefusal> {
        let served = serve_http2(tcp, stop, |request, interim| {
            let open = self.requests.begin();
            let (outbound, route) = (Arc::clone(self.outbound), self.route.clone());
            let context = HttpClientContext {
                from: self.from,
                interim: InterimForwarder::new(interim),
                half_close: None,
                upgrade: None,
            };
            async move {
                let response =
                    outbound.proxy_request(request.map(AppBody::Http2), route, context).await;
                response.map(|body| open.attach_to(body, None))
            }
        });
        let error = served.await.err().filter(|error| error.is_library())?;
        Some(HttpRefusal {
            reason: "bad-request",
            text: format!("cannot parse a request: {error}"),
        })
    }
}
