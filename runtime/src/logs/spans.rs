//! Spans, which tell what connection, request or session a debug line belongs to.
//!
//! `tracing::Instrument` decides once whether a span is enabled, so a session that began before the
//! level was raised would never have one. Here, a future keeps a function that creates its span,
//! and calls it on each poll while debug lines are enabled. Otherwise a poll costs one comparison.

use std::pin::Pin;
use std::task::{Context, Poll};
use tracing::Span;
use tracing::level_filters::LevelFilter;
use tracing::span::EnteredSpan;

/// The target of all spans. Every filter that enables a debug line enables it too.
pub const SPAN_TARGET: &str = "causeway_span";

/// Creates a span for [`InSpan::in_span`]. Takes the arguments of `tracing::debug_span!`.
#[macro_export]
macro_rules! log_span {
    ($($arguments:tt)+) => {
        ::tracing::debug_span!(target: $crate::logs::SPAN_TARGET, $($arguments)+)
    };
}

/// Runs a future in a span.
pub trait InSpan: Future + Sized {
    /// Polls this future in the span that `span` creates. This moves the future, so pin or box a
    /// large one first if it is on a hot path.
    #[inline]
    fn in_span<S: Fn() -> Span>(self, span: S) -> SpannedFuture<Self, S> {
        SpannedFuture { future: self, span }
    }
}

impl<F: Future> InSpan for F {}

pin_project_lite::pin_project! {
    /// The future of [`InSpan::in_span`].
    #[must_use = "futures do nothing unless they are polled"]
    pub struct SpannedFuture<F, S> {
        #[pin]
        future: F,
        span: S,
    }
}

impl<F: Future, S: Fn() -> Span> Future for SpannedFuture<F, S> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _span = enter_span(&*this.span);
        this.future.poll(cx)
    }
}

/// Whether the filter enables debug lines of any target.
#[inline]
pub fn is_debug_enabled() -> bool {
    LevelFilter::current() >= LevelFilter::DEBUG
}

/// Enters the span that `span` creates, until the result is dropped. Do not await before that.
#[inline]
#[must_use = "the span ends when this is dropped"]
pub fn enter_span(span: &dyn Fn() -> Span) -> Option<Box<EnteredSpan>> {
    if is_debug_enabled() { Some(create_and_enter(span)) } else { None }
}

/// Not inlined, and boxed, so that callers only check a pointer.
#[cold]
fn create_and_enter(span: &dyn Fn() -> Span) -> Box<EnteredSpan> {
    Box::new(span().entered())
}

/// The caller's span, for a task that it spawns. There is none if debug lines are disabled now.
#[inline]
pub fn current_span() -> impl Fn() -> Span + Clone + Send + Sync + 'static {
    let span = is_debug_enabled().then(|| Box::new(Span::current()));
    move || span.as_deref().map_or_else(Span::none, Span::clone)
}

#[cfg(test)]
mod tests;
