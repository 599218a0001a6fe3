//! `causeway trace-path`: the hops of a call, with time, MTU, certificate and policy decision.

use super::query::QueryArgs;
use crate::api::{AdminRequest, LiveClient};
use crate::output::{self, Palette, TextTable, Tone, optional, printable, rtt};
use anyhow::Result;
use causeway_api::paths::{ClusterPath, PathHop, PathTrace};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

const AFTER_HELP: &str = "Shows one path for each cluster that offers the service, from the latest \
    measurements. No request reaches the application. RTT, MTU and VIA describe the way from the \
    previous hop, and EXPIRES the hop's certificate. The exit code is 1 if no path \
    works.\n\nExamples:\n  causeway trace-path orders.shop payments.shop\n  causeway trace-path \
    orders.shop payments.shop:80 --method POST --path /pay";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A caller in this cluster: ACCOUNT.NAMESPACE, its service, SPIFFE ID or workload ID
    #[arg(value_name = "CALLER")]
    from: String,
    /// The called service [default port: its first]
    #[arg(value_name = "SERVICE[:PORT]")]
    to: String,
    /// The HTTP method that access policies see [default: GET]
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// The HTTP path that access policies see [default: /]
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let request = AdminRequest::get("/v1/trace-path")
            .query("from", Some(&self.from))
            .query("to", Some(&self.to))
            .query("method", self.method.as_deref().map(str::to_ascii_uppercase).as_deref())
            .query("path", self.path.as_deref());
        let trace: PathTrace = output::with_progress("tracing the path", || {
            LiveClient::for_target(&self.query.target)?.get(&request)
        })?;
        self.query.output.show(&trace, |trace| report(trace, Palette::for_stdout()))?;
        let works = trace.paths.iter().any(|path| path.works);
        Ok(if works { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn report(trace: &PathTrace, palette: Palette) -> String {
    let mut parts = vec![printable(&format!("{} calls {}", trace.from, trace.to))];
    parts.extend(trace.paths.iter().map(|path| describe(path, palette)));
    if trace.paths.is_empty() {
        parts.push(palette.paint(Tone::Bad, "no cluster offers the service"));
    }
    parts.join("\n\n")
}

fn describe(path: &ClusterPath, palette: Palette) -> String {
    let (tone, result) = match (path.works, path.verified) {
        (true, true) => (Tone::Good, "works"),
        (true, false) => (Tone::Warning, "works up to the last hop, which is unknown"),
        (false, _) => (Tone::Bad, "fails"),
    };
    let title = printable(&format!("The path to {} {result}:", path.cluster));
    let mut lines = vec![palette.paint(tone, &title), hops(&path.hops).paint(palette)];
    for (number, hop) in (1..).zip(&path.hops) {
        if let Some(decision) = &hop.decision {
            lines.push(output::labeled(&format!("hop {number} decides: "), decision));
        }
        if let Some(problem) = &hop.problem {
            let text = output::labeled(&format!("hop {number} fails: "), problem);
            lines.push(palette.paint(Tone::Bad, &text));
        }
    }
    lines.extend(path.connection.as_ref().map(|open| {
        format!(
            "open connection: {}, RTT {}, loss {:.1}%, MTU {}",
            if open.direct { "direct" } else { "through the gateways" },
            rtt(Some(open.rtt_us)),
            open.loss_ratio * 100.0,
            open.mtu
        )
    }));
    lines.join("\n")
}

fn hops(hops: &[PathHop]) -> TextTable {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let expiry = |at: u64| at.checked_sub(now).map_or("expired".to_owned(), output::duration);
    let header = ["HOP", "KIND", "NAME", "CLUSTER", "RTT", "MTU", "VIA", "EXPIRES", "IDENTITY"];
    let mut table = TextTable::new(header);
    for (number, hop) in (1_usize..).zip(hops) {
        let cells = [
            number.to_string(),
            hop.kind.to_string(),
            hop.name.clone(),
            hop.cluster.clone(),
            rtt(hop.rtt_us),
            optional(hop.mtu),
            optional(hop.transport.as_ref()),
            optional(hop.certificate_expires_at.map(expiry)),
            optional(hop.identity.as_ref()),
        ];
        table.add_with_tone(if hop.problem.is_some() { Tone::Bad } else { Tone::Plain }, cells);
    }
    table
}
