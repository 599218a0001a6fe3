//! Spans with the real filters and formats.

use super::*;
use crate::logs::line_format::format_layers;
use crate::logs::{LogFormat, parse_filter};
use futures_util::FutureExt;
use std::fs::{self, File};
use std::pin::pin;
use std::sync::Arc;
use tracing::{debug, error, info, warn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;

/// The lines that `run` logs. It gets a function that sets the filter.
fn logged(format: LogFormat, has_colors: bool, run: impl FnOnce(&dyn Fn(&str))) -> Vec<String> {
    // with a single subscriber, call sites would ask that of whichever test thread rebuilds them
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let file = tempfile::NamedTempFile::new().unwrap();
    let writer = Arc::new(File::create(file.path()).unwrap());
    let (filter, handle) = reload::Layer::new(parse_filter("test", "info").unwrap());
    let layers = format_layers(writer, format, has_colors);
    let subscriber = tracing_subscriber::registry().with(filter).with(layers);
    tracing::subscriber::with_default(subscriber, || {
        run(&|filter| handle.reload(parse_filter("test", filter).unwrap()).unwrap());
    });
    let text = fs::read_to_string(file.path()).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn session() -> Span {
    log_span!("session", id = 7)
}

#[test]
fn a_running_future_gets_its_span_when_one_aliased_target_is_raised() {
    let text = " DEBUG session{id=7}: causeway_gateway::links::pair: polled";
    let json = r#""target":"causeway_gateway::links::pair","span":{"id":7,"name":"session"}"#;
    for (format, expected) in [(LogFormat::Text, text), (LogFormat::Json, json)] {
        let lines = logged(format, false, |set_filter| {
            let future = std::future::poll_fn(|_| {
                debug!(target: "causeway_gateway_links::pairing", "polled");
                debug!("another target");
                Poll::<()>::Pending
            });
            let mut future = pin!(future.in_span(session));
            for filter in ["info", "info,causeway_gateway::links=debug", "info"] {
                set_filter(filter);
                future.as_mut().now_or_never();
            }
        });
        assert!(matches!(&lines[..], [line] if line.contains(expected)), "{lines:?}");
    }
}

#[test]
fn spans_do_not_change_lines_at_info_and_above() {
    let log = || {
        info!(target: "access", path = "/", status = 200);
        warn!(target: "causeway_gateway_links::pairing", peer = "phx", "moved");
        error!("failed");
    };
    for format in [LogFormat::Text, LogFormat::Json] {
        for has_colors in [false, true] {
            let lines = logged(format, has_colors, |set_filter| {
                log();
                set_filter("debug");
                let _span = enter_span(&session).unwrap();
                log();
            });
            let without_time = |line: &String| {
                let (time, rest) = line.split_once('Z').unwrap();
                time.replace(char::is_numeric, "0") + rest
            };
            let lines: Vec<String> = lines.iter().map(without_time).collect();
            assert_eq!(lines[..3], lines[3..]);
        }
    }
}

#[test]
fn a_task_keeps_the_span_in_which_it_was_spawned_on_another_thread() {
    let lines = logged(LogFormat::Text, false, |set_filter| {
        set_filter("debug");
        let task = session().in_scope(|| async { debug!("spawned") }.in_span(current_span()));
        let dispatch = tracing::dispatcher::get_default(Clone::clone);
        let run = move || tracing::dispatcher::with_default(&dispatch, || task.now_or_never());
        std::thread::spawn(run).join().unwrap();
    });
    assert!(matches!(&lines[..], [line] if line.contains("session{id=7}")), "{lines:?}");
}

#[test]
fn libraries_log_debug_lines_only_if_they_are_named_or_at_trace() {
    for (filter, expected) in [("debug", 1), ("debug,h2=debug", 2), ("trace", 3)] {
        let lines = logged(LogFormat::Text, false, |set_filter| {
            set_filter(filter);
            debug!("ours");
            debug!(target: "h2::codec", "a listed library");
            debug!(target: "tower::buffer", "any other library");
        });
        assert_eq!(lines.len(), expected, "{filter}: {lines:?}");
    }
}

#[test]
fn a_future_grows_only_by_what_its_span_captures() {
    let future = std::future::ready([0_u64; 100]);
    assert_eq!(size_of_val(&future), size_of_val(&future.in_span(session)));
    assert_eq!(size_of_val(&current_span()), size_of::<usize>());
}
