//! `causeway link bench`: measures the throughput of a link.

use crate::api::AdminRequest;
use crate::commands::query::QueryArgs;
use crate::commands::traffic::cells::{latency, scaled};
use crate::commands::traffic::seconds_in;
use crate::output::{TextTable, with_progress};
use anyhow::Result;
use causeway_api::paths::{LinkBenchRequest, LinkBenchResult};
use causeway_model::ClusterName;
use std::time::Duration;

/// Time allowed beyond the measurement itself.
const EXTRA_TIME: Duration = Duration::from_secs(15);

const AFTER_HELP: &str = "Sends data at full speed over one QUIC connection from a gateway of this \
    cluster to one of the linked cluster. This competes with application traffic, and cloud \
    providers bill for it. For the opposite direction, run it in the other \
    cluster.\n\nExamples:\n  causeway link bench phx\n  causeway link bench phx --duration 10s -o \
    json";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct LinkBenchArgs {
    /// The linked cluster
    #[arg(value_name = "CLUSTER")]
    cluster: ClusterName,
    /// How long to send, 1s to 20s
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = seconds_in(1..=20))]
    duration: u32,
    #[command(flatten)]
    query: QueryArgs,
}

impl LinkBenchArgs {
    pub(super) fn run(&self) -> Result<()> {
        let body = LinkBenchRequest { seconds: Some(self.duration) };
        let request = AdminRequest::post(&format!("/v1/links/{}/bench", self.cluster), &body)?
            .timeout(Duration::from_secs(self.duration.into()) + EXTRA_TIME);
        let activity = format!("sending to {} for {}s", self.cluster, self.duration);
        let result: LinkBenchResult =
            with_progress(&activity, || self.query.api()?.send(&request))?;
        self.query.output.show(&result, table)
    }
}

fn table(result: &LinkBenchResult) -> String {
    let [idle, loaded] =
        [result.idle_rtt_us, result.loaded_rtt_us].map(|us| latency(us as f64 / 1000.0));
    let mut table = TextTable::without_header();
    table.field("to", format!("gateway {} of {}", result.gateway, result.cluster));
    table.field("throughput", scaled(result.bits_per_second, "bit/s"));
    table.field("sent", format!("{} in {:.1}s", scaled(result.bytes as f64, "B"), result.seconds));
    table.field("rtt", format!("{idle} idle, {loaded} under load"));
    table.field("loss", format!("{:.2}%", result.loss_ratio * 100.0));
    table.field("transport", &result.transport);
    table.field("mtu", result.mtu);
    table.to_string()
}
