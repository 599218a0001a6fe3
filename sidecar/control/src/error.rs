//! Errors that prevent a sidecar from joining its cluster.

use crate::state_dir::StateDirError;
use crate::timestamp::format_timestamp;
use causeway_identity::IdentityError;
use causeway_model::{ClusterFacts, ClusterName, MaybeKnown, ReasonCode, ServiceName, TrustDomain};
use causeway_transport::ConnectError;
use std::path::PathBuf;

/// A permanent failure to join or attach. Unreachable gateways are retried and never cause this
/// error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// There is neither a token nor a saved identity.
    #[error(
        "cannot join the cluster: {}; create a token with `causeway token create` on a gateway and \
         pass it with --token-file",
        describe_state_dir(state_dir.as_ref())
    )]
    NoToken {
        /// The directory that was searched for an identity.
        state_dir: Option<PathBuf>,
    },
    /// The SVID has expired and there is no token.
    #[error(
        "the identity {id}{} expired at {} and no token was given; create one with `causeway token \
         create` on a gateway and pass it with --token-file",
        state_dir.as_ref().map(|dir| format!(" in {}", dir.display())).unwrap_or_default(),
        format_timestamp(*expired_at)
    )]
    SvidExpired {
        /// The SPIFFE ID.
        id: String,
        /// The directory that it was saved in.
        state_dir: Option<PathBuf>,
        /// Expiry time, in Unix seconds.
        expired_at: u64,
    },
    /// The token has expired according to the local clock.
    #[error(
        "token {token} of cluster {cluster} expired at {}, and it is now {} by this machine's \
         clock; create a new one with `causeway token create`, or correct the clock",
        format_timestamp(*expired_at), format_timestamp(*now)
    )]
    TokenExpired {
        /// The token's id.
        token: String,
        /// The cluster that issued it.
        cluster: ClusterName,
        /// Expiry time, in Unix seconds.
        expired_at: u64,
        /// The local time, in Unix seconds.
        now: u64,
    },
    /// The token is for a gateway or forwarder.
    #[error(
        "token {token} of cluster {cluster} is for a {role}, not for a sidecar; create one with \
         `causeway token create --service ...`"
    )]
    TokenRole {
        /// The token's id.
        token: String,
        /// The cluster that issued it.
        cluster: ClusterName,
        /// The role that it grants.
        role: String,
    },
    /// The token does not allow one of the configured services.
    #[error(
        "token {token} of cluster {cluster} does not allow serving {service} (it allows {}); \
         create one with `causeway token create --service {service}`, or remove the service from \
         this sidecar",
        format_services(allowed)
    )]
    TokenService {
        /// The token's id.
        token: String,
        /// The cluster that issued it.
        cluster: ClusterName,
        /// The first service that it does not allow.
        service: ServiceName,
        /// The services that it allows.
        allowed: Vec<ServiceName>,
    },
    /// More services than one workload may serve.
    #[error("cannot serve {count} services: the limit is {}", causeway_wire::control::MAX_SERVED)]
    TooManyServices {
        /// The number of configured services.
        count: usize,
    },
    /// The credential has no gateway address, and none is saved.
    #[error(
        "{with} of cluster {cluster} contains no gateway address; create a new one with \
         `{command}` on a gateway that has --advertise"
    )]
    NoGateway {
        /// The token or pin.
        with: String,
        /// The cluster that issued it.
        cluster: ClusterName,
        /// The command that creates a new one.
        command: &'static str,
    },
    /// The platform's evidence file cannot be read.
    #[error(
        "cannot read the workload's identity evidence from {}: {cause}; have the platform provide \
         it (on Kubernetes, with a serviceAccountToken volume; see \
         docs/kubernetes-host-gateways.md), or specify the file with --join-with",
        path.display()
    )]
    Evidence {
        /// The file.
        path: PathBuf,
        /// Why it cannot be read.
        cause: String,
    },
    /// The metadata service did not return the instance's identity.
    #[error(
        "cannot read the identity of this instance from {url}: {cause}; {needs}, or set the \
         metadata service address with --metadata-service"
    )]
    Metadata {
        /// The requested URL.
        url: String,
        /// Why the request failed.
        cause: String,
        /// What an instance needs in order to have an identity.
        needs: &'static str,
    },
    /// The state directory and the credential belong to different clusters.
    #[error(
        "{} holds the state of cluster {saved} ({saved_domain}), but {with} is for cluster {joins} \
         ({joins_domain}); use a separate --state-dir for each cluster, or delete the directory if \
         {saved} no longer exists",
        state_dir.display()
    )]
    OtherCluster {
        /// The state directory.
        state_dir: PathBuf,
        /// The cluster of the saved state.
        saved: ClusterName,
        /// Its trust domain.
        saved_domain: TrustDomain,
        /// The token or pin.
        with: String,
        /// The cluster of the credential.
        joins: ClusterName,
        /// Its trust domain.
        joins_domain: TrustDomain,
    },
    /// The gateway belongs to a different cluster.
    #[error(
        "the gateway at {peer} belongs to cluster {} (id {}, {}), expected cluster id {expected} \
         ({expected_domain}); check the address in the token or pin, and that no other cluster has \
         taken it over",
        found.name, found.id, found.trust_domain
    )]
    WrongCluster {
        /// The gateway's address.
        peer: String,
        /// The gateway's cluster.
        found: Box<ClusterFacts>,
        /// The expected cluster id.
        expected: u32,
        /// The expected trust domain.
        expected_domain: TrustDomain,
    },
    /// No gateway at the credential's addresses has a pinned root certificate.
    #[error(
        "no gateway has the root certificate that {with} requires ({causes}); it is for another \
         cluster, or the root was replaced: create a new one with `{command}`"
    )]
    WrongRoot {
        /// The token or pin.
        with: String,
        /// The failure at each address.
        causes: String,
        /// The command that creates a new one.
        command: &'static str,
    },
    /// The clock skew to the gateway exceeds what certificates allow.
    #[error(
        "the clocks differ by {} s: this machine has {}, the gateway at {peer} has {}; correct the \
         wrong one (the limit is 300 s)",
        ours.abs_diff(*theirs), format_timestamp(*ours), format_timestamp(*theirs)
    )]
    ClockSkew {
        /// The gateway's address.
        peer: String,
        /// The local time, in Unix seconds.
        ours: u64,
        /// The gateway's time, in Unix seconds.
        theirs: u64,
    },
    /// A gateway refused the request.
    #[error("the gateway at {peer} refused to {what} ({reason}): {message}")]
    Refused {
        /// The gateway's address.
        peer: String,
        /// The refused operation.
        what: &'static str,
        /// The gateway's stable reason code.
        reason: MaybeKnown<ReasonCode>,
        /// The gateway's message for the operator.
        message: String,
    },
    /// A gateway issued an invalid SVID.
    #[error("the gateway at {peer} issued an invalid identity: {cause}")]
    InvalidSvid {
        /// The gateway's address.
        peer: String,
        /// What is wrong with it.
        cause: String,
    },
    /// This workload's SVID was revoked and could not be replaced.
    #[error(
        "this workload's SVID was revoked: {cause}; to join again, create a token with \
         `causeway token create` and pass it with --token-file"
    )]
    Revoked {
        /// The cause, from the gateway or the trust bundle.
        cause: String,
    },
    /// The gateways at the credential's addresses belong to a different trust domain.
    #[error(
        "no gateway belongs to trust domain {trust_domain}, which {with} requires ({causes}); \
         check the addresses, and that no other cluster has taken them over"
    )]
    OtherDomain {
        /// The token or pin.
        with: String,
        /// Its trust domain.
        trust_domain: TrustDomain,
        /// The failure at each address.
        causes: String,
    },
    /// The state directory is unusable.
    #[error(transparent)]
    State(#[from] StateDirError),
    /// A key or TLS configuration could not be created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The bootstrap endpoint could not be created.
    #[error("cannot join: {0}")]
    Endpoint(#[from] ConnectError),
}

impl BootstrapError {
    /// The stable reason code for logs and metrics. A refusal keeps the gateway's code.
    pub fn reason(&self) -> &str {
        match self {
            Self::NoToken { .. } => "no-token",
            Self::SvidExpired { .. } => "svid-expired",
            Self::TokenExpired { .. } => "token-expired",
            Self::TokenRole { .. } => "token-wrong-kind",
            Self::TokenService { .. } => "token-service",
            Self::TooManyServices { .. } => "too-many-services",
            Self::NoGateway { .. } => "no-gateway",
            Self::Evidence { .. } | Self::Metadata { .. } => "no-evidence",
            Self::OtherCluster { .. } => "state-other-cluster",
            Self::WrongCluster { .. } => "wrong-cluster",
            Self::WrongRoot { .. } => "wrong-fingerprint",
            Self::ClockSkew { .. } => "clock",
            Self::Refused { reason, .. } => reason.as_str(),
            Self::InvalidSvid { .. } => "bad-issue",
            Self::Revoked { .. } => "revoked",
            Self::OtherDomain { .. } => "wrong-cluster",
            Self::State(error) => error.reason(),
            Self::Identity(error) => error.reason().as_str(),
            Self::Endpoint(error) => error.reason().as_str(),
        }
    }
}

fn describe_state_dir(state_dir: Option<&PathBuf>) -> String {
    state_dir.map_or_else(
        || "no token was given and there is no --state-dir".to_owned(),
        |dir| format!("no token was given and {} contains no identity", dir.display()),
    )
}

fn format_services(services: &[ServiceName]) -> String {
    const MAX_SHOWN: usize = 8;
    let mut names: Vec<String> = services.iter().take(MAX_SHOWN).map(ToString::to_string).collect();
    match services.len() {
        0 => return "none".to_owned(),
        n if n > MAX_SHOWN => names.push(format!("{} more", n - MAX_SHOWN)),
        _ => {}
    }
    names.join(", ")
}

/// Why an attempt to join or attach failed.
#[derive(Debug)]
pub(crate) enum AttemptError {
    /// A retry may succeed. Contains the cause for each address.
    Retry(String),
    /// The same, but a gateway is overloaded, so an early retry would make it worse.
    Overloaded(String),
    /// Retrying will not help.
    Fatal(BootstrapError),
}

impl<E: Into<BootstrapError>> From<E> for AttemptError {
    fn from(error: E) -> Self {
        Self::Fatal(error.into())
    }
}
