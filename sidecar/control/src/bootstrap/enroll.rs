//! Joining and attaching over plain connections.

use super::dial::{self, DialAuth, DialedGateway, FailedAddresses};
use super::preflight::svid_expired_error;
use super::{ExpectedCluster, issued_svid};
use crate::config::WorkloadConfig;
use crate::control_stream::{ControlStream, ControlStreamError};
use crate::credential::{EvidenceSource, JoinCredential};
use crate::error::BootstrapError;
use crate::refusal::{is_fatal_close, is_transient};
use crate::timestamp::unix_secs;
use crate::trust_bundles::merge_revocations;
use causeway_identity::{
    BundleStore, IdentityError, KeyPair, MAX_CLOCK_SKEW, ServerRule, SvidSource, TrustBundle,
};
use causeway_model::{ClusterFacts, HostPort, NodeId, ServiceName, WorkloadId};
use causeway_transport::is_revoked_close;
use causeway_transport::{
    BootstrapEndpoint, FrameError, TransportSettings, close, close_reason_text, exporter,
};
use causeway_wire::CloseCode;
use causeway_wire::control::{Attach, Attached, Attest, Issued, Join, ToSidecar};
use causeway_wire::evidence::instance_challenge;
use causeway_wire::join_token::{EXPORTER_LABEL, join_proof};
use causeway_wire::view::VersionInfo;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

const LOG_TARGET: &str = "causeway_client::bootstrap::enroll";

/// Why a try failed.
#[derive(Debug)]
pub(crate) enum AttemptError {
    /// Another try may succeed; the causes, each with its address.
    Retry(String),
    /// No other try will.
    Fatal(BootstrapError),
}

impl<E: Into<BootstrapError>> From<E> for AttemptError {
    fn from(error: E) -> Self {
        Self::Fatal(error.into())
    }
}

/// What a sidecar has joined.
pub(crate) struct JoinOutcome {
    pub(crate) cluster: ClusterFacts,
    /// A root that was pinned was believed already; if not, trust begins anew, whatever was learned of it before.
    pub(crate) trusted_before: bool,
}

/// What a sidecar joins and attaches with. It has one key for all tries: a gateway that had signed it before its answer was
/// lost can tell that the same sidecar asks again.
pub(crate) struct Enroller {
    expected: ExpectedCluster,
    credential: Option<JoinCredential>,
    /// What the workload is to serve.
    serves: Vec<ServiceName>,
    hosts: Vec<HostPort>,
    failed_addrs: FailedAddresses,
    /// The gateway that attached it last.
    gateway: Option<NodeId>,
    key: KeyPair,
    svid: Option<SvidSource>,
    /// The identity was revoked, so that another one is needed though it lives.
    revoked: bool,
    bundles: BundleStore,
    endpoint: Option<BootstrapEndpoint>,
    ip: IpAddr,
    settings: TransportSettings,
}

impl Enroller {
    pub(crate) fn new(
        expected: ExpectedCluster,
        config: &WorkloadConfig,
        hosts: Vec<HostPort>,
        key: KeyPair,
        svid: Option<SvidSource>,
        bundles: BundleStore,
        ip: IpAddr,
        settings: TransportSettings,
    ) -> Self {
        let failed_addrs = FailedAddresses::default();
        Self {
            expected,
            credential: config.credential.clone(),
            serves: config.serve.iter().map(|served| served.name.clone()).collect(),
            hosts,
            failed_addrs,
            gateway: None,
            key,
            svid,
            revoked: false,
            bundles,
            endpoint: None,
            ip,
            settings,
        }
    }

    pub(crate) fn expected(&self) -> &ExpectedCluster {
        &self.expected
    }

    /// The identity, once there is one.
    pub(crate) fn svid(&self) -> Result<SvidSource, BootstrapError> {
        self.svid.clone().ok_or(BootstrapError::NoToken { state_dir: None })
    }

    pub(crate) fn has_credential(&self) -> bool {
        self.credential.is_some()
    }

    /// Joins anew with `key`, because the identity was revoked. What `key` was before is not told: it may be what was revoked.
    pub(crate) fn rejoin_with_key(&mut self, key: KeyPair) {
        (self.key, self.revoked) = (key, true);
    }

    /// As [`Enroller::rejoin_with_key`], and the credential decides who this is, as at the first
    /// start.
    pub(crate) fn forget_identity(&mut self, key: KeyPair) {
        (self.key, self.svid) = (key, None);
    }

    /// Whether there is no identity that lives.
    pub(crate) fn needs_to_join(&self) -> bool {
        let now = SystemTime::now();
        self.revoked || self.svid.as_ref().is_none_or(|svid| svid.current().expires_in(now).is_zero())
    }

    /// Dials these, and the credential's, from now on.
    pub(crate) fn set_hosts(&mut self, gateways: &[causeway_model::GatewayFacts]) {
        let pin = self.credential.as_ref().map(JoinCredential::pin);
        let hosts = dial::hosts(gateways, pin.as_ref());
        if !hosts.is_empty() {
            self.hosts = hosts;
        }
    }

    /// Gives the UDP port back until it is needed again.
    pub(crate) fn close(&mut self) {
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.close(CloseCode::Done, "");
        }
    }

    /// Joins with the credential unless there is an identity that lives; what it joined, if it did.
    pub(crate) async fn join_if_needed(&mut self) -> Result<Option<JoinOutcome>, AttemptError> {
        if !self.needs_to_join() {
            return Ok(None);
        }
        let credential = self.credential.clone().ok_or_else(|| match &self.svid {
            Some(svid) => svid_expired_error(&svid.current(), None),
            None => BootstrapError::NoToken { state_dir: None },
        })?;
        let (roots, trust_domain) = (credential.pin().roots, self.expected.trust_domain.clone());
        let rule = ServerRule::Pinned { roots: roots.clone(), trust_domain };
        let dialed = self.dial(rule, false).await?;
        let outcome = self.join(&credential, &dialed).await;
        self.finish_attempt(&dialed, &outcome);
        let (cluster, issued) = outcome?;
        let (key, domain) = (self.key.clone(), &self.expected.trust_domain);
        let verified = issued_svid::verify_issued(issued, key, domain, Some(&roots), SystemTime::now());
        let (svid, bundle) =
            verified.map_err(|cause| BootstrapError::InvalidSvid { peer: dialed.peer.clone(), cause })?;
        let other = self.svid.as_ref().map(SvidSource::current).filter(|old| old.id() != svid.id());
        if let Some(old) = other {
            let cause = format!("{credential} makes it {}, and this sidecar is {}", svid.id(), old.id());
            return Err(BootstrapError::InvalidSvid { peer: dialed.peer, cause }.into());
        }
        let trusted_before = self.trust_bundle(bundle, &roots)?;
        self.revoked = false;
        tracing::info!(target: LOG_TARGET, id = %svid.id(), cluster = %cluster.name, with = %credential, "joined");
        match &self.svid {
            Some(source) => source.replace(svid),
            None => self.svid = Some(SvidSource::new(svid)),
        }
        Ok(Some(JoinOutcome { cluster, trusted_before }))
    }

    /// Believes the bundle that came with an identity; whether a root that was pinned was believed before.
    fn trust_bundle(&self, issued: TrustBundle, pins: &[[u8; 32]]) -> Result<bool, IdentityError> {
        let known = self.bundles.get(&issued.trust_domain);
        let known = known.filter(|known| pins.iter().any(|pin| known.has_root(pin)));
        self.bundles.set(merge_revocations(issued, known.as_deref())?)?;
        Ok(known.is_some())
    }

    async fn join(
        &self,
        credential: &JoinCredential,
        dialed: &DialedGateway,
    ) -> Result<(ClusterFacts, Issued), AttemptError> {
        let mut stream = self.open_stream(dialed, None).await?;
        let csr = self.key.csr()?;
        let response = match credential {
            JoinCredential::Token(token) => {
                let bound_to = exporter(&dialed.connection, EXPORTER_LABEL, b"")?;
                let proof = join_proof(&token.core.verifier(), &bound_to, &csr);
                stream
                    .request("join", |request| Join { request, token: token.core.id, proof, csr }.into())
                    .await
            }
            JoinCredential::Platform(platform) => {
                let (source, version) = (&platform.source, &stream.welcome.version);
                check_evidence_support(source, version, &dialed.peer)?;
                let bound_to = exporter(&dialed.connection, EXPORTER_LABEL, b"")?;
                let evidence = source.evidence(&instance_challenge(&bound_to, &csr)).await?;
                let method = source.method().to_owned();
                let services = self.serves.clone();
                let build = |request| Attest { request, method, evidence, csr, services }.into();
                stream.request("join", build).await
            }
        };
        match response {
            Ok(ToSidecar::Issued(issued)) => Ok((stream.welcome.cluster, issued)),
            Ok(_) => Err(classify_error(
                ControlStreamError::Protocol("its answer to join is no identity"),
                "join",
                dialed,
            )),
            Err(error) => Err(classify_error(error, "join", dialed)),
        }
    }

    /// The gateway that attached it last.
    pub(crate) fn gateway(&self) -> Option<NodeId> {
        self.gateway
    }

    /// Gets workload id and keys; those of `workload` if it is attached already.
    pub(crate) async fn attach(
        &mut self,
        workload: Option<WorkloadId>,
    ) -> Result<(ClusterFacts, Attached), AttemptError> {
        let rule = ServerRule::GatewayOf(self.expected.trust_domain.clone());
        let dialed = self.dial(rule, true).await?;
        let outcome = async {
            let mut stream = self.open_stream(&dialed, workload).await?;
            match stream.request("attach", |request| Attach { request }.into()).await {
                Ok(ToSidecar::Attached(attached)) if attached.cid_keys.is_empty() => Err(classify_error(
                    ControlStreamError::Protocol("it attached without keys"),
                    "attach",
                    &dialed,
                )),
                Ok(ToSidecar::Attached(attached)) => {
                    self.gateway = Some(stream.welcome.node);
                    Ok((stream.welcome.cluster, attached))
                }
                Ok(_) => Err(classify_error(
                    ControlStreamError::Protocol("its answer to attach has no keys"),
                    "attach",
                    &dialed,
                )),
                Err(error) => Err(classify_error(error, "attach", &dialed)),
            }
        }
        .await;
        self.finish_attempt(&dialed, &outcome);
        outcome
    }

    /// Ends the connection, and remembers whether its gateway did what it was asked.
    fn finish_attempt<T>(&mut self, dialed: &DialedGateway, outcome: &Result<T, AttemptError>) {
        close(&dialed.connection, CloseCode::Done, "");
        match outcome {
            Ok(_) => self.failed_addrs.remove(dialed.addr),
            Err(_) => self.failed_addrs.record(dialed.addr),
        }
    }

    async fn dial(&mut self, rule: ServerRule, with_svid: bool) -> Result<DialedGateway, AttemptError> {
        let endpoint = match &self.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => self.endpoint.insert(BootstrapEndpoint::bind(self.ip, &self.settings)?).clone(),
        };
        let svid = self.svid.as_ref().filter(|_| with_svid);
        let pinned = matches!(rule, ServerRule::Pinned { .. });
        let credentials = DialAuth { rule, bundles: &self.bundles, svid };
        let dialed =
            dial::connect_any(&endpoint, self.expected.id, &self.hosts, &self.failed_addrs, credentials)
                .await?;
        match (dialed, &self.credential) {
            (Ok(dialed), _) => Ok(dialed),
            (Err(causes), Some(credential)) if pinned && causes.is_wrong_root() => {
                let (with, command) = (credential.to_string(), credential.create_command());
                Err(BootstrapError::WrongRoot { with, causes: causes.to_string(), command }.into())
            }
            (Err(causes), Some(credential)) if pinned && causes.is_wrong_domain() => {
                Err(BootstrapError::OtherDomain {
                    with: credential.to_string(),
                    trust_domain: self.expected.trust_domain.clone(),
                    causes: causes.to_string(),
                }
                .into())
            }
            (Err(causes), _) => Err(AttemptError::Retry(causes.to_string())),
        }
    }

    /// Opens the stream and checks who welcomes, and when.
    async fn open_stream(
        &self,
        dialed: &DialedGateway,
        workload: Option<WorkloadId>,
    ) -> Result<ControlStream, AttemptError> {
        let opened = ControlStream::open(&dialed.connection, workload).await;
        let stream = opened.map_err(|error| classify_error(error, "be greeted", dialed))?;
        let (found, ours) = (&stream.welcome.cluster, unix_secs(SystemTime::now()));
        if found.id != self.expected.id || found.trust_domain != self.expected.trust_domain {
            return Err(BootstrapError::WrongCluster {
                peer: dialed.peer.clone(),
                found: Box::new(found.clone()),
                expected: self.expected.id.get(),
                expected_domain: self.expected.trust_domain.clone(),
            }
            .into());
        }
        let theirs = stream.welcome.unix_time;
        if !clocks_agree(ours, theirs) {
            return Err(BootstrapError::ClockSkew { peer: dialed.peer.clone(), ours, theirs }.into());
        }
        Ok(stream)
    }
}

/// Refuses a gateway that would pass over what a platform gave this workload.
fn check_evidence_support(
    source: &EvidenceSource,
    gateway: &VersionInfo,
    peer: &str,
) -> Result<(), AttemptError> {
    if gateway.protocol >= source.min_protocol() {
        return Ok(());
    }
    let (release, method) = (&gateway.release, source.method());
    Err(AttemptError::Retry(format!(
        "{peer}: its release, {release}, does not know how to join with {method}: update it, or join with a token"
    )))
}

/// Whether two clocks, in seconds since 1970, are within the slack of certificates.
pub(crate) fn clocks_agree(ours: u64, theirs: u64) -> bool {
    Duration::from_secs(ours.abs_diff(theirs)) <= MAX_CLOCK_SKEW
}

/// Whether another try may succeed after `fault`.
fn classify_error(fault: ControlStreamError, what: &'static str, dialed: &DialedGateway) -> AttemptError {
    let peer = dialed.peer.clone();
    match fault {
        ControlStreamError::Refused(refusal) if !is_transient(&refusal.reason) => {
            let (reason, message) = (refusal.reason, refusal.message);
            AttemptError::Fatal(BootstrapError::Refused { peer, what, reason, message })
        }
        ControlStreamError::Stream(FrameError::Connection(error)) if is_revoked_close(&error) => {
            AttemptError::Fatal(BootstrapError::Revoked { cause: close_reason_text(&error) })
        }
        ControlStreamError::Stream(error) if is_fatal_close(error.reason()) => {
            let (reason, message) = (error.reason().to_owned(), error.to_string());
            AttemptError::Fatal(BootstrapError::Refused { peer, what, reason, message })
        }
        ControlStreamError::Stream(error) if error.reason() == "tls-failed" => AttemptError::Retry(format!(
            "{peer}: {error}; if the cluster was rebuilt, delete the state folder and give a new token"
        )),
        fault => AttemptError::Retry(format!("{peer}: {fault}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_may_differ_by_the_slack_of_certificates() {
        assert!(clocks_agree(1_000, 1_300) && clocks_agree(1_300, 1_000));
        assert!(!clocks_agree(1_000, 1_301) && !clocks_agree(0, u64::MAX));
    }
}
