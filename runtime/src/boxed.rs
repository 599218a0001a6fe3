//! Allocates large futures without copying them.

use std::pin::Pin;

/// Like `Box::pin(create())`, but allocates first, so that the compiler can build the future on the
/// heap. A new future has kilobytes of unused state, which a move would copy.
#[inline]
pub fn pin_in_place<F: Future>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    let memory = Box::new_uninit();
    Box::into_pin(Box::write(memory, create()))
}
