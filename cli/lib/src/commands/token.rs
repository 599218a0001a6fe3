//! `causeway token`: manages join tokens for workloads and gateways.

use super::query::QueryArgs;
use super::token_syntax::{ServiceArg, TokenIdArg, merge};
use super::usage_error;
use super::whole_seconds;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, TextTable, list, relative};
use crate::value_parsers::{integer_in, value_name};
use anyhow::Result;
use causeway_api::text::pluralize;
use causeway_api::{CreateTokenRequest, CreatedToken, MAX_TOKEN_USES, TokenInfo};
use causeway_model::Label;
use causeway_runtime::ConfigDuration;
use clap::ValueEnum;
use std::time::SystemTime;

/// Subcommands of `causeway token`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a token; it is printed once and not stored
    Create(TokenCreateArgs),
    /// List the tokens of this cluster, without their secrets
    #[command(after_help = LIST_HELP)]
    List(QueryArgs),
    /// Revoke a token; processes that already joined with it are not affected
    Revoke(TokenRevokeArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Create(args) => args.run(),
            Self::List(query) => query.show("/v1/tokens", |all| table(all, SystemTime::now())),
            Self::Revoke(args) => args.run(),
        }
    }
}

const CREATE_HELP: &str = "Only the token is printed to standard output, so it can be piped or \
    captured. Details go to standard error.\n\nExamples:\n  # for a workload that serves \
    payments.shop\n  causeway token create --service payments.shop:80/http\n  # for a workload \
    that is only a client\n  causeway token create --account checkout --namespace shop\n  # for \
    two additional gateways of this cluster\n  causeway token create --role gateway --uses 2 --ttl \
    30m\n  # a pipe keeps the token off the command line, which other users can see\n  causeway \
    token create | causeway sidecar --token-file /dev/stdin";

/// The kind of process that joins with a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum TokenRoleArg {
    /// A sidecar with its workload
    #[default]
    Workload,
    /// A gateway that may sign certificates and vote
    Gateway,
    /// A gateway that only forwards
    Forwarder,
}

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct TokenCreateArgs {
    /// The kind of process that joins with the token
    #[arg(long, value_enum, default_value_t)]
    role: TokenRoleArg,
    /// A service that the workload may serve, with its ports; PROTO is tcp, udp, http, grpc or
    /// opaque [default: tcp]. Repeatable
    #[arg(long = "service", value_name = "NAME[:PORT[/PROTO]]")]
    services: Vec<ServiceArg>,
    /// The namespace of the workload's identity [default: that of the first service, else
    /// `default`]
    #[arg(long, value_name = "NAMESPACE")]
    namespace: Option<Label>,
    /// The service account of the workload's identity [default: the name of the first service]
    #[arg(long, value_name = "ACCOUNT", value_parser = causeway_model::account::parse)]
    account: Option<Label>,
    /// How many times the token can be used
    #[arg(
        long, value_name = "N", default_value_t = 1,
        value_parser = integer_in::<u32>(1..=MAX_TOKEN_USES)
    )]
    uses: u32,
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: ConfigDuration,
    #[command(flatten)]
    query: QueryArgs,
}

impl TokenCreateArgs {
    fn body(&self) -> Result<CreateTokenRequest> {
        let identity =
            !self.services.is_empty() || self.namespace.is_some() || self.account.is_some();
        if self.role != TokenRoleArg::Workload && identity {
            return Err(usage_error(
                "--service, --namespace and --account are for --role workload only",
            ));
        }
        let services = merge(&self.services).map_err(usage_error)?;
        Ok(CreateTokenRequest {
            role: value_name(&self.role),
            services: services.iter().map(ToString::to_string).collect(),
            namespace: self.namespace.as_ref().map(ToString::to_string),
            account: self.account.as_ref().map(ToString::to_string),
            uses: Some(self.uses),
            ttl_seconds: Some(whole_seconds("--ttl", self.ttl)?),
        })
    }

    fn run(&self) -> Result<()> {
        let body = self.body()?;
        let created: CreatedToken = self.query.api()?.post("/v1/tokens", &body)?;
        let until = relative(created.expires_at, SystemTime::now());
        let uses = pluralize(self.uses, "use");
        output::note(&format!("# {} token {}, {uses}, valid until {until}", body.role, created.id));
        output::note(match self.role {
            TokenRoleArg::Workload => {
                "# pass it to `causeway sidecar --token-file FILE`, or pipe it to --token-file \
                 /dev/stdin"
            }
            TokenRoleArg::Gateway => "# pass it to `causeway gateway --join-file FILE`",
            TokenRoleArg::Forwarder => {
                "# pass it to `causeway gateway --role forwarder --join-file FILE`"
            }
        });
        self.query.output.show(&created, |created| created.token.clone())
    }
}

const LIST_HELP: &str = "\
Examples:
  causeway token list
  causeway token list -o json | jq '.[] | select(.state == \"valid\")'";

fn table(tokens: &[TokenInfo], now: SystemTime) -> String {
    let mut table =
        TextTable::new(["ID", "ROLE", "STATE", "USES-LEFT", "EXPIRES", "IDENTITY", "SERVICES"]);
    for token in tokens {
        table.row([
            &token.id,
            &token.role,
            &token.state,
            &token.uses_left,
            &relative(token.expires_at, now),
            &token.identity.clone().unwrap_or_default(),
            &list(&token.services),
        ]);
    }
    table.to_string()
}

const REVOKE_HELP: &str = "\
Examples:
  causeway token revoke 1f2e3d4c5b6a7988";

#[derive(Debug, clap::Args)]
#[command(after_help = REVOKE_HELP)]
pub(crate) struct TokenRevokeArgs {
    /// The token's id, as shown by `causeway token list`
    #[arg(value_name = "ID")]
    id: TokenIdArg,
    #[command(flatten)]
    target: ClusterArgs,
}

impl TokenRevokeArgs {
    fn run(&self) -> Result<()> {
        AdminClient::for_target(&self.target)?.delete(&format!("/v1/tokens/{}", self.id))?;
        output::print(&format!("token {} is revoked", self.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CausewayCli;
    use clap::Parser;
    use std::time::{Duration, UNIX_EPOCH};

    fn create(flags: &str) -> TokenCreateArgs {
        #[derive(Parser)]
        struct TestCli {
            #[command(flatten)]
            create: TokenCreateArgs,
        }
        TestCli::parse_from(std::iter::once("x").chain(flags.split_whitespace())).create
    }

    #[test]
    fn flags_become_a_request() {
        let body =
            create("--service a.b:80 --service a.b:53/udp --uses 3 --ttl 90m").body().unwrap();
        assert_eq!(
            (body.role.as_str(), body.uses, body.ttl_seconds),
            ("workload", Some(3), Some(5400))
        );
        assert_eq!(body.services, ["a.b:80/tcp,53/udp"]);
        assert_eq!(create("--role gateway").body().unwrap().ttl_seconds, Some(3600));
    }

    #[test]
    fn flags_that_do_not_fit_together_are_a_usage_error() {
        for flags in
            ["--role gateway --service a.b", "--service a.b:80 --service a.b:80/http", "--ttl 10ms"]
        {
            let error = create(flags).body().unwrap_err();
            assert!(error.is::<clap::Error>(), "{flags}: {error}");
        }
        assert!(
            CausewayCli::try_parse_from(["causeway", "token", "create", "--uses", "0"]).is_err()
        );
    }

    #[test]
    fn tokens_are_listed() {
        let token = TokenInfo {
            id: "1f2e3d4c5b6a7988".into(),
            role: "workload".into(),
            identity: Some("spiffe://iad.mesh/ns/shop/sa/payments".into()),
            services: vec!["payments.shop:80/tcp".into()],
            uses_left: 1,
            expires_at: 1_700_003_600,
            state: "valid".into(),
        };
        let gateway =
            TokenInfo { role: "gateway".into(), identity: None, services: vec![], ..token.clone() };
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let expected = "\
ID                ROLE      STATE  USES-LEFT  EXPIRES                       \
    IDENTITY                               SERVICES
1f2e3d4c5b6a7988  workload  valid  1          2023-11-14T23:13:20Z (in 1h)  \
    spiffe://iad.mesh/ns/shop/sa/payments  payments.shop:80/tcp
1f2e3d4c5b6a7988  gateway   valid  1          2023-11-14T23:13:20Z (in 1h)  \
    -                                      -";
        assert_eq!(table(&[token, gateway], now), expected);
    }
}
