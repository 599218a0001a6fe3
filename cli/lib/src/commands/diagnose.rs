//! `causeway diagnose`: ranked causes of what is broken or slow, with remedies.

use super::query::QueryArgs;
use crate::api::{AdminRequest, LiveClient};
use crate::output::{self, Palette, Tone, duration, instant, labeled, printable, with_progress};
use anyhow::Result;
use causeway_api::Severity;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause, Diagnosis};
use causeway_api::text::{join_limited, pluralize};
use causeway_model::WorkloadId;
use std::iter::repeat_n;
use std::process::ExitCode;

/// Affected callers that are named before the rest are only counted.
const MAX_LISTED_CALLERS: usize = 10;
/// The same for symptoms.
const MAX_LISTED_SYMPTOMS: usize = 5;
/// Causes that are described in full before the rest get one line each.
const MAX_DESCRIBED: usize = 10;

const AFTER_HELP: &str = "Examines this cluster, its links and the services that it uses, and \
    lists the most important cause first. A cause is critical if traffic or changes fail. The exit \
    code is 1 if there is a critical one. `causeway check` also lists what passed, and examines \
    this machine.\n\nExamples:\n  causeway diagnose\n  causeway diagnose -o json | jq -r \
    '.causes[].summary'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Describe every listed cause in full, not only the first 10
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let diagnosis: Diagnosis = with_progress("examining the cluster", || {
            LiveClient::for_target(&self.query.target)?.get(&AdminRequest::get("/v1/diagnose"))
        })?;
        let described = if self.all { usize::MAX } else { MAX_DESCRIBED };
        self.query
            .output
            .show(&diagnosis, |diagnosis| report(diagnosis, described, Palette::for_stdout()))?;
        diagnosis.gaps.iter().for_each(|gap| output::warn(gap));
        let has_critical = diagnosis.causes.iter().any(is_critical);
        Ok(if has_critical { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

fn is_critical(cause: &DiagnosedCause) -> bool {
    cause.severity == Severity::Critical
}

fn report(diagnosis: &Diagnosis, described: usize, palette: Palette) -> String {
    let cluster = printable(&diagnosis.cluster);
    let causes = &diagnosis.causes;
    if causes.is_empty() {
        let checks = pluralize(diagnosis.checks, "check");
        return palette
            .paint(Tone::Good, &format!("{cluster} is healthy: {checks} found no problem"));
    }
    let critical = causes.iter().filter(|cause| is_critical(cause)).count();
    let all = causes.len() + diagnosis.omitted;
    let critical = critical + diagnosis.omitted_critical;
    let mut parts = vec![format!("{cluster}: {}, {critical} critical", pluralize(all, "problem"))];
    // Ages are relative to the gateway's clock, which may differ from this one.
    let now = diagnosis.at;
    let mut ranked = (1..).zip(causes);
    let first = ranked.by_ref().take(described);
    parts.extend(first.map(|(rank, cause)| describe(rank, cause, now, palette)));
    let titles: Vec<_> = ranked.map(|(rank, cause)| title(rank, cause, palette)).collect();
    if !titles.is_empty() {
        parts.push(format!("{}\n`causeway diagnose --all` describes these.", titles.join("\n")));
    }
    if diagnosis.omitted > 0 {
        let more = pluralize(diagnosis.omitted, "more problem");
        parts.push(format!("Not listed: {more}. `causeway stat` shows every service."));
    }
    parts.join("\n\n")
}

fn title(rank: usize, cause: &DiagnosedCause, palette: Palette) -> String {
    let tone = if is_critical(cause) { Tone::Bad } else { Tone::Warning };
    let title = printable(&format!("{rank}. {}: {}", cause.severity, cause.summary));
    palette.paint(tone, &title.replace('\n', " "))
}

fn describe(rank: usize, cause: &DiagnosedCause, now: u64, palette: Palette) -> String {
    let since = |at| format!("{} ({} ago)", instant(at), duration(now.saturating_sub(at)));
    // The omitted ones are only counted.
    let symptoms = cause.symptoms.iter().map(|symptom| symptom.summary.as_str());
    let symptoms = symptoms.chain(repeat_n("", cause.omitted_symptoms));
    let affected = cause.affected.iter().map(String::as_str);
    let affected = affected.chain(repeat_n("", cause.omitted_affected));
    let fields = [
        ("where", place(&cause.location)),
        ("party", cause.party.clone()),
        ("since", cause.since.map(since).unwrap_or_default()),
        ("affects", join_limited(affected, MAX_LISTED_CALLERS, ", ")),
        ("cause", cause.detail.clone()),
        ("effects", join_limited(symptoms, MAX_LISTED_SYMPTOMS, "\n")),
        ("reason", cause.reason.clone()),
        ("try", cause.remedy.clone()),
    ];
    let mut lines = vec![title(rank, cause, palette)];
    for (name, text) in fields.iter().filter(|(_, text)| !text.is_empty()) {
        lines.push(labeled(&format!("   {:9}", format!("{name}:")), text));
    }
    lines.join("\n")
}

/// A workload ID follows its host, because commands need it and a host can have several.
fn place(CauseLocation { kind, name, cluster, host, .. }: &CauseLocation) -> String {
    match host.as_ref().filter(|host| *host != name) {
        Some(host) if name.parse::<WorkloadId>().is_ok() => {
            format!("{kind} {host} ({name}) in {cluster}")
        }
        Some(host) => format!("{kind} {name} in {cluster} (on {host})"),
        None => format!("{kind} {name} in {cluster}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_says_where_since_when_who_why_and_what_to_do() {
        let diagnosis = serde_json::json!({
            "cluster": "iad", "at": 1_700_000_090, "checks": 12,
            "causes": [{
                "reason": "failing-service", "severity": "critical", "since": 1_700_000_000,
                "location": { "kind": "service", "name": "a.b", "cluster": "phx" },
                "summary": "a.b fails", "detail": "GET /\u{1b}[2J", "remedy": "read its log",
                "affected": ["c.d in iad", "e.f in fra"],
            }],
        });
        let mut diagnosis: Diagnosis = serde_json::from_value(diagnosis).unwrap();
        let expected = "\
iad: 1 problem, 1 critical

1. critical: a.b fails
   where:   service a.b in phx
   since:   2023-11-14T22:13:20Z (1m 30s ago)
   affects: c.d in iad, e.f in fra
   cause:   GET /?[2J
   reason:  failing-service
   try:     read its log";
        assert_eq!(report(&diagnosis, 10, Palette::default()), expected);
        diagnosis.causes.clear();
        let healthy = "iad is healthy: 12 checks found no problem";
        assert_eq!(report(&diagnosis, 10, Palette::default()), healthy);
    }

    #[test]
    fn a_cause_names_its_host_party_and_symptoms() {
        let location = serde_json::json!({
            "kind": "sidecar", "name": "94cacdcfb721554e", "cluster": "phx", "host": "pay-0",
        });
        let symptoms = ["a.b fails", "c.d is slow"]
            .map(|text| serde_json::json!({ "reason": "", "location": location, "summary": text }));
        let cause = serde_json::json!({
            "reason": "", "severity": "warning", "party": "mesh", "location": location,
            "summary": "frozen", "detail": "", "remedy": "", "affected": [], "symptoms": symptoms,
        });
        let expected = "\
1. warning: frozen
   where:   sidecar pay-0 (94cacdcfb721554e) in phx
   party:   mesh
   effects: a.b fails
            c.d is slow";
        let cause = serde_json::from_value(cause).unwrap();
        assert_eq!(describe(1, &cause, 0, Palette::default()), expected);
    }
}
