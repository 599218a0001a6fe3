//! `causeway policy`: tests access policies and reports dry-run denials.

mod report;

use super::query::QueryArgs;
use super::usage_error;
use crate::output::TextTable;
use anyhow::Result;
use causeway_api::{AccessTestDecision, AccessTestRequest, AccessTestResponse, HttpTestRequest};
use causeway_model::ReasonCode;
use std::collections::BTreeMap;
use std::process::ExitCode;

/// Subcommands of `causeway policy`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Test whether a client is allowed, and show the deciding rule
    Test(PolicyTestArgs),
    /// List clients that policies in dry-run mode would have refused
    Report(report::PolicyReportArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        match self {
            Self::Test(args) => args.run(),
            Self::Report(args) => args.run().map(|()| ExitCode::SUCCESS),
        }
    }
}

const TEST_HELP: &str = "The gateway evaluates the request against its registry replica, with the \
    same inputs as the service's sidecars: exports, ports and access policies. No workload needs \
    to be running. The exit code is 1 if the client is denied.\n\nWithout --method, --path, \
    --host, --header or --claim, the test is for an opaque connection: a rule that allows only \
    some requests does not allow it, and a rule that denies some requests denies it. Claims are \
    treated as coming from a valid token, issued by --claim iss=ISSUER or else by an issuer that \
    each policy trusts. The issuer's keys are not fetched.\n\nExamples:\n  causeway policy test \
    --from shop/web --to payments.shop:80\n  causeway policy test --from shop/web --to \
    payments.shop:80 --path /refunds\n  causeway policy test --from shop/web --to pay.shop:80 \
    --claim groups=admin\n  causeway policy test --from spiffe://phx.mesh/ns/a/sa/b --to \
    dns.ops:53/udp";

#[derive(Debug, clap::Args)]
#[command(after_help = TEST_HELP)]
pub(crate) struct PolicyTestArgs {
    /// The client: NAMESPACE/ACCOUNT in this cluster, a SPIFFE ID, or the IP address of a client
    /// without a sidecar
    #[arg(long, value_name = "IDENTITY")]
    from: String,
    /// If --from is an ingress, the address of its client
    #[arg(long, value_name = "IP")]
    client: Option<std::net::IpAddr>,
    /// The destination; append /udp for a UDP port
    #[arg(long, value_name = "SERVICE.NAMESPACE:PORT")]
    to: String,
    /// The HTTP request method [default: GET]
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// The HTTP request path [default: /]
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// The HTTP request host
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// An HTTP request header; repeatable
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// A claim of the end user's token; write nested claims as 'realm_access[roles]=admin'.
    /// Repeatable
    #[arg(long = "claim", value_name = "NAME=VALUE")]
    claims: Vec<String>,
    #[command(flatten)]
    query: QueryArgs,
}

impl PolicyTestArgs {
    fn run(&self) -> Result<ExitCode> {
        let response: AccessTestResponse =
            self.query.api()?.post("/v1/access/test", &self.request()?)?;
        self.query.output.show(&response, table)?;
        Ok(if response.ruling.allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn request(&self) -> Result<AccessTestRequest> {
        let defaults = HttpTestRequest::default();
        let request = HttpTestRequest {
            method: self.method.clone().unwrap_or(defaults.method),
            path: self.path.clone().unwrap_or(defaults.path),
            host: self.host.clone(),
            headers: parse_pairs("--header", &self.headers)?,
            claims: parse_pairs("--claim", &self.claims)?,
        };
        let given = [&self.method, &self.path, &self.host].iter().any(|part| part.is_some())
            || !self.headers.is_empty()
            || !self.claims.is_empty();
        Ok(AccessTestRequest {
            from: self.from.clone(),
            client: self.client.map(|ip| ip.to_string()),
            to: self.to.clone(),
            request: given.then_some(request),
        })
    }
}

/// Parses `NAME=VALUE` pairs and groups the values by name.
fn parse_pairs(flag: &str, pairs: &[String]) -> Result<BTreeMap<String, Vec<String>>> {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for pair in pairs {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| usage_error(format!("{flag} {pair}: expected NAME=VALUE")))?;
        all.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    Ok(all)
}

fn table(response: &AccessTestResponse) -> String {
    let mut table = TextTable::without_header();
    table.field("from", &response.from);
    table.field("to", &response.to);
    add_decision(&mut table, "answer", &response.ruling);
    if let Some(dry_run) = &response.dry_run {
        add_decision(&mut table, "dry run", dry_run);
    }
    table.to_string()
}

fn add_decision(table: &mut TextTable, name: &str, decision: &AccessTestDecision) {
    // These are the reasons of access policies, whose messages include the outcome.
    let has_outcome = decision.reason.is_any_of(&[ReasonCode::Allowed, ReasonCode::Denied]);
    let text = if has_outcome {
        decision.message.clone()
    } else {
        format!("denied: {}", decision.message)
    };
    let tier = decision.tier.as_ref().map(|tier| format!("; decided by the {tier} tier"));
    table.field(name, text + &tier.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        test: PolicyTestArgs,
    }

    fn query(flags: &str) -> Result<AccessTestRequest> {
        let line = format!("x --from shop/web --to pay.shop:80 {flags}");
        TestCli::try_parse_from(line.split_whitespace()).unwrap().test.request()
    }

    #[test]
    fn any_http_flag_makes_it_a_request_test() {
        assert_eq!(query("").unwrap().request, None);
        assert_eq!(query("--method GET").unwrap().request, Some(HttpTestRequest::default()));
        let request =
            query("--path /x --header a=1 --header a=2=3 --claim sub=me").unwrap().request.unwrap();
        assert_eq!((request.method.as_str(), request.path.as_str()), ("GET", "/x"));
        assert_eq!(
            (&request.headers["a"], &request.claims["sub"]),
            (&vec!["1".into(), "2=3".into()], &vec!["me".into()])
        );
        assert!(query("--claim sub").unwrap_err().to_string().contains("NAME=VALUE"));
    }

    #[test]
    fn the_table_shows_the_decision_and_the_dry_run() {
        let ruling = |reason: &str, message: &str| AccessTestDecision {
            allowed: reason == "allowed",
            reason: reason.into(),
            message: message.to_owned(),
            tier: None,
            rule: None,
        };
        let response = AccessTestResponse {
            revision: 7,
            from: "spiffe://iad.mesh/ns/shop/sa/web".into(),
            to: "pay.shop:80".into(),
            ruling: ruling("no-port", "service pay.shop has no port 80"),
            dry_run: Some(ruling("allowed", "allowed by access policy a.b rule 0 (allow)")),
            warnings: vec![],
        };
        let expected = "\
from     spiffe://iad.mesh/ns/shop/sa/web
to       pay.shop:80
answer   denied: service pay.shop has no port 80
dry run  allowed by access policy a.b rule 0 (allow)";
        assert_eq!(table(&response), expected);
    }
}
