//! Renders services as a table that can be printed in batches.

use crate::output::{TextTable, list, seconds};
use causeway_api::{OfferInfo, ServiceInfo};

/// Which set of columns to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableWidth {
    Plain,
    Wide,
}

const COLUMNS: [&str; 8] =
    ["SERVICE", "CLUSTER", "REGION", "ZONES", "PORTS", "HEALTHY", "ORIGIN", "STALE"];
const WIDE_COLUMNS: [&str; 2] = ["EXPORTED TO", "IDENTITIES"];

/// Minimum column widths for a watch: EVENT, then [`COLUMNS`].
const MIN_WATCH_WIDTHS: [u16; 9] = [7, 24, 8, 14, 10, 10, 7, 8, 6];

/// A service table. The first batch includes the header, and columns never shrink in later batches.
#[derive(Debug)]
pub(super) struct ServiceRows {
    width: TableWidth,
    /// Heading of an optional first column.
    prefix: Option<&'static str>,
    widths: Vec<u16>,
    started: bool,
}

impl ServiceRows {
    pub(super) fn new(width: TableWidth) -> Self {
        Self { width, prefix: None, widths: Vec::new(), started: false }
    }

    /// Creates a table with an extra first column, for rows that arrive one at a time. Columns
    /// start out wide, and the header is repeated if they must grow.
    pub(super) fn with_prefix_column(width: TableWidth, prefix: &'static str) -> Self {
        Self { prefix: Some(prefix), widths: MIN_WATCH_WIDTHS.to_vec(), ..Self::new(width) }
    }

    /// Renders one row per offer, each starting with `prefix`. Empty if there is nothing to show.
    pub(super) fn render_batch(&mut self, prefix: &str, services: &[ServiceInfo]) -> String {
        let rows: Vec<Vec<String>> = services
            .iter()
            .flat_map(|service| cells(service, self.width))
            .map(|row| self.prefixed(prefix, row))
            .collect();
        if rows.is_empty() && self.started {
            return String::new();
        }
        let header = match self.width {
            TableWidth::Plain => COLUMNS.to_vec(),
            TableWidth::Wide => [&COLUMNS[..], &WIDE_COLUMNS].concat(),
        };
        let header: Vec<_> = self.prefix.into_iter().chain(header).collect();
        let started = std::mem::replace(&mut self.started, true);
        let before = self.widths.clone();
        let fill = |mut table: TextTable, widths: &mut Vec<u16>| {
            rows.iter().for_each(|row| table.add(row.clone()));
            table.align(widths);
            table.to_string()
        };
        if !started {
            return fill(TextTable::with_header(header), &mut self.widths);
        }
        let text = fill(TextTable::without_header(), &mut self.widths);
        let wider = self.prefix.is_some() && before != self.widths;
        if wider { fill(TextTable::with_header(header), &mut self.widths) } else { text }
    }

    fn prefixed(&self, prefix: &str, row: Vec<String>) -> Vec<String> {
        self.prefix.map(|_| prefix.to_owned()).into_iter().chain(row).collect()
    }
}

/// The rows of one service, without the prefix column.
pub(super) fn cells(service: &ServiceInfo, width: TableWidth) -> Vec<Vec<String>> {
    if service.offers.is_empty() {
        let mut row = vec![
            String::new();
            COLUMNS.len()
                + if width == TableWidth::Wide { WIDE_COLUMNS.len() } else { 0 }
        ];
        row[0].clone_from(&service.name);
        row[5] = "0/0".to_owned();
        return vec![row];
    }
    service.offers.iter().map(|offer| row(&service.name, offer, width)).collect()
}

fn row(name: &str, offer: &OfferInfo, width: TableWidth) -> Vec<String> {
    let mut row = vec![
        name.to_owned(),
        offer.cluster.clone(),
        offer.region.clone(),
        list(&offer.zones),
        list(&offer.ports),
        format!("{}/{}", offer.healthy, offer.total),
        offer.origin.to_string(),
        seconds(offer.stale_for),
    ];
    if width == TableWidth::Wide {
        row.extend([list(&offer.exported_to), list(&offer.identities)]);
    }
    row
}

#[cfg(test)]
mod tests {
    use super::super::tests::service;
    use super::*;

    #[test]
    fn each_offer_gets_one_row() {
        let idle = ServiceInfo { name: "idle.shop".into(), offers: vec![] };
        let expected = "\
SERVICE        CLUSTER  REGION    ZONES      PORTS    HEALTHY  ORIGIN    STALE
payments.shop  iad      us-iad-1  AD-1,AD-2  80/http  2/3      local     -
payments.shop  phx      us-phx-1  AD-1,AD-2  80/http  2/3      imported  1m 5s
idle.shop      -        -         -          -        0/0      -         -";
        assert_eq!(
            ServiceRows::new(TableWidth::Plain).render_batch("", &[service("payments.shop"), idle]),
            expected
        );
    }

    #[test]
    fn the_header_is_printed_once_and_batches_line_up() {
        let mut rows = ServiceRows::new(TableWidth::Plain);
        assert!(
            rows.render_batch("", &[service("payments.shop")])
                .starts_with("SERVICE        CLUSTER")
        );
        assert!(rows.render_batch("", &[service("a.b")]).starts_with("a.b            iad"));
        assert_eq!(rows.render_batch("", &[]), "");
        assert_eq!(
            ServiceRows::new(TableWidth::Plain).render_batch("", &[]).lines().count(),
            1,
            "nothing is a header"
        );
    }

    #[test]
    fn columns_of_a_watch_do_not_shift_without_a_new_header() {
        let mut rows = ServiceRows::with_prefix_column(TableWidth::Plain, "EVENT");
        let header = rows.render_batch("now", &[]);
        let place = |text: &str, word: &str| text.lines().last().and_then(|line| line.find(word));
        let first = rows.render_batch("changed", &[service("payments.shop")]);
        assert_eq!(
            (first.lines().count(), place(&header, "CLUSTER")),
            (2, place(&first, "phx")),
            "{header}\n{first}"
        );
        let long = "a-service-with-a-long-name.and-a-long-namespace";
        let wider = rows.render_batch("changed", &[service(long)]);
        assert!(wider.starts_with("EVENT    SERVICE") && wider.lines().count() == 3, "{wider}");
    }

    #[test]
    fn a_wide_table_shows_identities_and_exports() {
        let mut service = service("a.b");
        service.offers[0].exported_to = vec!["*".into()];
        service.offers[0].identities = vec!["spiffe://iad.mesh/ns/shop/sa/a".into()];
        let text = ServiceRows::new(TableWidth::Wide).render_batch("", &[service]);
        assert!(text.contains("STALE  EXPORTED TO  IDENTITIES"), "{text}");
        assert!(text.contains("-      *            spiffe://iad.mesh/ns/shop/sa/a"), "{text}");
    }
}
