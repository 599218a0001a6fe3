//! Sends a request to an application over HTTP/2.

use super::body::Http2Body;
use super::connection::Http2StreamPermit;
use super::writer::{Http2WriteError, Http2Writer};
use crate::AppBody;
use crate::app_error::{AppError, Delivery, SendRequestError};
use crate::interim::InterimResponses;
use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{Reason, RecvStream};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Body;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

impl Http2StreamPermit {
    /// Sends a request and waits for the response. Interim responses go to `interim`.
    ///
    /// # Errors
    /// The connection closed first, or the application refused the request.
    pub async fn send<B>(
        self: &Arc<Self>,
        request: Request<B>,
        interim: &InterimResponses,
    ) -> Result<Response<AppBody>, SendRequestError<B>>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        let (head, body) = request.into_parts();
        let ends = body.is_end_stream() && head.method != Method::CONNECT;
        let unsent = |error: h2::Error, body| SendRequestError {
            error: error.into(),
            delivery: Delivery::Unprocessed,
            body,
        };
        let sent = self.sender().ready().await;
        let sent =
            sent.and_then(|mut sender| sender.send_request(Request::from_parts(head, ()), ends));
        let (mut response, stream) = match sent {
            Ok(sent) => sent,
            Err(error) => {
                if error.reason().is_some() || error.is_io() {
                    self.mark_closed();
                }
                return Err(unsent(error, body));
            }
        };
        let mut sending = Http2Writer::new(body, stream);
        let (received, body_sent) = exchange(&mut response, &mut sending, ends, interim).await;
        match received {
            Ok(response) => {
                if !body_sent {
                    let permit = Arc::clone(self);
                    let upload = tokio::spawn(async move {
                        send_remaining_body(sending).await;
                        drop(permit);
                    });
                    *self.upload.lock() = Some(upload);
                }
                let permit = Some(Arc::clone(self));
                let (head, stream) = response.into_parts();
                let body = Http2Body::new(stream, &head.headers, self.bodies(), permit).boxed();
                Ok(Response::from_parts(head, body))
            }
            Err(error) => {
                let delivery =
                    if is_unprocessed(&error) { Delivery::Unprocessed } else { Delivery::Unknown };
                if matches!(&error, AppError::Http2(error) if error.is_go_away()) {
                    self.mark_closed();
                }
                Err(SendRequestError { error, delivery, body: sending.body })
            }
        }
    }
}

/// Sends the body and waits for the response, which may arrive first. Also returns whether sending
/// is complete.
async fn exchange<B: Body<Data = Bytes> + Unpin>(
    response: &mut ResponseFuture,
    sending: &mut Http2Writer<B>,
    mut body_sent: bool,
    interim: &InterimResponses,
) -> (Result<Response<RecvStream>, AppError>, bool) {
    let cut = {
        let mut received = pin!(read_response(response, interim));
        let mut sent = pin!(sending.finish());
        loop {
            tokio::select! {
                biased;
                received = &mut received => return (received.map_err(AppError::from), body_sent),
                sent = &mut sent, if !body_sent => match sent {
                    // If the stream was reset, the response future reports why.
                    Ok(()) | Err(Http2WriteError::Stream) => body_sent = true,
                    Err(Http2WriteError::Body(_)) => break AppError::RequestTruncated,
                },
            }
        }
    };
    sending.stream.send_reset(Reason::CANCEL);
    (Err(cut), true)
}

/// Waits for the final response, queuing interim ones.
async fn read_response(
    response: &mut ResponseFuture,
    interim: &InterimResponses,
) -> Result<Response<RecvStream>, h2::Error> {
    while let Some(Ok(head)) = poll_fn(|cx| response.poll_informational(cx)).await {
        interim.push(head.status(), head.headers());
    }
    response.await
}

/// Sends the rest of a body after the response has arrived.
async fn send_remaining_body<B: Body<Data = Bytes> + Unpin>(mut sending: Http2Writer<B>) {
    if let Err(Http2WriteError::Body(_)) = sending.finish().await {
        sending.stream.send_reset(Reason::CANCEL);
    }
}

/// Whether `error` proves that the application did not process the request (RFC 9113 section 8.7).
fn is_unprocessed(error: &AppError) -> bool {
    let AppError::Http2(error) = error else { return false };
    let refused = error.is_reset() && error.reason() == Some(Reason::REFUSED_STREAM);
    error.is_remote() && (error.is_go_away() || refused)
}
