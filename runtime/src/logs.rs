//! Logging to standard error as text or JSON lines.
//!
//! Selects the log filter, escapes invisible characters, and queues access log lines so that a
//! blocked standard error cannot stall traffic.

mod access_log_queue;
mod aliases;
mod escape;
mod filter_override;
mod line_format;
mod spans;

pub use access_log_queue::{
    flush_access_lines, queue_debug_lines, register_metrics, write_access_line,
};
pub use aliases::shown_target;
pub use escape::{escape_invisible, is_invisible};
pub use filter_override::{check_filter, current_filter, override_filter};
pub use line_format::set_access_format;
pub use spans::{InSpan, SPAN_TARGET, SpannedFuture, current_span, enter_span, is_debug_enabled};

use access_log_queue::STDERR;
use derive_more::Display;
use line_format::format_layers;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, reload};

/// The default filter: `info` for Causeway and mostly `warn` for libraries.
pub const DEFAULT_FILTER: &str = "info";

/// Library log levels, added when the filter sets a global `info` or `warn` and does not mention
/// the library. These libraries log every connection, and openraft logs every heartbeat to an
/// unreachable node, which Causeway reports once.
const LIBRARY_DIRECTIVES: [&str; 14] = [
    "openraft=warn",
    "openraft::replication=off",
    "openraft::core::heartbeat=off",
    // failed and abandoned changes, which their callers report
    "openraft::raft::api::management=off",
    "openraft::raft::responder=error",
    // warns about every response made stale by a membership or leader change, so on every join
    "openraft::core::raft_core=error",
    "openraft::proposer=error",
    "openraft::engine::handler::replication_handler=error",
    "quinn=warn",
    "quinn_proto=warn",
    "quinn_udp=error",
    "rustls=warn",
    "hyper=warn",
    "h2=warn",
];

/// The sources of the filter, in order of precedence.
const FILTER_SOURCES: [&str; 3] = ["--log", "CAUSEWAY_LOG", "RUST_LOG"];

/// The log output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text, colored on a terminal.
    #[default]
    #[display("text")]
    Text,
    /// One JSON object per line, with fields at the top level.
    #[display("json")]
    Json,
}

impl FromStr for LogFormat {
    type Err = LogError;

    fn from_str(s: &str) -> Result<Self, LogError> {
        match s {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(LogError::Format(s.chars().take(60).collect())),
        }
    }
}

/// Why logging could not be initialized.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The filter is invalid.
    #[error(
        "invalid log filter {filter:?} from {from}: {problem}; use for example info or \
         warn,causeway_gateway=debug"
    )]
    Filter {
        /// The flag or variable that it came from.
        from: &'static str,
        /// The filter.
        filter: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The format is unknown.
    #[error("invalid log format {0:?}: use text or json")]
    Format(String),
    /// Logging was already initialized.
    #[error("logging is already initialized: {0}")]
    AlreadyInitialized(#[from] TryInitError),
    /// The filter of the running process could not be replaced.
    #[error("cannot change the log filter: {0}")]
    Override(String),
}

impl LogError {
    /// The stable reason code.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Filter { .. } => "log_filter",
            Self::Format(_) => "log_format",
            Self::AlreadyInitialized(_) => "log_again",
            Self::Override(_) => "log_override",
        }
    }
}

/// Initializes logging. Uses the first non-empty filter of `filter`, `CAUSEWAY_LOG`, `RUST_LOG` and
/// [`DEFAULT_FILTER`].
///
/// # Errors
/// The filter is invalid, or logging is already initialized.
pub fn init_logs(filter: Option<&str>, format: LogFormat) -> Result<(), LogError> {
    let variable = |index: usize| std::env::var(FILTER_SOURCES[index]).ok();
    let (from, given) = select_filter([filter.map(str::to_owned), variable(1), variable(2)]);
    // disabled statements stay free, because their call sites cache the filter's decision
    let (filter, handle) = reload::Layer::new(parse_filter(from, &given)?);
    let layers = format_layers(STDERR.clone(), format, STDERR.has_colors);
    tracing_subscriber::registry().with(filter).with(layers).try_init()?;
    filter_override::install(handle, given);
    Ok(())
}

/// The first non-empty filter of [`FILTER_SOURCES`], after its source.
fn select_filter(given: [Option<String>; 3]) -> (&'static str, String) {
    let given =
        FILTER_SOURCES.into_iter().zip(given).filter_map(|(from, text)| Some((from, text?)));
    let first = given.into_iter().find(|(_, text)| !text.trim().is_empty());
    first.unwrap_or(("the default", DEFAULT_FILTER.to_owned()))
}

fn parse_filter(from: &'static str, filter: &str) -> Result<EnvFilter, LogError> {
    let parse = |directives: &str| {
        EnvFilter::builder().parse(directives).map_err(|error| LogError::Filter {
            from,
            problem: error.to_string(),
            filter: filter.to_owned(),
        })
    };
    let extended = aliases::with_aliases(&with_libraries(&limit_debug_to_causeway(filter)));
    let parsed = parse(&extended)?;
    if parsed.max_level_hint() < Some(LevelFilter::DEBUG) {
        return Ok(parsed);
    }
    parse(&format!("{SPAN_TARGET}=debug,{extended}"))
}

/// Turns a global `debug` into `info` for libraries, which would log every frame and heartbeat.
fn limit_debug_to_causeway(filter: &str) -> String {
    let parts = filter.split(',').map(str::trim).filter(|part| !part.is_empty());
    let global = parts.rev().find_map(|part| part.parse::<LevelFilter>().ok());
    if global != Some(LevelFilter::DEBUG) {
        return filter.to_owned();
    }
    // a later directive replaces an earlier one for the same target
    format!("causeway=debug,{filter},info")
}

/// If `filter` sets a global `info` or `warn`, appends the [`LIBRARY_DIRECTIVES`] for libraries
/// that it does not mention.
fn with_libraries(filter: &str) -> String {
    let level =
        |part: &str| ["info", "warn"].iter().any(|level| part.trim().eq_ignore_ascii_case(level));
    if !filter.split(',').any(level) {
        return filter.to_owned();
    }
    let library =
        |directive: &str| directive.split([':', '=']).next().unwrap_or_default().to_owned();
    let named: Vec<String> = filter.split(',').map(|part| library(part.trim())).collect();
    let added =
        LIBRARY_DIRECTIVES.into_iter().filter(|directive| !named.contains(&library(directive)));
    std::iter::once(filter).chain(added).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn selected(given: [Option<String>; 3]) -> Result<EnvFilter, LogError> {
        let (from, filter) = select_filter(given);
        parse_filter(from, &filter)
    }

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn filter_precedence_is_flag_then_causeway_log_then_rust_log() {
        let chosen = |given| selected(given).unwrap().to_string();
        assert_eq!(chosen([some("a=info"), some("warn"), some("error")]), "a=info");
        assert_eq!(chosen([None, some("off"), some("error")]), "off");
        assert_eq!(chosen([None, some(" "), some("error")]), "error");
        assert!(chosen([None, None, None]).contains("quinn=warn"));
    }

    #[test]
    fn libraries_log_less_unless_the_filter_names_them() {
        for filter in ["info", "WARN", "causeway_gateway=debug, info"] {
            let chosen = with_libraries(filter);
            assert!(chosen.starts_with(filter) && chosen.contains(",openraft=warn,"), "{chosen}");
        }
        let chosen = with_libraries("info,openraft::replication=debug");
        assert!(!chosen.contains("openraft=warn") && chosen.contains("quinn=warn"), "{chosen}");
        for filter in ["debug", "error", "openraft=info", "off"] {
            assert_eq!(with_libraries(filter), filter);
        }
    }

    #[test]
    fn an_invalid_filter_is_named_with_its_source() {
        let error = selected([None, some("causeway=loud"), None]).unwrap_err();
        assert_eq!(error.reason(), "log_filter");
        let said = error.to_string();
        assert!(
            said.starts_with("invalid log filter \"causeway=loud\" from CAUSEWAY_LOG: "),
            "{said}"
        );
    }

    #[test]
    fn formats_round_trip_through_text() {
        for format in [LogFormat::Text, LogFormat::Json] {
            assert_eq!(format.to_string().parse::<LogFormat>().unwrap(), format);
            assert_eq!(serde_json::to_string(&format).unwrap(), format!("\"{format}\""));
        }
        assert!("xml".parse::<LogFormat>().unwrap_err().to_string().contains("use text or json"));
    }

    #[test]
    fn logs_are_set_up_once_and_the_filter_can_be_overridden_for_a_time() {
        init_logs(Some("off"), LogFormat::Json).unwrap();
        assert_eq!(init_logs(Some("off"), LogFormat::Text).unwrap_err().reason(), "log_again");
        assert_eq!(init_logs(Some("a=b=c"), LogFormat::Text).unwrap_err().reason(), "log_filter");

        let enabled = || tracing::enabled!(target: "overridden", tracing::Level::DEBUG);
        let hour = Duration::from_secs(3600);
        assert!(!enabled());
        override_filter("overridden=debug", hour).unwrap();
        assert_eq!(override_filter("a=b=c", hour).unwrap_err().reason(), "log_filter");
        assert!(enabled() && current_filter() == "overridden=debug");
        override_filter("", hour).unwrap();
        assert!(!enabled() && current_filter() == "off");

        override_filter("overridden=debug", Duration::from_millis(10)).unwrap();
        let start = Instant::now();
        while current_filter() != "off" {
            assert!(start.elapsed() < Duration::from_secs(20), "the override did not end");
            std::thread::yield_now();
        }
        assert!(!enabled());
        assert!(check_filter("").is_ok() && check_filter("a=loud").is_err());
        assert!(check_filter("INFO,a=debug").is_ok() && check_filter("a=info,debgu").is_err());
    }
}
