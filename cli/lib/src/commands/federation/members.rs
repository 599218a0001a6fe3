//! Prints the members of a federation.

use super::labels;
use crate::commands::query::QueryArgs;
use crate::output::{self, TextTable, list, yes_no};
use anyhow::Result;
use causeway_api::text::pluralize;
use causeway_api::{
    FederationInfo, FederationMemberInfo, FederationSummary, MemberState, MembershipState,
};

/// Prints the members, and then to standard error what an operator should know.
pub(super) fn show(query: &QueryArgs, federation: &FederationInfo) -> Result<()> {
    query.output.show(federation, |federation| table(&federation.members))?;
    notes(federation).iter().for_each(|note| output::note(&format!("# {note}")));
    federation.problems.iter().for_each(|problem| output::warn(problem));
    Ok(())
}

fn table(members: &[FederationMemberInfo]) -> String {
    let mut table = TextTable::new(["CLUSTER", "STATE", "REGION", "ADMITTER", "IMPORTS", "LABELS"]);
    for member in members {
        let via = if member.via.is_empty() { "" } else { " via " };
        let pairwise = if member.pairwise { " (pairwise link)" } else { "" };
        table.row([
            &member.cluster,
            &format!("{}{via}{}{pairwise}", member.state, member.via.join(", ")),
            &member.region,
            &yes_no(member.admitter),
            &output::optional((member.state != MemberState::Own).then_some(member.imports)),
            &labels::format(&member.labels),
        ]);
    }
    table.to_string()
}

fn notes(federation: &FederationInfo) -> Vec<String> {
    let Some(own) = federation.summary().filter(|own| own.state == MembershipState::Member) else {
        return vec!["this cluster is in no federation: see `causeway federation --help`".into()];
    };
    let mut notes = vec![format!("federation {}", summary(&own))];
    let admitters: Vec<_> = federation.members.iter().filter(|member| member.admitter).collect();
    match admitters[..] {
        [_] if own.members == 1 => {
            notes.push("add members with `causeway federation invite`".into())
        }
        [only] => notes.push(format!(
            "{} is the only admitter: add one there with `causeway federation promote CLUSTER`",
            only.cluster
        )),
        _ => {}
    }
    if federation.members.iter().any(FederationMemberInfo::is_disconnected) {
        notes.push("`causeway diagnose` shows why a member is not connected".into());
    }
    if !federation.refused.is_empty() {
        notes.push(format!("refused: {}", list(&federation.refused)));
    }
    if !federation.merge_namespaces.is_empty() {
        notes.push(format!("services merge in: {}", list(&federation.merge_namespaces)));
    }
    if federation.held_exports > 0 {
        let held = pluralize(federation.held_exports, "held export");
        notes.push(format!("members do not see {held}: see `causeway exports`"));
    }
    notes
}

/// The membership in one line.
pub(crate) fn summary(federation: &FederationSummary) -> String {
    let FederationSummary { name, connected, .. } = federation;
    if federation.state != MembershipState::Member {
        return format!("{name}: this cluster was {}", federation.state);
    }
    let others = pluralize(federation.members.saturating_sub(1), "other member");
    let role = if federation.admitter { "an admitter" } else { "a member" };
    let with = if federation.labels.is_empty() { "" } else { " with " };
    let labels = labels::format(&federation.labels);
    format!("{name}: {connected} of {others} connected; this cluster is {role}{with}{labels}")
}
