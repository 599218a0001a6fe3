//! Selects the format and the target of each log line.

use super::LogFormat;
use super::access_log_queue::QUEUED_TARGET;
use super::aliases::shown_target;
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
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let module = event.metadata().target();
        let own = if module == QUEUED_TARGET { ACCESS_FORMAT.get() } else { None };
        if *own.unwrap_or(&self.default) != self.format {
            return Ok(());
        }
        if !module.starts_with("causeway") {
            return self.formatter.format_event(context, writer, event);
        }
        // an event's target cannot be changed, so it is replaced in the text
        let mut line = String::new();
        self.formatter.format_event(context, Writer::new(&mut line), event)?;
        let key = if self.format == LogFormat::Json { r#""target":""# } else { "" };
        let shown = format!("{key}{}", shown_target(module, &line));
        writer.write_str(&line.replacen(&format!("{key}{module}"), &shown, 1))
    }
}
