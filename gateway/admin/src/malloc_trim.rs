//! Returns memory to the operating system after a large request.
#![allow(unsafe_code, reason = "no library wraps malloc_trim")]

use axum::body::{Body, Bytes};
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;

/// Releases free memory that the allocator would otherwise keep because of fragmentation.
fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `malloc_trim` takes only an integer, is thread-safe, and touches no allocated memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Wraps `body` so that memory is trimmed when it is dropped.
pub(crate) fn trim_after(body: Body) -> Body {
    Body::new(TrimOnDropBody(body))
}

/// A response body that holds the last allocations of a large request.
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
            // Trimming scans all free memory, so it may block.
            drop(runtime.spawn_blocking(trim));
        }
    }
}
