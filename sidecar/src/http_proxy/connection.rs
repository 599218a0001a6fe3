//! A connection on which an application makes requests: which version of HTTP it speaks, and until when requests are taken on it.

use super::half_close::HalfCloseNotifier;
use super::idle::RequestTracker;
use super::interim::InterimForwarder;
use super::outbound_request::HttpClientContext;
use crate::outbound::{OutboundProxy, OutboundRoute};
use causeway_http::{AppBody, HttpRefusal, serve_http1, serve_http2};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// What a connection of HTTP/2 begins with (RFC 9113 section 3.4), as far as it takes to tell it from any method.
const PREFACE: &[u8] = b"PRI ";
/// How often a connection is looked at again that may begin so.
const PEEK_INTERVAL: Duration = Duration::from_millis(2);
/// After so many looks it is left to whoever reads requests of HTTP/1.1, for whom its header takes too long.
const MAX_PEEKS: u32 = 500;

/// Where the requests of a connection go, and who makes them.
struct HttpConnectionContext<'a> {
    outbound: &'a Arc<OutboundProxy>,
    route: &'a OutboundRoute,
    from: Option<SocketAddr>,
    requests: &'a RequestTracker,
}

/// Serves the requests on `tcp` to their end. Once the drain has begun, or none was open for the idle timeout, no others are taken. Returns
/// why the last one could not be read, if that is so: it has no record.
pub(crate) async fn serve(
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
    let served = HttpConnectionContext { outbound, route, from, requests: &requests };
    let served = async {
        let http2 = tokio::select! {
            // what has come is read before the connection ends, which would lose a first request
            biased;
            http2 = is_http2(&tcp) => http2,
            () = &mut stop => return None,
        };
        if http2 { served.run_http2(tcp, stop).await } else { served.run_http1(tcp, stop).await }
    };
    tokio::select! { biased; refusal = served => refusal, () = outbound.admission.force_close.cancelled() => None }
}

/// Whether the application speaks HTTP/2. Nothing is taken of what it says.
async fn is_http2(tcp: &TcpStream) -> bool {
    let mut peeked = [0; PREFACE.len()];
    for _ in 0..MAX_PEEKS {
        match tcp.peek(&mut peeked).await {
            // whoever reads it finds the end, or the error
            Ok(0) | Err(_) => return false,
            Ok(count) if count == PREFACE.len() || peeked[..count] != PREFACE[..count] => {
                return peeked == PREFACE;
            }
            // as long as there is something to read, no event tells that there is more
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
        let (tcp, half) = (Arc::new(tcp), HalfCloseNotifier::default());
        let served = serve_http1(Arc::clone(&tcp), stop, |request, client| {
            let open = self.requests.begin();
            let (outbound, route) = (Arc::clone(self.outbound), self.route.clone());
            let caller = HttpClientContext {
                from: self.from,
                interim: InterimForwarder::new(client.interim),
                half_close: Some(half.clone()),
                upgrade: client.upgrade,
            };
            let half_close_guard = half.request();
            async move {
                let response = outbound.proxy_request(request.map(AppBody::Http1), route, caller).await;
                response.map(|body| open.attach_to(body, Some(half_close_guard)))
            }
        });
        tokio::select! { biased; refusal = served => refusal, () = half.watch(&tcp) => None }
    }

    async fn run_http2(
        &self,
        tcp: TcpStream,
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<HttpRefusal> {
        let served = serve_http2(tcp, stop, |request, interim| {
            let open = self.requests.begin();
            let (outbound, route) = (Arc::clone(self.outbound), self.route.clone());
            let caller = HttpClientContext {
                from: self.from,
                interim: InterimForwarder::new(interim),
                half_close: None,
                upgrade: None,
            };
            async move {
                let response = outbound.proxy_request(request.map(AppBody::Http2), route, caller).await;
                response.map(|body| open.attach_to(body, None))
            }
        });
        let error = served.await.err().filter(|error| error.is_library())?;
        Some(HttpRefusal { reason: "bad-request", text: format!("a request cannot be read: {error}") })
    }
}
