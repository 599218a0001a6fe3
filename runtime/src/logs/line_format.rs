//! Selects the format and the target of each log line.
//!
//! Only debug and trace lines show spans. Programs parse the others, so those must not change when
//! the level is raised.

use super::LogFormat;
use super::access_log_queue::QUEUED_TARGET;
use super::aliases::shown_target;
use super::spans::{SPAN_TARGET, is_debug_enabled};
use std::fmt;
use std::sync::OnceLock;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter, layer};
use tracing_subscriber::registry::LookupSpan;

static ACCESS_FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Sets the format of the `access` target, which is otherwise that of all other lines. Only the
/// first call has an effect.
pub fn set_access_format(format: LogFormat) {
    ACCESS_FORMAT.get_or_init(|| format);
}

/// The layers that write lines to `writer`. `default` is the format of the process.
pub(super) fn format_layers<S, W>(writer: W, default: LogFormat, has_colors: bool) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Clone + 'static,
{
    // otherwise a failed write is reported with `eprintln!`, which panics in the task that logs
    let text = layer::<S>().with_writer(writer.clone()).log_internal_errors(false);
    let text = text.with_ansi(has_colors).map_event_format(|formatter| SelectedFormat {
        formatter: formatter.with_ansi(has_colors),
        format: LogFormat::Text,
        default,
    });
    let json = layer::<S>().with_writer(writer).log_internal_errors(false);
    let json = json.json().flatten_event(true).map_event_format(|formatter| SelectedFormat {
        formatter,
        format: LogFormat::Json,
        default,
    });
    text.and_then(json)
}

/// Formats the events that are to be written as `format`, and skips the others.
struct SelectedFormat<F> {
    formatter: F,
    /// The format that `formatter` writes.
    format: LogFormat,
    /// The format of the process.
    default: LogFormat,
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
        let hides_spans = is_debug_enabled()
            && *event.metadata().level() <= Level::INFO
            && context
                .event_scope()
                .into_iter()
                .flatten()
                .any(|span| span.metadata().target() == SPAN_TARGET);
        if hides_spans && self.format == LogFormat::Text {
            return write_text_without_spans(context, writer, event);
        }
        if !hides_spans && !module.starts_with("causeway") {
            return self.formatter.format_event(context, writer, event);
        }
        // an event's target cannot be changed, so it is replaced in the text
        let mut line = String::new();
        if hides_spans {
            let json = tracing_subscriber::fmt::format().json().flatten_event(true);
            let json = json.with_current_span(false).with_span_list(false);
            json.format_event(context, Writer::new(&mut line), event)?;
        } else {
            self.formatter.format_event(context, Writer::new(&mut line), event)?;
        }
        let key = if self.format == LogFormat::Json { r#""target":""# } else { "" };
        let shown = format!("{key}{}", shown_target(module, &line));
        writer.write_str(&line.replacen(&format!("{key}{module}"), &shown, 1))
    }
}

/// Writes a line at `info` or above like the text formatter, which has no option to omit spans.
fn write_text_without_spans<S, N>(
    context: &FmtContext<'_, S, N>,
    mut writer: Writer<'_>,
    event: &Event<'_>,
) -> fmt::Result
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    let level = *event.metadata().level();
    let color = match level {
        Level::ERROR => "\x1b[31m",
        Level::WARN => "\x1b[33m",
        _ => "\x1b[32m",
    };
    let [color, dim, reset] =
        if writer.has_ansi_escapes() { [color, "\x1b[2m", "\x1b[0m"] } else { [""; 3] };
    let mut fields = String::new();
    context.format_fields(Writer::new(&mut fields), event)?;
    let target = shown_target(event.metadata().target(), &fields);
    writer.write_str(dim)?;
    SystemTime.format_time(&mut writer)?;
    write!(writer, "{reset} {color}{level:>5}{reset} {dim}{target}{reset}{dim}:{reset} ")?;
    context.format_fields(writer.by_ref(), event)?;
    writeln!(writer)
}
