//! Prints the events of a tap, one per line.

use crate::commands::traffic::cells::{SLOW_MS, latency, scaled};
use crate::output::{self, OutputFormat, Palette, TextTable, Tone, instant, optional};
use anyhow::Result;
use causeway_api::tap::TapEventInfo;

const HEADER: [&str; 12] = [
    "TIME(UTC)",
    "SIDE",
    "CALLER",
    "FROM",
    "SERVICE",
    "TO",
    "STATUS",
    "DURATION",
    "BYTES",
    "FAILURE",
    "PARTY",
    "REQUEST",
];

/// Keeps the columns of successive batches aligned.
#[derive(Debug)]
pub(super) struct TapPrinter {
    format: OutputFormat,
    /// Empty until the header is printed.
    widths: Vec<u16>,
}

impl TapPrinter {
    pub(super) fn new(format: OutputFormat) -> Self {
        Self { format, widths: Vec::new() }
    }

    pub(super) fn print(&mut self, events: &[TapEventInfo]) -> Result<()> {
        match self.format {
            OutputFormat::Json => events.iter().try_for_each(output::print_json_line),
            OutputFormat::Yaml => events.iter().try_for_each(output::print_yaml_document),
            OutputFormat::Table if events.is_empty() => Ok(()),
            OutputFormat::Table => output::print(&self.table(events).paint(Palette::for_stdout())),
        }
    }

    fn table(&mut self, events: &[TapEventInfo]) -> TextTable {
        let mut table = if self.widths.is_empty() {
            TextTable::new(HEADER)
        } else {
            TextTable::without_header()
        };
        for event in events {
            let tone = match event.failure {
                Some(_) => Tone::Bad,
                None if event.status.is_some() && event.duration_ms >= SLOW_MS => Tone::Warning,
                None => Tone::Plain,
            };
            table.add_with_tone(tone, cells(event));
        }
        table.align(&mut self.widths);
        table
    }
}

fn cells(event: &TapEventInfo) -> [String; 12] {
    let time = instant(event.at_ms / 1000);
    let time = time.split(['T', 'Z']).nth(1).unwrap_or_default();
    let outside_host = if event.method.is_none() { event.path.as_ref() } else { None };
    let request = match (&event.method, &event.path) {
        (Some(method), Some(path)) => format!("{method} {path}"),
        _ => event.protocol.clone(),
    };
    let grpc_status = event.grpc_status.map(|status| format!("grpc-{status}"));
    [
        format!("{time}.{:03}", event.at_ms % 1000),
        event.observed_by.clone(),
        optional(event.caller_name.as_ref()),
        optional(event.caller_cluster.as_ref()),
        format!("{}:{}", optional(event.service.as_ref().or(outside_host)), event.port),
        optional(event.cluster.as_ref()),
        grpc_status.unwrap_or_else(|| optional(event.status)),
        latency(event.duration_ms),
        scaled(event.bytes_to_server.saturating_add(event.bytes_to_client) as f64, "B"),
        optional(event.failure.as_ref()),
        optional(event.party.as_ref()),
        request,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_without_control_characters() {
        let event = serde_json::json!({
            "at_ms": 1_700_000_000_042_u64, "observed_by": "client", "caller_name": "a.b",
            "service": "c.d", "port": 80, "protocol": "http", "method": "GET", "status": 500,
            "path": "/\u{1b}[2J\n\u{9b}\u{202e}", "duration_ms": 1.5, "bytes_to_server": 1,
            "bytes_to_client": 2, "failure": "http-500", "party": "application",
        });
        let events = [serde_json::from_value(event).unwrap()];
        let mut printer = TapPrinter::new(OutputFormat::Table);
        assert_eq!(printer.table(&events).to_string().lines().count(), 2);
        let line = printer.table(&events).to_string();
        let expected =
            "22:13:20.042 client a.b - c.d:80 - 500 1.5ms 3B http-500 application GET /?[2J ??";
        assert_eq!(line.split_whitespace().collect::<Vec<_>>().join(" "), expected);
    }
}
