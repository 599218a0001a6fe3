//! `causeway dashboard`: serves a gateway's dashboard on a local port. The credential stays in this
//! process.

mod browser;
mod guard;
mod proxy;

use super::query::QueryArgs;
use crate::api::{AdminRequest, LiveClient};
use crate::error::CliError;
use crate::output::{self, with_progress};
use crate::stop_request::CommandSignals;
use crate::value_parsers::integer_in;
use anyhow::Result;
use guard::DashboardGuard;
use serde_json::json;
use std::net::Ipv4Addr;
use tokio::net::TcpListener;

/// Requests to the gateway that may run at once. Further ones wait.
const MAX_CONCURRENT_REQUESTS: usize = 16;

const AFTER_HELP: &str = "Listens on 127.0.0.1 until Ctrl-C, and forwards read-only requests to a \
    gateway with the context's credential, which the browser never sees. Anyone on this machine \
    who has the printed URL can read the dashboard until the command stops.\n\nExamples:\n  \
    causeway dashboard\n  causeway dashboard --kube-context prod\n  causeway dashboard --port 7446 \
    --no-open";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The local port; 0 selects a free one
    #[arg(long, value_name = "PORT", default_value_t = 0, value_parser = integer_in(0..=u16::MAX))]
    port: u16,
    /// Only print the URL; do not open a browser
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let api = with_progress("connecting to the gateway", || {
            let api = LiveClient::for_target(&self.query.target)?;
            // Report a wrong credential or an older gateway here, and not in the browser.
            api.get_bytes(&AdminRequest::get("/v1/stats?window=2")).map(|_| api)
        })?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(MAX_CONCURRENT_REQUESTS)
            .enable_all()
            .build()?;
        runtime.block_on(self.serve(api))
    }

    async fn serve(&self, api: LiveClient) -> Result<()> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await.map_err(|error| {
                CliError::new("dashboard_port", format!("cannot listen on 127.0.0.1:{}", self.port))
                    .cause(error.to_string())
                    .fix("pass another --port, or omit it to select a free one")
            })?;
        let address = listener.local_addr()?;
        let mut stop = CommandSignals::new()?;
        let guard = DashboardGuard::new(address.port());
        let url = format!("http://{address}/?token={}", guard.token());
        self.query.output.format.stream(&json!({ "url": url }), || url.clone())?;
        let origin = api.current().access().origin.clone();
        output::note(&format!("# serving the dashboard of {origin}; press Ctrl-C to stop"));
        let _page = if self.no_open { None } else { browser::open(&url) };
        tokio::select! {
            result = axum::serve(listener, proxy::router(api, guard)) => Ok(result?),
            _ = stop.next() => Ok(()),
        }
    }
}
