//! Fetches and prints services page by page.

use super::rows::ServiceRows;
use super::{SortOrderArg, table_width, value_name};
use crate::api::{AdminClient, AdminRequest};
use crate::error::CliError;
use crate::output::{self, ListFormat, OutputArgs};
use anyhow::Result;
use causeway_api::{ServiceInfo, ServiceOrder, ServicePage};
use causeway_model::ServiceName;
use std::collections::BTreeMap;

/// The admin API's maximum page size.
const MAX_PAGE_SIZE: u16 = 1000;
/// Maximum number of services sorted on the client.
const MAX_SORTED: usize = 100_000;

/// A service query and its output format.
pub(super) struct ServiceLister<'a> {
    pub(super) api: &'a AdminClient,
    pub(super) request: AdminRequest,
    pub(super) after: Option<&'a ServiceName>,
    pub(super) order: SortOrderArg,
    pub(super) format: ListFormat,
}

impl ServiceLister<'_> {
    /// Prints the first `limit` services.
    pub(super) fn first(&self, limit: u16) -> Result<()> {
        let sort = (self.order != SortOrderArg::Name).then(|| value_name(&self.order));
        let request = self.request.clone().query("sort", sort.as_deref());
        let mut page =
            page(self.api, &request, limit, self.after.map(ToString::to_string).as_deref())?;
        // The gateway returns a short page when it reaches its scan limit, so keep fetching.
        while let Some((room, next)) = remaining(&page, limit) {
            let more = self::page(self.api, &request, room, Some(&next))?;
            page.took_us += more.took_us;
            page.looked_at += more.looked_at;
            page.idle += more.idle;
            page.services.extend(more.services);
            page.next = more.next.filter(|after| advances(&next, after));
        }
        self.show(&page)?;
        self.print_notes(&page);
        Ok(())
    }

    /// Prints all services, holding only one page in memory.
    pub(super) fn all(&self) -> Result<()> {
        let mut printer = ServicePrinter::new(self.format);
        self.for_each_page(|services| printer.show(&services))?;
        printer.finish()
    }

    /// Requests every page in name order.
    fn for_each_page(&self, mut visit: impl FnMut(Vec<ServiceInfo>) -> Result<()>) -> Result<()> {
        let mut after = self.after.map(ToString::to_string);
        loop {
            let page = page(self.api, &self.request, MAX_PAGE_SIZE, after.as_deref())?;
            visit(page.services)?;
            match page.next {
                // Stop if the cursor does not advance, to avoid an endless loop.
                Some(next) if after.as_ref().is_none_or(|after| advances(after, &next)) => {
                    after = Some(next)
                }
                _ => return Ok(()),
            }
        }
    }

    /// Prints all services in an order other than by name, which requires fetching them all first.
    pub(super) fn all_sorted(&self) -> Result<()> {
        let sort = ServiceOrder::from(self.order);
        let mut sorted: BTreeMap<_, ServiceInfo> = BTreeMap::new();
        self.for_each_page(|services| {
            sorted.extend(services.into_iter().map(|service| (sort.key(&service), service)));
            if sorted.len() > MAX_SORTED {
                return Err(too_many_error(&value_name(&self.order)).into());
            }
            Ok(())
        })?;
        let mut printer = ServicePrinter::new(self.format);
        for services in sorted.into_values().collect::<Vec<_>>().chunks(MAX_PAGE_SIZE.into()) {
            printer.show(services)?;
        }
        printer.finish()
    }

    fn show(&self, page: &ServicePage) -> Result<()> {
        match self.format {
            ListFormat::Json => {
                OutputArgs { format: output::OutputFormat::Json }.show(page, |_| String::new())
            }
            ListFormat::Yaml => {
                OutputArgs { format: output::OutputFormat::Yaml }.show(page, |_| String::new())
            }
            format => {
                let mut printer = ServicePrinter::new(format);
                printer.show(&page.services)?;
                printer.finish()
            }
        }
    }

    /// Prints notes on omitted services and timing to standard error.
    fn print_notes(&self, page: &ServicePage) {
        let shown = page.services.len();
        match (page.next.as_deref(), page.matched) {
            (Some(next), _) => output::note(&format!(
                "# there are more than {shown}; use --all for all of them, or --after {} for the \
                 next page",
                output::printable(next)
            )),
            (None, Some(all)) if all > shown as u64 => {
                output::note(&format!(
                    "# there are {all}; use --limit N for more, or --all for all of them"
                ));
            }
            _ => {}
        }
        if page.idle > 0 {
            output::note(&format!(
                "# {} hidden after a day without endpoints; --idle shows them",
                page.idle
            ));
        }
        if self.format == ListFormat::Wide {
            output::note(&timing_note(page));
        }
    }
}

fn timing_note(page: &ServicePage) -> String {
    let whole = page.took_us / 1000;
    let rest = page.took_us % 1000 / 100;
    let node = output::printable(&page.node);
    format!(
        "# gateway {node} at revision {}: {whole}.{rest} ms, {} scanned",
        page.revision, page.looked_at
    )
}

fn too_many_error(order: &str) -> CliError {
    CliError::new("too_many_services", format!("too many services for --sort {order}"))
        .cause(format!(
            "there are more than {MAX_SORTED}, and sorting requires holding all of them in memory"
        ))
        .fix("narrow the query with --namespace, --name, --cluster or --region")
        .fix("omit --sort: ordering by name has no limit")
}

fn page(
    api: &AdminClient,
    request: &AdminRequest,
    limit: u16,
    after: Option<&str>,
) -> Result<ServicePage> {
    api.send(&request.clone().query("limit", Some(&limit.to_string())).query("after", after))
}

/// Returns the remaining capacity and the next cursor, or `None` if the page is full or the last
/// one.
fn remaining(page: &ServicePage, limit: u16) -> Option<(u16, String)> {
    let shown = u16::try_from(page.services.len()).unwrap_or(u16::MAX);
    let remaining = limit.checked_sub(shown).filter(|remaining| *remaining > 0)?;
    Some((remaining, page.next.clone()?))
}

/// Whether the cursor `next` comes after the cursor `after`.
fn advances(after: &str, next: &str) -> bool {
    matches!(
        (after.parse::<ServiceName>(), next.parse::<ServiceName>()),
        (Ok(after), Ok(next)) if after < next
    )
}

/// Prints services incrementally.
struct ServicePrinter {
    format: ListFormat,
    rows: Option<ServiceRows>,
}

impl ServicePrinter {
    fn new(format: ListFormat) -> Self {
        Self { format, rows: table_width(format).map(ServiceRows::new) }
    }

    fn show(&mut self, services: &[ServiceInfo]) -> Result<()> {
        if let Some(rows) = &mut self.rows {
            return if services.is_empty() {
                Ok(())
            } else {
                output::print(&rows.render_batch("", services))
            };
        }
        for service in services {
            match self.format {
                ListFormat::Yaml => output::print_yaml_document(service)?,
                ListFormat::Name => output::print(&output::printable(&service.name))?,
                _ => output::print_json_line(service)?,
            }
        }
        Ok(())
    }

    /// Prints the header of an empty table.
    fn finish(mut self) -> Result<()> {
        match &mut self.rows {
            Some(rows) => output::print(&rows.render_batch("", &[])),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::service;
    use super::*;

    fn page(services: usize, next: Option<&str>) -> ServicePage {
        ServicePage {
            node: "01".into(),
            revision: 7,
            took_us: 1290,
            looked_at: 101,
            matched: None,
            services: vec![service("a.b"); services],
            next: next.map(str::to_owned),
            idle: 0,
            warnings: vec![],
        }
    }

    #[test]
    fn a_short_page_is_filled_from_the_next() {
        assert_eq!(remaining(&page(3, Some("x.y")), 5), Some((2, "x.y".into())));
        assert_eq!(
            (remaining(&page(5, Some("x.y")), 5), remaining(&page(3, None), 5)),
            (None, None)
        );
    }

    #[test]
    fn pages_continue_in_namespace_order() {
        assert!(advances("z.a", "a.b") && advances("a.b", "b.b"));
        for next in ["a.b", "z.a", "nonsense"] {
            assert!(!advances("a.b", next), "{next}");
        }
    }

    #[test]
    fn the_gateways_time_is_reported() {
        assert_eq!(timing_note(&page(0, None)), "# gateway 01 at revision 7: 1.2 ms, 101 scanned");
    }
}
