//! Lets the access log have a different format than the other log lines.

use super::LogFormat;
use super::access_log_queue::QUEUED_TARGET;
use std::fmt;
use std::sync::OnceLock;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

static ACCESS_FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Sets the format of the `access` target, which is otherwise that of all other lines. Only the
/// first call has an effect.
pub fn set_access_format(format: LogFormat) {
    ACCESS_FORMAT.get_or_init(|| format);
}

/// Formats the events that are to be written as `format`, and skips the others.
pub(super) struct SelectedFormat<F> {
    pub(super) formatter: F,
    /// The format that `formatter` writes.
    pub(super) format: LogFormat,
    /// The format of the process.
    pub(super) default: LogFormat,
}

impl<S, N, F> FormatEvent<S, N> for SelectedFormat<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let own = ACCESS_FORMAT.get().filter(|_| event.metadata().target() == QUEUED_TARGET);
        if *own.unwrap_or(&self.default) != self.format {
            return Ok(());
        }
        self.formatter.format_event(context, writer, event)
    }
}
