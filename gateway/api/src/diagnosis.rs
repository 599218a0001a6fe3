//! Types for the ranked causes of what is broken or slow.

use crate::states::{LocationKind, Severity};
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What is wrong in this cluster, its links and the services that it uses.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// The responding gateway's cluster.
    pub cluster: String,
    /// Its time, in Unix seconds.
    pub at: u64,
    /// The number of checks that ran.
    pub checks: usize,
    /// Most important first. Empty if everything is healthy.
    pub causes: Vec<DiagnosedCause>,
    /// The number of less important causes that are not listed.
    #[serde(default)]
    pub omitted: usize,
    /// How many of those are critical.
    #[serde(default)]
    pub omitted_critical: usize,
    /// What was not examined because a limit was reached.
    #[serde(default)]
    pub gaps: Vec<String>,
}

/// One cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosedCause {
    /// A stable name, such as `dead-gateway` or `failing-service`.
    pub reason: String,
    /// `critical` if traffic or changes fail, or else `warning`.
    pub severity: MaybeKnown<Severity>,
    /// Who is responsible: `client`, `application`, `policy`, `mesh` or `network`.
    #[serde(default)]
    pub party: String,
    /// Where it is.
    pub location: CauseLocation,
    /// What is wrong, in one line that names the location.
    pub summary: String,
    /// Why: the observations and the likely cause.
    pub detail: String,
    /// What to do.
    pub remedy: String,
    /// When it began, or else when it was first noticed, in Unix seconds.
    pub since: Option<u64>,
    /// The affected callers, as `ACCOUNT.NAMESPACE in CLUSTER`.
    pub affected: Vec<String>,
    /// The other observations that it explains.
    #[serde(default)]
    pub symptoms: Vec<CauseSymptom>,
    /// The number of affected callers that are not listed.
    #[serde(default)]
    pub omitted_affected: usize,
    /// The number of symptoms that are not listed.
    #[serde(default)]
    pub omitted_symptoms: usize,
}

/// Something that would be a cause of its own if no other explained it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CauseSymptom {
    /// As in [`DiagnosedCause`].
    pub reason: String,
    /// As in [`DiagnosedCause`].
    pub location: CauseLocation,
    /// As in [`DiagnosedCause`].
    pub summary: String,
}

/// The part of the mesh that has a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct CauseLocation {
    /// `service`, `endpoint`, `sidecar`, `gateway`, `link`, `registry`, `certificate` or `cluster`.
    pub kind: MaybeKnown<LocationKind>,
    /// Its name or ID. For a link, the linked cluster.
    pub name: String,
    /// The cluster that it is in.
    pub cluster: String,
    /// The service that it belongs to, if any.
    pub service: Option<String>,
    /// Its pod or host, if it has only one and that is known.
    pub host: Option<String>,
}
