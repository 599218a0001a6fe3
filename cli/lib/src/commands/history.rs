//! `causeway history`: the changes of documents, with their earlier versions.

use super::diff::diff_versions;
use super::documents::resource_label;
use super::get::ResourceArg;
use super::query::QueryArgs;
use crate::api::{AdminClient, AdminRequest};
use crate::output::{self, OutputFormat, TextTable, instant};
use crate::value_parsers::integer_in;
use anyhow::Result;
use causeway_api::DocumentChange;
use causeway_api::text::join_limited;
use std::str::FromStr;

const AFTER_HELP: &str = "The gateways keep 1 MB of changes, and drop the oldest of the namespace \
    with the most. The newest are listed first. `causeway undo` goes back to an earlier \
    version.\n\nExamples:\n  causeway history\n  causeway history route/canary.shop --diff\n  \
    causeway history 412 -o yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A revision, a kind, or KIND/NAME [default: all changes]
    #[arg(value_name = "CHANGE")]
    selector: Option<ChangeSelector>,
    /// Show the differences between the versions
    #[arg(long, conflicts_with = "format")]
    diff: bool,
    /// Maximum number of changes to show
    #[arg(
        long, value_name = "N", default_value_t = 50, value_parser = integer_in::<u16>(1..=10_000)
    )]
    limit: u16,
    #[command(flatten)]
    query: QueryArgs,
}

/// A `REVISION`, `KIND` or `KIND/NAME` argument.
#[derive(Clone, Debug)]
pub(super) enum ChangeSelector {
    Revision(u64),
    Documents(ResourceArg),
}

impl FromStr for ChangeSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self::Revision).or_else(|_| text.parse().map(Self::Documents))
    }
}

/// The latest `limit` changes that match all `selectors`.
pub(super) fn fetch(
    api: &AdminClient,
    selectors: &[&ChangeSelector],
    limit: u16,
) -> Result<Vec<DocumentChange>> {
    let mut request = AdminRequest::get(&format!("/v1/history?limit={limit}"));
    for selector in selectors {
        request = match selector {
            ChangeSelector::Revision(at) => request.query("revision", Some(&at.to_string())),
            ChangeSelector::Documents(ResourceArg { kind, name }) => request
                .query("kind", Some(&kind.to_string()))
                .query("name", name.as_ref().map(ToString::to_string).as_deref()),
        };
    }
    api.send(&request)
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let changes = fetch(&self.query.api()?, &Vec::from_iter(&self.selector), self.limit)?;
        if !self.diff || self.query.output.format != OutputFormat::Table {
            return self.query.output.show(&changes, |changes| table(changes));
        }
        for DocumentChange { revision, at, by, kind, name, before, after, .. } in &changes {
            let origin = format!("revision {revision}, {}, by {by}", instant(*at));
            output::print(&diff_versions(kind, name, [("before", before), (&origin, after)])?)?;
        }
        Ok(())
    }
}

fn table(changes: &[DocumentChange]) -> String {
    let mut table = TextTable::new(["REVISION", "TIME", "BY", "DOCUMENT", "CHANGE"]);
    for change in changes {
        let what = match (&change.before, &change.after) {
            (None, _) => "created".to_owned(),
            (_, None) => "deleted".to_owned(),
            _ => join_limited(&change.fields, 3, ", "),
        };
        let document = resource_label(&change.kind, &change.name);
        table.row([
            &change.revision.to_string(),
            &instant(change.at),
            &change.by,
            &document,
            &what,
        ]);
    }
    table.to_string()
}
