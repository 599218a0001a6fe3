//! Shows which exports a federation would make visible, and asks whether it should.

use crate::error::CliError;
use crate::output::{self, TextTable, list};
use anyhow::{Context, Result};
use causeway_api::text::{join_limited, pluralize};
use causeway_api::{ExportConsent, FederationPreview};
use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal};

const QUESTION: &str = "Type \"share\" to let these exports reach the members, or \"hold\" to keep \
    them from the members. Anything else cancels.";

pub(super) fn describe(preview: &FederationPreview) -> String {
    let name = &preview.name;
    let heading = match join_limited(&preview.members, 50, ", ") {
        none if none.is_empty() => format!("Federation {name} has no other members yet."),
        members => format!("Members of federation {name}: {members}."),
    };
    if preview.exports.is_empty() {
        return format!("{heading}\nNo existing export would become visible.");
    }
    let mut table = TextTable::new(["SERVICE", "EXPORTED TO", "NEWLY VISIBLE TO"]);
    for export in &preview.exports {
        let members = match export.omitted {
            0 => list(&export.members),
            more => format!("{} and {more} more", list(&export.members)),
        };
        table.row([&export.service, &list(&export.to), &members]);
    }
    let count = pluralize(preview.exports.len(), "existing export");
    format!("{heading}\nIf shared, {count} can reach current and future members:\n\n{table}\n\n")
}

/// Asks on the terminal, because standard input may carry the token.
pub(super) fn ask() -> Result<ExportConsent> {
    let mut answer = String::new();
    if std::io::stderr().is_terminal()
        && let Ok(terminal) = File::open("/dev/tty")
    {
        output::note(QUESTION);
        BufReader::new(terminal).read_line(&mut answer).context("cannot read the answer")?;
    }
    match answer.trim() {
        "share" => Ok(ExportConsent::Share),
        "hold" => Ok(ExportConsent::Hold),
        _ => {
            let message = "existing exports could become visible to members; nothing was changed";
            Err(CliError::new("consent-required", message)
                .fix("pass --existing-exports hold to keep them from the members")
                .fix("pass --existing-exports share to let them reach the members")
                .into())
        }
    }
}
