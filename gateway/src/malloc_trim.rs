//! Gives memory back to the system after a request that needed much of it for a moment.
#![allow(unsafe_code, reason = "no library offers malloc_trim")]

use axum::body::{Body, Bytes};
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;

/// Gives back what is free. The allocator keeps it otherwise: small pieces that are in use lie between.
fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: it takes a number, may be called from any thread, and touches no memory that is in use
    unsafe {
        libc::malloc_trim(0);
    }
}

/// `body`, after which memory is given back.
pub(crate) fn trim_after(body: Body) -> Body {
    Body::new(TrimOnDropBody(body))
}

/// The body of an answer with which the last of a large request goes.
struct TrimOnDropBody(Body);

impl http_body::Body for TrimOnDropBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for TrimOnDropBody {
    fn drop(&mut self) {
        self.0 = Body::empty();
        if let Ok(runtime) = Handle::try_current() {
            // it looks at all that is free
            drop(runtime.spawn_blocking(trim));
        }
    }
}
