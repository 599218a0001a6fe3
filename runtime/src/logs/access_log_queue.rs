//! Queues access log lines so that a slow reader of standard error cannot block data path threads.
//!
//! A dedicated thread drains the queue. When it is full, lines are dropped and counted. Other log
//! lines are rare and written synchronously, so a failing process does not lose its last messages.
//! They are queued only while that thread is writing, because they would have to wait for it.
//! Part of the queue is reserved for them. A process that logs debug lines for each request queues
//! those too, and drops them first.

use super::escape::escape_line;
use crate::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The log target whose lines are queued.
pub(super) const QUEUED_TARGET: &str = "access";
/// Maximum number of queued access log lines: about 2 MiB at 500 bytes each.
const QUEUE_CAPACITY: usize = 4096;
/// Room for other lines, which access log lines cannot use up.
const RESERVED_LINES: usize = 256;
/// Lines are joined up to this size, `PIPE_BUF`, so that other writers to a pipe cannot split one.
const MAX_WRITE_BYTES: usize = 4096;
/// The pause after the queue runs empty. Lines that arrive in it need no system call to wake the
/// thread, and share writes.
const BATCH_PAUSE: Duration = Duration::from_millis(5);
/// The escape sequences that the text format uses on a terminal.
const COLORS: [&str; 9] = [
    "\x1b[0m", "\x1b[1m", "\x1b[2m", "\x1b[3m", "\x1b[31m", "\x1b[32m", "\x1b[33m", "\x1b[34m",
    "\x1b[35m",
];

/// The sink for standard error. Its thread runs until the process exits.
pub(super) static STDERR: LazyLock<LogSink> = LazyLock::new(LogSink::start);

thread_local! {
    static IS_WRITER: Cell<bool> = const { Cell::new(false) };
}

/// Queues a formatted access log line and appends the newline. Never blocks, and does not consult
/// the log filter.
pub fn write_access_line(mut line: Vec<u8>) {
    line.push(b'\n');
    STDERR.enqueue(escape_line(line, &[]), LineKind::Access);
}

/// Queues debug and trace lines from now on. Call [`flush_access_lines`] before the process exits.
pub fn queue_debug_lines() {
    STDERR.state.queues_debug.store(true, Relaxed);
}

/// Blocks until the queued lines are written, for at most `timeout`.
pub fn flush_access_lines(timeout: Duration) {
    let start = Instant::now();
    while STDERR.state.pending.load(Relaxed) > 0 && start.elapsed() < timeout {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Registers `causeway_access_log_dropped_lines_total`.
pub fn register_metrics(metrics: &Metrics) {
    let help = "Log lines dropped because standard error is read too slowly";
    let dropped = STDERR.state.dropped.clone();
    metrics.registry(|registry| registry.register("access_log_dropped_lines", help, dropped));
}

/// The destination of log lines.
#[derive(Clone, Debug)]
pub(super) struct LogSink {
    /// `None` if the thread could not be started. Lines are then written synchronously.
    queue: Option<SyncSender<Vec<u8>>>,
    /// The number of pending lines from which access log lines are dropped.
    access_limit: usize,
    pub(super) has_colors: bool,
    state: Arc<LogQueueState>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LineKind {
    Access,
    Debug,
    Other,
}

#[derive(Debug, Default)]
struct LogQueueState {
    dropped: Counter,
    /// Lines that were queued and are not yet written.
    pending: AtomicUsize,
    /// Whether the thread is writing, and therefore possibly blocked.
    writing: AtomicBool,
    queues_debug: AtomicBool,
}

/// The writer for one log line.
pub(super) struct LogLineWriter<'a> {
    /// The sink that receives the line on drop. `None` writes synchronously.
    sink: Option<&'a LogSink>,
    kind: LineKind,
    has_colors: bool,
    text: Vec<u8>,
}

impl LogSink {
    fn start() -> Self {
        let (mut lines, queued) = Self::new(QUEUE_CAPACITY);
        lines.has_colors = io::stderr().is_terminal();
        let state = Arc::clone(&lines.state);
        let thread = std::thread::Builder::new().name("access-log".to_owned());
        match thread.spawn(move || write_out(&queued, &state, io::stderr())) {
            Ok(_) => lines,
            Err(error) => {
                // this sink is needed to log anything
                let _ = writeln!(io::stderr(), "cannot start a thread, so logs may block: {error}");
                Self { queue: None, ..lines }
            }
        }
    }

    fn new(access_limit: usize) -> (Self, Receiver<Vec<u8>>) {
        let (queue, queued) = sync_channel(access_limit + RESERVED_LINES);
        (
            Self { queue: Some(queue), access_limit, has_colors: false, state: Arc::default() },
            queued,
        )
    }

    fn line(&self, target: &str) -> LogLineWriter<'_> {
        let kind = if target == QUEUED_TARGET { LineKind::Access } else { LineKind::Other };
        let queued =
            kind == LineKind::Access || (self.state.writing.load(Relaxed) && !IS_WRITER.get());
        LogLineWriter {
            sink: queued.then_some(self),
            kind,
            has_colors: self.has_colors,
            text: Vec::new(),
        }
    }

    fn enqueue(&self, line: Vec<u8>, kind: LineKind) {
        let Some(queue) = &self.queue else {
            let _ = io::stderr().write_all(&line);
            return;
        };
        let pending = self.state.pending.fetch_add(1, Relaxed);
        let has_room = match kind {
            LineKind::Debug => pending < self.access_limit / 2,
            LineKind::Access => pending < self.access_limit,
            LineKind::Other => true,
        };
        if !has_room || queue.try_send(line).is_err() {
            self.state.pending.fetch_sub(1, Relaxed);
            self.state.dropped.inc();
        }
    }
}

/// Writes queued lines until all senders are gone.
fn write_out(queued: &Receiver<Vec<u8>>, state: &LogQueueState, mut out: impl Write) {
    IS_WRITER.set(true);
    let mut next = None;
    let mut reported = 0;
    while let Some(mut batch) = next.take().or_else(|| queued.recv().ok()) {
        let mut lines = 1;
        for line in queued.try_iter() {
            if batch.len() + line.len() > MAX_WRITE_BYTES {
                next = Some(line);
                break;
            }
            batch.extend_from_slice(&line);
            lines += 1;
        }
        state.writing.store(true, Relaxed);
        // a failed log write cannot be reported anywhere
        let _ = out.write_all(&batch);
        let lost = state.dropped.get() - reported;
        if lost > 0 {
            reported += lost;
            tracing::warn!(
                lost,
                "dropped access log lines because standard error is read too slowly"
            );
        }
        state.pending.fetch_sub(lines, Relaxed);
        if next.is_none() {
            state.writing.store(false, Relaxed);
            std::thread::sleep(BATCH_PAUSE);
        }
    }
}

impl<'a> MakeWriter<'a> for LogSink {
    type Writer = LogLineWriter<'a>;

    fn make_writer(&'a self) -> LogLineWriter<'a> {
        self.line("")
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LogLineWriter<'a> {
        let mut line = self.line(metadata.target());
        if *metadata.level() >= Level::DEBUG && self.state.queues_debug.load(Relaxed) {
            line.sink = Some(self);
            line.kind = LineKind::Debug;
        }
        line
    }
}

impl Write for LogLineWriter<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        self.text.extend_from_slice(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogLineWriter<'_> {
    fn drop(&mut self) {
        if self.text.is_empty() {
            return;
        }
        let kept = if self.has_colors { &COLORS[..] } else { &[] };
        let line = escape_line(std::mem::take(&mut self.text), kept);
        match self.sink {
            Some(sink) => sink.enqueue(line, self.kind),
            None => drop(io::stderr().write_all(&line)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reader_drops_access_lines_without_blocking() {
        let (lines, queued) = LogSink::new(2);
        for number in 0..5 {
            write!(lines.line(QUEUED_TARGET), "line {number};").unwrap();
        }
        lines.state.writing.store(true, Relaxed);
        write!(lines.line("causeway_sidecar"), "an error;").unwrap();
        let state = Arc::clone(&lines.state);
        drop(lines);
        let mut out = Vec::new();
        write_out(&queued, &state, &mut out);
        assert_eq!(out, b"line 0;line 1;an error;");
        assert_eq!((state.dropped.get(), state.pending.load(Relaxed)), (3, 0));
    }

    #[test]
    fn queued_debug_lines_leave_room_for_the_access_log() {
        let (lines, queued) = LogSink::new(4);
        lines.state.queues_debug.store(true, Relaxed);
        let format = tracing_subscriber::fmt().with_max_level(Level::DEBUG);
        tracing::subscriber::with_default(format.with_writer(lines).finish(), || {
            for _ in 0..10 {
                tracing::debug!("a decision");
            }
            tracing::info!(target: "access", "a request");
        });
        let is_debug = queued.try_iter().map(|line| line.ends_with(b"a decision\n"));
        assert_eq!(is_debug.collect::<Vec<_>>(), [true, true, false]);
    }

    #[test]
    fn lines_of_any_length_are_written_in_order() {
        let (lines, queued) = LogSink::new(8);
        let texts = ["a".repeat(3000), "b".repeat(3000), "c".into(), "d".repeat(9000), "e".into()];
        texts.iter().for_each(|text| lines.enqueue(text.clone().into_bytes(), LineKind::Access));
        let state = Arc::clone(&lines.state);
        drop(lines);
        let mut out = Vec::new();
        write_out(&queued, &state, &mut out);
        assert_eq!(out, texts.concat().as_bytes());
    }

    #[test]
    fn other_lines_are_queued_only_while_the_thread_writes() {
        let (lines, _queued) = LogSink::new(2);
        assert!(lines.line("causeway_sidecar").sink.is_none());
        assert!(lines.line(QUEUED_TARGET).sink.is_some());
        lines.state.writing.store(true, Relaxed);
        assert!(lines.line("causeway_sidecar").sink.is_some());
    }

    #[test]
    fn a_field_cannot_forge_a_line_and_the_formatters_colours_stay() {
        for has_colors in [false, true] {
            let (lines, queued) = LogSink::new(2);
            let format = tracing_subscriber::fmt().with_ansi(has_colors);
            let subscriber = format.with_writer(LogSink { has_colors, ..lines }).finish();
            tracing::subscriber::with_default(subscriber, || {
                tracing::info!(target: "access", path = %"/\n\u{202e}\x1b[8m");
            });
            let line = String::from_utf8(queued.try_recv().unwrap()).unwrap();
            let start = line.strip_suffix("/\\n\\u202e\\u001b[8m\n").unwrap();
            assert!(!start.contains('\\') && start.contains('\x1b') == has_colors, "{line:?}");
        }
    }
}
