//! `causeway audit`: who changed what.

use super::query::QueryArgs;
use crate::output::{TextTable, instant};
use crate::value_parsers::integer_in;
use anyhow::Result;
use causeway_api::AuditEntryInfo;

const AFTER_HELP: &str = "The registry keeps its last 1,000 changes, including refused ones, with \
    the requester: a credential's name and address, a workload, or a gateway. The newest are \
    listed first.\n\nExamples:\n  causeway audit\n  causeway audit --limit 1000 -o json | jq '.[] \
    | select(.refused)'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Maximum number of entries to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = integer_in::<u16>(1..=1000))]
    limit: u16,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show(&format!("/v1/audit?limit={}", self.limit), table)
    }
}

fn table(entries: &[AuditEntryInfo]) -> String {
    let mut table = TextTable::new(["TIME", "BY", "CHANGE", "OF", "REFUSED"]);
    for entry in entries {
        table.row([
            &instant(entry.at),
            &entry.by,
            &entry.command,
            &entry.subject,
            &entry.refused.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_listed() {
        let entry = AuditEntryInfo {
            revision: 7,
            at: 1_700_000_000,
            by: "ana at 127.0.0.1".into(),
            command: "export".into(),
            subject: "a.b to phx".into(),
            refused: Some("service-unknown".into()),
        };
        let expected = "\
TIME                  BY                CHANGE  OF          REFUSED
2023-11-14T22:13:20Z  ana at 127.0.0.1  export  a.b to phx  service-unknown";
        assert_eq!(table(&[entry]), expected);
    }
}
