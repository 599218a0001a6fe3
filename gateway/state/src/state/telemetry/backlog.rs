//! The statistics that wait to be added. One task adds them, so that an excess neither blocks
//! sessions nor occupies all threads until connections time out.

use causeway_wire::telemetry::TrafficCounts;
use causeway_wire::telemetry::details::{TrafficDetails, TransferReport};
use causeway_wire::telemetry::siblings::{AttributedReport, RelayedReports};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const MAX_BYTES: usize = 128 << 20;
/// The approximate memory of a row or report without its lists.
const ENTRY_BYTES: usize = 256;
/// How long the task works before others get its thread.
const TIME_SLICE: Duration = Duration::from_millis(1);

pub(super) enum QueuedStatistics {
    Rows(Box<AttributedReport>),
    Details(AttributedReport<TrafficDetails>),
    RelayedRows(RelayedReports),
    RelayedDetails(RelayedReports),
}

impl QueuedStatistics {
    fn bytes(&self) -> usize {
        let content = match self {
            Self::Rows(own) => own.report.rows.iter().map(|row| row_bytes(&row.counts)).sum(),
            Self::Details(AttributedReport { report, .. }) => {
                let peers = report.peers.iter().map(|peer| ENTRY_BYTES + peer.host.len());
                let groups =
                    report.groups.iter().map(|group| group.name.len() + row_bytes(&group.counts));
                peers
                    .chain(groups)
                    .chain(report.transfers.iter().map(transfer_bytes))
                    .sum::<usize>()
            }
            Self::RelayedRows(relayed) | Self::RelayedDetails(relayed) => {
                relayed.reports.iter().map(|report| size_of_val(report) + report.len()).sum()
            }
        };
        ENTRY_BYTES + content
    }
}

fn transfer_bytes(report: &TransferReport) -> usize {
    let localities = report.rows.iter().map(|row| &row.peer_locality).chain([&report.locality]);
    localities.map(|locality| ENTRY_BYTES + locality.region.len() + locality.zone.len()).sum()
}

fn row_bytes(counts: &TrafficCounts) -> usize {
    let failures = counts
        .failures
        .iter()
        .map(|failure| size_of_val(failure) + failure.reason.len() + failure.example.len());
    ENTRY_BYTES
        + size_of_val(counts.latency.indexed())
        + size_of_val(counts.spills.entries())
        + failures.sum::<usize>()
}

#[derive(Default)]
pub(super) struct StatisticsBacklog {
    /// With their total size.
    waiting: Mutex<(VecDeque<QueuedStatistics>, usize)>,
    added: Notify,
}

impl StatisticsBacklog {
    /// Returns `false` if there is no room.
    pub(super) fn push(&self, statistics: QueuedStatistics) -> bool {
        let bytes = statistics.bytes();
        let (queue, total) = &mut *self.waiting.lock();
        let fits = *total + bytes <= MAX_BYTES;
        if fits {
            *total += bytes;
            queue.push_back(statistics);
            self.added.notify_one();
        }
        fits
    }

    fn pop(&self) -> Option<QueuedStatistics> {
        let (queue, total) = &mut *self.waiting.lock();
        queue.pop_front().inspect(|queued| *total -= queued.bytes())
    }

    /// Passes each entry to `add`, until the future is dropped.
    pub(super) async fn run(&self, add: impl Fn(QueuedStatistics)) {
        loop {
            self.added.notified().await;
            let mut since = Instant::now();
            while let Some(statistics) = self.pop() {
                add(statistics);
                if since.elapsed() >= TIME_SLICE {
                    tokio::task::yield_now().await;
                    since = Instant::now();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backlog_refuses_entries_until_one_is_taken() {
        let backlog = StatisticsBacklog::default();
        let push = || {
            let reports = vec![vec![0; MAX_BYTES / 3]];
            backlog.push(QueuedStatistics::RelayedRows(RelayedReports { reports }))
        };
        assert_eq!([push(), push(), push()], [true, true, false]);
        backlog.pop().unwrap();
        assert_eq!([push(), push()], [true, false]);
    }
}
