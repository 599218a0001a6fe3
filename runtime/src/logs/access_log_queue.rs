//! Queues access log lines so that a slow reader of standard error cannot block data path threads.
//!
//! A dedicated thread drains the queue. When it is full, lines are dropped and counted. Other log
//! lines are rare and written synchronously, so a failing process does not lose its last messages.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

const LOG_TARGET: &str = "causeway_runtime::logs::queue";

/// The log target whose lines are queued.
const QUEUED_TARGET: &str = "access";
/// Maximum number of queued lines: about 2 MiB at 500 bytes each.
const QUEUE_CAPACITY: usize = 4096;

/// The destination of log lines.
#[derive(Clone, Debug)]
pub(super) struct LogSink {
    /// `None` if the thread could not be started. Lines are then written synchronously.
    queue: Option<SyncSender<Vec<u8>>>,
    dropped: Arc<AtomicU64>,
}

/// The writer for one log line.
pub(super) struct LogLineWriter<'a> {
    /// The sink that receives the line on drop. `None` writes synchronously.
    sink: Option<&'a LogSink>,
    text: Vec<u8>,
}

impl LogSink {
    /// Creates a sink for standard error and starts its thread, which runs until the process exits.
    pub(super) fn start() -> Self {
        let (lines, queued) = Self::new(QUEUE_CAPACITY);
        let dropped = Arc::clone(&lines.dropped);
        let thread = std::thread::Builder::new().name("access-log".to_owned());
        match thread.spawn(move || write_out(&queued, &dropped, io::stderr())) {
            Ok(_) => lines,
            Err(_) => Self { queue: None, ..lines },
        }
    }

    fn new(capacity: usize) -> (Self, Receiver<Vec<u8>>) {
        let (queue, queued) = sync_channel(capacity);
        (Self { queue: Some(queue), dropped: Arc::default() }, queued)
    }

    fn line(&self, target: &str) -> LogLineWriter<'_> {
        let sink = (target == QUEUED_TARGET && self.queue.is_some()).then_some(self);
        LogLineWriter { sink, text: Vec::new() }
    }
}

/// Writes queued lines until all senders are gone.
fn write_out(queued: &Receiver<Vec<u8>>, dropped: &AtomicU64, mut out: impl Write) {
    for line in queued {
        // a failed log write cannot be reported anywhere
        let _ = out.write_all(&line);
        let lost = dropped.swap(0, Relaxed);
        if lost > 0 {
            tracing::warn!(
                target: LOG_TARGET,
                lost,
                "dropped access log lines because standard error is read too slowly"
            );
        }
    }
}

impl<'a> MakeWriter<'a> for LogSink {
    type Writer = LogLineWriter<'a>;

    fn make_writer(&'a self) -> LogLineWriter<'a> {
        self.line("")
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LogLineWriter<'a> {
        self.line(metadata.target())
    }
}

impl Write for LogLineWriter<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        if self.sink.is_none() {
            return io::stderr().write(part);
        }
        self.text.extend_from_slice(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogLineWriter<'_> {
    fn drop(&mut self) {
        let Some(LogSink { queue: Some(queue), dropped }) = self.sink else { return };
        if queue.try_send(std::mem::take(&mut self.text)).is_err() {
            dropped.fetch_add(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reader_drops_lines_without_blocking() {
        let (lines, queued) = LogSink::new(2);
        for number in 0..5 {
            write!(lines.line(QUEUED_TARGET), "line {number};").unwrap();
        }
        let dropped = Arc::clone(&lines.dropped);
        assert_eq!(dropped.load(Relaxed), 3);
        drop(lines);
        let mut out = Vec::new();
        write_out(&queued, &dropped, &mut out);
        assert_eq!(out, b"line 0;line 1;");
        assert_eq!(dropped.load(Relaxed), 0);
    }

    #[test]
    fn only_access_log_lines_are_queued() {
        let (lines, _queued) = LogSink::new(2);
        assert!(lines.line("causeway_sidecar").sink.is_none());
        assert!(lines.line(QUEUED_TARGET).sink.is_some());
    }
}
