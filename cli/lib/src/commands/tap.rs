//! `causeway tap`: prints requests and connections as they finish.

mod printer;

use super::query::QueryArgs;
use crate::api::{AdminRequest, LiveClient, POLL_TIMEOUT};
use crate::error::is_temporary;
use crate::output::{self, with_progress};
use crate::stop_request::StopRequest;
use crate::value_parsers::integer_in;
use anyhow::Result;
use causeway_api::tap::TapPage;
use causeway_api::text::pluralize;
use causeway_model::ServiceName;
use causeway_runtime::ConfigDuration;
use printer::TapPrinter;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const AFTER_HELP: &str = "Shows what the sidecars of this cluster see, a second or two after each \
    request or connection ends. A request within the cluster appears twice, once for each side. \
    Queries, headers and bodies are never shown. Each sidecar reports up to 100 events a second; \
    narrow the filters if events are skipped.\n\nExamples:\n  causeway tap payments.shop\n  \
    causeway tap --failed --side client\n  causeway tap payments.shop --status 5xx --count 10 -o \
    json\n  causeway tap --from orders.shop --min-duration 500ms --duration 1m";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Only calls to this service
    #[arg(value_name = "SERVICE")]
    service: Option<ServiceName>,
    /// Only calls by this identity: ACCOUNT.NAMESPACE or a SPIFFE ID
    #[arg(long, value_name = "CALLER")]
    from: Option<String>,
    /// Only requests with this HTTP method
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// Only requests whose path starts with this
    #[arg(long, value_name = "PATH", value_parser = path_prefix)]
    path: Option<String>,
    /// Only responses with this status, such as 503, or class, such as 5xx
    #[arg(long, value_name = "STATUS", value_parser = status)]
    status: Option<String>,
    /// Only those that took at least this long
    #[arg(long, value_name = "DURATION")]
    min_duration: Option<ConfigDuration>,
    /// Only failures
    #[arg(long)]
    failed: bool,
    /// Only what the sidecar on this side saw [default: both]
    #[arg(long, value_name = "SIDE", value_parser = ["client", "server"])]
    side: Option<String>,
    /// Stop after this many events [default: never]
    #[arg(long, value_name = "N", value_parser = integer_in::<usize>(1..=1_000_000_000))]
    count: Option<usize>,
    /// Stop after this time [default: never]
    #[arg(long, value_name = "DURATION")]
    duration: Option<ConfigDuration>,
    #[command(flatten)]
    query: QueryArgs,
}

fn path_prefix(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with('/') && !text.contains('?');
    is_valid.then(|| text.to_owned()).ok_or("expected a path that starts with / and has no query")
}

fn status(text: &str) -> Result<String, &'static str> {
    let text = text.to_ascii_lowercase();
    match text.as_bytes() {
        [b'1'..=b'5', b'x', b'x'] | [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'] => Ok(text),
        _ => Err("expected a status from 100 to 599, or a class from 1xx to 5xx"),
    }
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let api = LiveClient::for_target(&self.query.target)?;
        let mut tap = with_progress("starting the tap", || TapCursor::open(&api, self.request()))?;
        let stop = StopRequest::on_signals()?;
        let start = Instant::now();
        let mut printer = TapPrinter::new(self.query.output.format);
        let mut remaining = self.count.unwrap_or(usize::MAX);
        output::note("# waiting for requests; press Ctrl-C to stop");
        while remaining > 0
            && self.duration.is_none_or(|limit| start.elapsed() < *limit)
            && !stop.arrives_within(POLL_INTERVAL)
        {
            let Some(TapPage { mut events, skipped, .. }) = tap.poll()? else { continue };
            events.retain(|event| self.side.as_ref().is_none_or(|side| *side == event.observed_by));
            events.truncate(remaining);
            remaining -= events.len();
            printer.print(&events)?;
            if skipped > 0 {
                let skipped = pluralize(skipped, "event");
                output::note(&format!("# skipped {skipped}: there are too many; add filters"));
            }
        }
        tap.failure.map_or(Ok(()), Err)
    }

    fn request(&self) -> AdminRequest {
        let min_duration = self.min_duration.map(|duration| duration.as_millis().to_string());
        AdminRequest::get("/v1/tap")
            .timeout(POLL_TIMEOUT)
            .query("service", self.service.as_ref().map(ToString::to_string).as_deref())
            .query("caller", self.from.as_deref())
            .query("method", self.method.as_deref().map(str::to_ascii_uppercase).as_deref())
            .query("path", self.path.as_deref())
            .query("status", self.status.as_deref())
            .query("min_duration_ms", min_duration.as_deref())
            .query("failed", self.failed.then_some("true"))
    }
}

/// A position in the events of one gateway.
struct TapCursor<'a> {
    api: &'a LiveClient,
    request: AdminRequest,
    gateway: String,
    next: u64,
    /// Why the last poll failed.
    failure: Option<anyhow::Error>,
}

impl<'a> TapCursor<'a> {
    fn open(api: &'a LiveClient, request: AdminRequest) -> Result<Self> {
        let TapPage { next, .. } = api.get(&request)?;
        Ok(Self { api, request, gateway: api.current().address().to_owned(), next, failure: None })
    }

    /// Returns the new events, or `None` while the tap is interrupted.
    fn poll(&mut self) -> Result<Option<TapPage>> {
        let request = self.request.clone().query("after", Some(&self.next.to_string()));
        let page: TapPage = match self.api.get(&request) {
            Ok(page) => page,
            Err(error) if is_temporary(&error) => {
                if self.failure.is_none() {
                    output::note(&format!("# the tap was interrupted ({error}); reconnecting"));
                }
                self.failure = Some(error);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        self.next = page.next;
        let gateway = self.api.current().address().to_owned();
        if self.failure.take().is_none() && gateway == self.gateway {
            return Ok(Some(page));
        }
        // The position meant something else to this gateway.
        output::note(&format!("# the tap resumed at {gateway}; some events may be missing"));
        self.gateway = gateway;
        Ok(None)
    }
}
