//! Prints watch updates in the selected format.

use super::super::rows::{ServiceRows, TableWidth, cells};
use super::super::table_width;
use super::tracker::WatchUpdate;
use crate::output::{self, ListFormat};
use anyhow::Result;
use causeway_api::{ServiceEvent, ServiceInfo};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Maximum number of services per batch of rows.
const BATCH_SIZE: usize = 500;
/// Width of the longest event name, so that all rows line up.
const EVENT_WIDTH: usize = "changed".len();

/// Returns the fingerprint function for a format. States that print identically, ignoring ages,
/// have the same fingerprint.
pub(super) fn fingerprint_for(format: ListFormat) -> fn(&ServiceInfo) -> u64 {
    match format {
        ListFormat::Table => {
            |service| hash_state(cells(&service.without_ages(), TableWidth::Plain))
        }
        ListFormat::Wide => |service| hash_state(cells(&service.without_ages(), TableWidth::Wide)),
        ListFormat::Json | ListFormat::Yaml => {
            |service| hash_state(format!("{:?}", service.without_ages()))
        }
        ListFormat::Name => |_| 0,
    }
}

fn hash_state(state: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}

/// Prints the updates of one watch.
pub(super) struct WatchPrinter {
    format: ListFormat,
    rows: Option<ServiceRows>,
    /// Snapshot entries buffered for the next batch.
    pending: Vec<ServiceInfo>,
    synced: bool,
}

impl WatchPrinter {
    pub(super) fn new(format: ListFormat) -> Self {
        let rows = table_width(format).map(|width| ServiceRows::with_prefix_column(width, "EVENT"));
        Self { format, rows, pending: Vec::new(), synced: false }
    }

    /// Prints `update`. Snapshot rows are buffered briefly so that their columns line up.
    pub(super) fn show(&mut self, update: WatchUpdate) -> Result<()> {
        match self.format {
            ListFormat::Table | ListFormat::Wide => output::print(&self.text(update)),
            ListFormat::Json => output::print_json_line(&event(update)),
            ListFormat::Yaml => output::print_yaml_document(&event(update)),
            ListFormat::Name => match update {
                WatchUpdate::Set(service) => {
                    output::print(&format!("+ {}", output::printable(&service.name)))
                }
                WatchUpdate::Removed(name) => {
                    output::print(&format!("- {}", output::printable(&name)))
                }
                WatchUpdate::Synced(_) => Ok(()),
            },
        }
    }

    /// Prints the buffered rows.
    pub(super) fn flush(&mut self) -> Result<()> {
        output::print(&self.pending())
    }

    fn text(&mut self, update: WatchUpdate) -> String {
        match update {
            WatchUpdate::Set(service) if !self.synced => {
                self.pending.push(service);
                if self.pending.len() < BATCH_SIZE { String::new() } else { self.pending() }
            }
            WatchUpdate::Set(service) => self.render_batch("changed", &[service]),
            WatchUpdate::Removed(name) => {
                let pending = self.pending();
                let gap = if pending.is_empty() { "" } else { "\n" };
                format!("{pending}{gap}{:EVENT_WIDTH$}  {}", "removed", output::printable(&name))
            }
            WatchUpdate::Synced(_) => {
                self.synced = true;
                let pending = std::mem::take(&mut self.pending);
                self.render_batch("now", &pending)
            }
        }
    }

    fn pending(&mut self) -> String {
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() { String::new() } else { self.render_batch("now", &pending) }
    }

    fn render_batch(&mut self, word: &str, services: &[ServiceInfo]) -> String {
        self.rows
            .as_mut()
            .map(|rows| rows.render_batch(&format!("{word:EVENT_WIDTH$}"), services))
            .unwrap_or_default()
    }
}

/// Converts an update to the admin API's event type.
fn event(update: WatchUpdate) -> ServiceEvent {
    match update {
        WatchUpdate::Set(service) => ServiceEvent::Set { service },
        WatchUpdate::Removed(name) => ServiceEvent::Removed { name },
        WatchUpdate::Synced(revision) => ServiceEvent::Synced { revision },
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::service;
    use super::*;

    #[test]
    fn the_snapshot_is_a_table_and_changes_are_appended_rows() {
        let mut screen = WatchPrinter::new(ListFormat::Table);
        assert_eq!(screen.text(WatchUpdate::Set(service("payments.shop"))), "");
        let expected = "\
EVENT    SERVICE                   CLUSTER   REGION          ZONES       \
    PORTS       HEALTHY  ORIGIN    STALE
now      payments.shop             iad       us-iad-1        AD-1,AD-2   \
    80/http     2/3      local     -
now      payments.shop             phx       us-phx-1        AD-1,AD-2   \
    80/http     2/3      imported  1m 5s";
        assert_eq!(screen.text(WatchUpdate::Synced(7)), expected);
        let changed = screen.text(WatchUpdate::Set(service("c.d")));
        assert!(
            changed.starts_with("changed  c.d                       iad       us-iad-1"),
            "{changed}"
        );
        assert_eq!(screen.text(WatchUpdate::Removed("c.d".into())), "removed  c.d");
    }

    #[test]
    fn a_large_snapshot_is_printed_in_batches() {
        let mut screen = WatchPrinter::new(ListFormat::Table);
        let mut lines = 0;
        for index in 0..2 * BATCH_SIZE + 1 {
            lines += screen.text(WatchUpdate::Set(service(&format!("s{index}.b")))).lines().count();
        }
        assert_eq!((lines, screen.pending.len()), (1 + 4 * BATCH_SIZE, 1));
        assert_eq!(screen.text(WatchUpdate::Synced(7)).lines().count(), 2);
    }

    #[test]
    fn invisible_changes_and_ages_print_nothing() {
        let mut stale = service("a.b");
        let mut other = service("a.b");
        stale.offers[1].stale_for = Some(66);
        other.offers[0].identities = vec!["spiffe://iad.mesh/ns/shop/sa/a".into()];
        let of = |format: ListFormat| {
            [service("a.b"), stale.clone(), other.clone()]
                .map(|service| fingerprint_for(format)(&service))
        };
        let [plain, aged, identity] = of(ListFormat::Table);
        assert!(plain == aged && plain == identity);
        let [plain, aged, identity] = of(ListFormat::Json);
        assert!(plain == aged && plain != identity);
    }
}
