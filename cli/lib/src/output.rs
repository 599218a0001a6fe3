//! Terminal output: results go to standard output in the requested format, notes to standard error.

mod color;
mod error_report;
mod progress;
mod table;
mod units;
mod yaml;

pub(crate) use color::{Palette, Tone, is_capable_terminal};
pub(crate) use error_report::{report_error, report_usage};
pub(crate) use progress::with_progress;
pub(crate) use table::TextTable;
pub(crate) use units::{
    duration, instant, list, optional, or_dash, relative, rtt, seconds, yes_no,
};
pub(crate) use yaml::{to_yaml, yaml_escape};

use anyhow::{Context, Result};
use causeway_runtime::logs::{escape_invisible, is_invisible};
use clap::ValueEnum;
use serde::Serialize;
use std::io::{ErrorKind, Write};

/// Output format for a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Plain columns; empty cells are shown as a dash
    #[default]
    Table,
    /// The admin API's JSON; a watch prints one object per line
    Json,
    /// The same data as YAML; a watch prints one document per change
    Yaml,
}

impl OutputFormat {
    /// Prints `value` as one item of a stream. `text` renders the table format.
    pub(crate) fn stream(
        self,
        value: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<()> {
        match self {
            Self::Table => print(&text()),
            Self::Json => print_json_line(value),
            Self::Yaml => print_yaml_document(value),
        }
    }
}

/// The `--output` flag.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    pub(crate) format: OutputFormat,
}

impl OutputArgs {
    /// Prints `value` in the selected format. `table` renders the table format.
    pub(crate) fn show<T: Serialize>(
        self,
        value: &T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<()> {
        match self.format {
            OutputFormat::Table => print(&table(value)),
            OutputFormat::Json => {
                print(&serde_json::to_string_pretty(value).context("cannot write JSON")?)
            }
            OutputFormat::Yaml => print(&to_yaml(value).context("cannot write YAML")?),
        }
    }
}

/// Output format for a potentially long list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListFormat {
    /// Plain columns; empty cells are shown as a dash
    #[default]
    Table,
    /// The admin API's JSON; with --all or --watch, one object per line
    Json,
    /// The same data as YAML; with --all or --watch, one document per item
    Yaml,
    /// The table with additional columns
    Wide,
    /// Names only, one per line
    Name,
}

/// The `--output` flag for lists.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct ListOutputArgs {
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    pub(crate) format: ListFormat,
}

/// Prints `value` as one line of JSON.
pub(crate) fn print_json_line(value: &impl Serialize) -> Result<()> {
    print(&serde_json::to_string(value).context("cannot write JSON")?)
}

/// Prints `value` as one document of a YAML stream.
pub(crate) fn print_yaml_document(value: &impl Serialize) -> Result<()> {
    print(&format!("---\n{}", to_yaml(value).context("cannot write YAML")?))
}

/// The reader closed standard output. The command stops without reporting an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("standard output is closed")]
pub(crate) struct OutputClosed;

/// Prints `text` to standard output, adding a trailing newline if needed. Invisible characters are
/// escaped as in JSON, so YAML must have its own escapes already: see [`to_yaml`].
pub(crate) fn print(text: &str) -> Result<()> {
    let text = escape_invisible(text, Palette::for_stdout().sequences());
    let mut stdout = std::io::stdout().lock();
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    match write!(stdout, "{text}{end}").and_then(|()| stdout.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(OutputClosed.into()),
        Err(error) => Err(error).context("cannot write to standard output"),
    }
}

/// Prints `text` to standard error, ignoring write errors.
pub(crate) fn note(text: &str) {
    let text = escape_invisible(text, Palette::default().sequences());
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let mut stderr = std::io::stderr().lock();
    progress::erase(&mut stderr);
    let _ = write!(stderr, "{text}{end}");
}

/// Prints a warning to standard error.
pub(crate) fn warn(text: &str) {
    note(&format!("warning: {}", printable(text)));
}

/// Replaces invisible characters other than newlines, for text that is then aligned or coloured.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if is_invisible(c) && c != '\n' { '?' } else { c }).collect()
}

/// Prefixes `text` with `label` and indents continuation lines to match.
pub(crate) fn labeled(label: &str, text: &str) -> String {
    let indent = format!("\n{:width$}", "", width = label.len());
    format!("{label}{}", printable(text.trim_end()).replace('\n', &indent))
}
