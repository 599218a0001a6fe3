//! Who may use the admin API, and what was done with it.

use serde::{Deserialize, Serialize};

/// Makes a credential for a person or a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateCredentialRequest {
    /// Whom it is for, as the audit will say: a DNS label.
    pub name: String,
    /// `viewer` reads, `operator` changes what services do, `admin` changes whom the cluster trusts, too.
    pub role: String,
    /// For how long it is good, in seconds; 90 days unless given, at most 366.
    #[serde(default)]
    pub ttl_seconds: Option<u64>,
}

/// A credential that was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedCredential {
    /// Its id.
    pub id: String,
    /// The credential: shown once and stored nowhere.
    pub credential: String,
    /// When it ends, in seconds since 1970.
    pub expires_at: u64,
}

/// A credential in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialInfo {
    /// Whom it is for. `gateways` is the one that gateways write into the contexts of their hosts.
    pub name: String,
    /// Its id; nothing for that of gateways until it is replaced for the first time.
    pub id: Option<String>,
    /// As in [`CreateCredentialRequest`].
    pub role: String,
    /// When it ends, in seconds since 1970; nothing if it does not.
    pub expires_at: Option<u64>,
    /// `valid`, `expired` or `revoked`.
    pub state: String,
    /// Who made it.
    pub created_by: Option<String>,
}

/// Which part of the audit is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    /// At most so many entries; 50 unless given, at most 1,000.
    #[serde(default)]
    pub limit: Option<usize>,
}

/// A change that was made, or refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntryInfo {
    /// The registry's revision that it made.
    pub revision: u64,
    /// When, in seconds since 1970, by the clock of the gateway that was asked.
    pub at: u64,
    /// Who asked: an operator with the address that the request came from, a workload, or a gateway.
    pub by: String,
    /// What was done: `export`.
    pub command: String,
    /// What it was about.
    pub subject: String,
    /// Why it was refused, if it was.
    pub refused: Option<String>,
}
