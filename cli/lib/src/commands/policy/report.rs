//! `causeway policy report`: lists clients that dry-run policies would have refused.

use crate::commands::query::QueryArgs;
use crate::output::{self, TextTable, instant, list};
use anyhow::Result;
use causeway_api::{AccessReport, DryRunRefusalInfo};

const AFTER_HELP: &str = "Every 5 s, sidecars report to their gateways which clients the policies \
    with `mode: dry-run` would have refused. This command collects the counts from all gateways of \
    the cluster. A service's counts are reset when one of its policies changes, so they always \
    reflect the current policies. A gateway loses its counts when it stops.\n\nRULE is the index \
    of the denying rule, starting at 0; a dash means that no rule allows the client. ASKED FOR is \
    the most recent request.\n\nThe report also lists calls that get around a policy while the \
    sidecar's inbound.plaintext or inbound.shared-ports is dry-run: CALLER is then an IP address, \
    or ASKED FOR starts with `via SERVICE`. Calls that a Kubernetes NetworkPolicy would refuse \
    have the POLICY NetworkPolicy.\n\nExamples:\n  causeway policy report\n  causeway authz \
    report                    the same\n  causeway policy report -o json | jq -r \
    '.refusals[].caller'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PolicyReportArgs {
    #[command(flatten)]
    query: QueryArgs,
}

impl PolicyReportArgs {
    pub(super) fn run(&self) -> Result<()> {
        let report: AccessReport = self.query.api()?.get("/v1/access/report")?;
        self.query.output.show(&report, table)?;
        notes(&report).iter().for_each(|line| output::note(line));
        Ok(())
    }
}

fn table(report: &AccessReport) -> String {
    if report.refusals.is_empty() && report.others == 0 {
        return empty_report_message(report);
    }
    let mut table =
        TextTable::new(["SERVICE", "POLICY", "RULE", "CALLER", "COUNT", "LAST SEEN", "ASKED FOR"]);
    for DryRunRefusalInfo { service, policies, rule, caller, count, last_at, last } in
        &report.refusals
    {
        table.row([
            service,
            &list(policies),
            &output::optional(*rule),
            caller,
            count,
            &instant(*last_at),
            last,
        ]);
    }
    table.to_string()
}

/// The message for a report without refusals, including the period it covers.
fn empty_report_message(report: &AccessReport) -> String {
    let Some(since) = report.policies.iter().map(|policy| policy.since).max() else {
        return "no access policy is in dry-run mode".to_owned();
    };
    let qualifier =
        if report.silent.is_empty() { "" } else { " reported to the responding gateways" };
    format!("no dry-run policy would have refused anything{qualifier} since {}", instant(since))
}

/// Notes about data missing from the report.
fn notes(report: &AccessReport) -> Vec<String> {
    let unresponsive = report.silent.iter().map(|node| {
        format!("# gateway {node} did not respond, so its counts are missing; see `causeway check`")
    });
    let others = (report.others > 0).then(|| {
        format!(
            "# {} more refusals are not itemized because there were too many distinct clients",
            report.others
        )
    });
    unresponsive.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::DryRunPolicyInfo;

    fn report(policies: &[u64], refusals: Vec<DryRunRefusalInfo>) -> AccessReport {
        let policy =
            |&since: &u64| DryRunPolicyInfo { policy: "a.b".into(), service: "*.b".into(), since };
        AccessReport {
            policies: policies.iter().map(policy).collect(),
            refusals,
            others: 0,
            silent: Vec::new(),
        }
    }

    #[test]
    fn refusals_are_listed_with_the_rule_if_one_denies() {
        let denied = DryRunRefusalInfo {
            service: "pay.shop".into(),
            policies: vec!["callers.shop".into()],
            rule: Some(1),
            caller: "spiffe://iad.mesh/ns/shop/sa/job".into(),
            count: 17,
            last_at: 1_800_000_000,
            last: "GET /refunds".into(),
        };
        let closed = DryRunRefusalInfo {
            policies: vec!["a.b".into(), "c.d".into()],
            rule: None,
            count: 1,
            last: "port 5432".into(),
            ..denied.clone()
        };
        let expected = "\
SERVICE   POLICY        RULE  CALLER                            COUNT  \
    LAST SEEN             ASKED FOR
pay.shop  callers.shop  1     spiffe://iad.mesh/ns/shop/sa/job  17     \
    2027-01-15T08:00:00Z  GET /refunds
pay.shop  a.b,c.d       -     spiffe://iad.mesh/ns/shop/sa/job  1      \
    2027-01-15T08:00:00Z  port 5432";
        assert_eq!(table(&report(&[1], vec![denied, closed])), expected);
    }

    #[test]
    fn an_empty_report_shows_its_start_and_coverage() {
        assert_eq!(table(&report(&[], Vec::new())), "no access policy is in dry-run mode");
        let mut nothing = report(&[5, 1_800_000_000, 7], Vec::new());
        let since = "since 2027-01-15T08:00:00Z";
        assert_eq!(
            table(&nothing),
            format!("no dry-run policy would have refused anything {since}")
        );
        assert!(notes(&nothing).is_empty());
        nothing.silent = vec!["0000000000000002".into()];
        let qualifier = "reported to the responding gateways";
        assert_eq!(
            table(&nothing),
            format!("no dry-run policy would have refused anything {qualifier} {since}")
        );
        nothing.others = 3;
        assert!(table(&nothing).starts_with("SERVICE"), "there was something");
        let notes = notes(&nothing);
        assert!(notes[0].starts_with("# gateway 0000000000000002 did not respond"), "{notes:?}");
        assert!(notes[1].starts_with("# 3 more"), "{notes:?}");
    }
}
