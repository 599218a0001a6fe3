//! The join and attach requests, sent over direct QUIC connections without the overlay.

use super::dial::{self, DialAuth, DialedGateway, FailedAddresses};
use super::preflight::svid_expired_error;
use super::{ExpectedCluster, issued_svid};
use crate::config::WorkloadConfig;
use crate::control_stream::{ControlStream, ControlStreamError};
use crate::credential::{EvidenceSource, JoinCredential};
use crate::error::{AttemptError, BootstrapError};
use crate::refusal::{is_fatal_close, is_transient};
use crate::store::{GatewayOrigin, IncarnationError, Incarnations, Succession};
use crate::trust_bundles::merge_revocations;
use causeway_identity::{
    BundleStore, IdentityError, KeyPair, MAX_CLOCK_SKEW, ServerRule, SvidSource, TrustBundle,
};
use causeway_model::{
    ClusterFacts, HostPort, NodeId, ReasonCode, Revision, ServiceName, WorkloadId,
};
use causeway_runtime::clock::unix_secs;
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
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime};

/// The result of a successful join.
pub(crate) struct JoinOutcome {
    pub(crate) cluster: ClusterFacts,
    /// Whether a pinned root was already trusted. If not, the saved trust revision no longer
    /// applies.
    pub(crate) trusted_before: bool,
}

/// The result of a successful attach.
pub(crate) struct AttachOutcome {
    pub(crate) cluster: ClusterFacts,
    pub(crate) origin: GatewayOrigin,
    pub(crate) attached: Attached,
}

impl From<IncarnationError> for AttemptError {
    fn from(error: IncarnationError) -> Self {
        Self::Retry(error.to_string())
    }
}

/// Joins and attaches a sidecar. All attempts use the same key, so a gateway can recognize a retry
/// after a lost response.
pub(crate) struct Enroller {
    expected: ExpectedCluster,
    credential: Option<JoinCredential>,
    /// The services that the workload will serve.
    serves: Vec<ServiceName>,
    hosts: Vec<HostPort>,
    failed_addrs: FailedAddresses,
    /// The gateway of the last successful attach.
    gateway: Option<NodeId>,
    key: KeyPair,
    svid: Option<SvidSource>,
    /// The SVID was revoked and must be replaced even though it has not expired.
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

    pub(crate) fn bundles(&self) -> &BundleStore {
        &self.bundles
    }

    /// The SVID, once the sidecar has one.
    pub(crate) fn svid(&self) -> Result<SvidSource, BootstrapError> {
        self.svid.clone().ok_or(BootstrapError::NoToken { state_dir: None })
    }

    pub(crate) fn has_credential(&self) -> bool {
        self.credential.is_some()
    }

    /// Makes the next attempt rejoin with `key` after a revocation. The old key is not reused
    /// because it may be what was revoked.
    pub(crate) fn rejoin_with_key(&mut self, key: KeyPair) {
        self.key = key;
        self.revoked = true;
    }

    /// Like [`Enroller::rejoin_with_key`], but the credential may yield a different identity, as on
    /// first start.
    pub(crate) fn forget_identity(&mut self, key: KeyPair) {
        self.key = key;
        self.svid = None;
    }

    /// Whether the SVID is missing, expired or revoked.
    pub(crate) fn needs_to_join(&self) -> bool {
        let now = SystemTime::now();
        self.revoked
            || self.svid.as_ref().is_none_or(|svid| svid.current().expires_in(now).is_zero())
    }

    /// Replaces the addresses to dial with those of `gateways` and of the credential.
    pub(crate) fn set_hosts(&mut self, gateways: &[causeway_model::GatewayFacts]) {
        let pin = self.credential.as_ref().map(JoinCredential::pin);
        let hosts = dial::hosts(gateways, pin.as_ref());
        if !hosts.is_empty() {
            self.hosts = hosts;
        }
    }

    /// Releases the UDP port until it is needed again.
    pub(crate) fn close(&mut self) {
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.close(CloseCode::Done, "");
        }
    }

    /// Joins with the credential. Returns `None` if the current SVID is still valid.
    pub(crate) async fn join_if_needed(
        &mut self,
        incarnations: &Incarnations,
    ) -> Result<Option<JoinOutcome>, AttemptError> {
        if !self.needs_to_join() {
            return Ok(None);
        }
        let credential = self.credential.clone().ok_or_else(|| match &self.svid {
            Some(svid) => svid_expired_error(&svid.current(), None),
            None => BootstrapError::NoToken { state_dir: None },
        })?;
        let roots = credential.pin().roots;
        let trust_domain = self.expected.trust_domain.clone();
        let rule = ServerRule::Pinned { roots: roots.clone(), trust_domain };
        let dialed = self.dial(rule).await?;
        let outcome = self.join(&credential, &dialed, incarnations).await;
        self.finish_attempt(&dialed, &outcome);
        let (cluster, issued) = outcome?;
        let key = self.key.clone();
        let domain = &self.expected.trust_domain;
        let verified =
            issued_svid::verify_issued(issued, key, domain, Some(&roots), SystemTime::now());
        let (svid, bundle) = verified.map_err(|cause| BootstrapError::InvalidSvid {
            peer: dialed.peer.clone(),
            cause: cause.to_string(),
        })?;
        let other = self.svid.as_ref().map(SvidSource::current).filter(|old| old.id() != svid.id());
        if let Some(old) = other {
            let cause = format!(
                "{credential} grants the identity {}, but this sidecar is {}",
                svid.id(),
                old.id()
            );
            return Err(BootstrapError::InvalidSvid { peer: dialed.peer, cause }.into());
        }
        let trusted_before = self.trust_bundle(bundle, &roots)?;
        self.revoked = false;
        tracing::info!(id = %svid.id(), cluster = %cluster.name, with = %credential, "joined");
        match &self.svid {
            Some(source) => source.replace(svid),
            None => self.svid = Some(SvidSource::new(svid)),
        }
        Ok(Some(JoinOutcome { cluster, trusted_before }))
    }

    /// Trusts the bundle that came with an SVID. Returns whether a pinned root was already trusted.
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
        incarnations: &Incarnations,
    ) -> Result<(ClusterFacts, Issued), AttemptError> {
        let mut stream = self.open_stream(dialed, None).await?;
        incarnations.check(&stream.origin())?;
        let csr = self.key.csr()?;
        let response = match credential {
            JoinCredential::Token(token) => {
                let bound_to = exporter(&dialed.connection, EXPORTER_LABEL, b"")?;
                let proof = join_proof(&token.core.verifier(), &bound_to, &csr);
                stream
                    .request("join", |request| {
                        Join { request, token: token.core.id, proof, csr }.into()
                    })
                    .await
            }
            JoinCredential::Platform(platform) => {
                let source = &platform.source;
                let version = &stream.welcome.version;
                check_evidence_support(source, version, &dialed.peer)?;
                let bound_to = exporter(&dialed.connection, EXPORTER_LABEL, b"")?;
                let evidence = source.evidence(&instance_challenge(&bound_to, &csr)).await?;
                let method = source.method().to_owned();
                let services = self.serves.clone();
                let build = |request| Attest { request, method, evidence, csr, services }.into();
                stream.request("join", build).await
            }
        };
        let failed = |error| classify_error(error, "join", dialed);
        match response.map_err(failed)? {
            ToSidecar::Issued(issued) => Ok((stream.welcome.cluster, issued)),
            _ => Err(failed(ControlStreamError::Protocol("unexpected response to join"))),
        }
    }

    /// The gateway of the last successful attach.
    pub(crate) fn gateway(&self) -> Option<NodeId> {
        self.gateway
    }

    /// Requests a workload id and keys. Pass `workload` to keep an existing id. `trust` is the
    /// revision of the sidecar's trust bundles.
    pub(crate) async fn attach(
        &mut self,
        mut workload: Option<WorkloadId>,
        incarnations: &Incarnations,
        trust: Revision,
    ) -> Result<AttachOutcome, AttemptError> {
        loop {
            let rule = ServerRule::GatewayOf(self.expected.trust_domain.clone());
            let dialed = self.dial(rule).await?;
            // failing here makes the next attempt prefer other addresses
            let step = self.request_attach(&dialed, workload, incarnations, trust).await;
            self.finish_attempt(&dialed, &step);
            match step? {
                ControlFlow::Continue(id) => workload = Some(id),
                ControlFlow::Break(outcome) => {
                    self.gateway = Some(outcome.origin.node);
                    return Ok(outcome);
                }
            }
        }
    }

    /// Continues with the new workload id if the gateway's revision is needed, which it only sends
    /// to a sidecar that has one.
    async fn request_attach(
        &self,
        dialed: &DialedGateway,
        workload: Option<WorkloadId>,
        incarnations: &Incarnations,
        trust: Revision,
    ) -> Result<ControlFlow<AttachOutcome, WorkloadId>, AttemptError> {
        let mut stream = self.open_stream(dialed, workload).await?;
        let origin = stream.origin();
        let failed = |error| classify_error(error, "attach", dialed);
        let violation = |text| failed(ControlStreamError::Protocol(text));
        let response = stream.request("attach", |request| Attach { request }.into()).await;
        if response.is_err() {
            // the refusal of a replaced registry is not final
            incarnations.check(&origin)?;
        }
        let ToSidecar::Attached(attached) = response.map_err(failed)? else {
            return Err(violation("unexpected response to attach"));
        };
        if attached.cid_keys.is_empty() {
            return Err(violation("the attach response has no keys"));
        }
        if incarnations.classify(&origin, &attached.gateways)? == Succession::New
            && incarnations.may_be_survivor(&origin, trust)
        {
            if workload.is_none() {
                return Ok(ControlFlow::Continue(attached.workload));
            }
            if stream.trust_revision < Some(trust) {
                return Err(IncarnationError::Replaced(origin.node).into());
            }
        }
        Ok(ControlFlow::Break(AttachOutcome { cluster: stream.welcome.cluster, origin, attached }))
    }

    /// Closes the connection and records whether the request to this address succeeded.
    fn finish_attempt<T>(&mut self, dialed: &DialedGateway, outcome: &Result<T, AttemptError>) {
        close(&dialed.connection, CloseCode::Done, "");
        match outcome {
            Ok(_) => self.failed_addrs.remove(dialed.addr),
            Err(_) => self.failed_addrs.record(dialed.addr),
        }
    }

    async fn dial(&mut self, rule: ServerRule) -> Result<DialedGateway, AttemptError> {
        let endpoint = match &self.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => self.endpoint.insert(BootstrapEndpoint::bind(self.ip, &self.settings)?).clone(),
        };
        // only a join uses the pinned roots, and it must not present the SVID that it replaces
        let pinned = matches!(rule, ServerRule::Pinned { .. });
        let svid = if pinned { None } else { self.svid.as_ref() };
        let credentials = DialAuth { rule, bundles: &self.bundles, svid };
        let dialed = dial::connect_any(
            &endpoint,
            self.expected.id,
            &self.hosts,
            &self.failed_addrs,
            credentials,
        )
        .await?;
        match (dialed, &self.credential) {
            (Ok(dialed), _) => Ok(dialed),
            (Err(causes), Some(credential)) if pinned && causes.is_wrong_root() => {
                let with = credential.to_string();
                let command = credential.create_command();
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
            (Err(causes), _) if causes.is_overloaded => {
                Err(AttemptError::Overloaded(causes.to_string()))
            }
            (Err(causes), _) => Err(AttemptError::Retry(causes.to_string())),
        }
    }

    /// Opens the control stream and checks the gateway's cluster and clock.
    async fn open_stream(
        &self,
        dialed: &DialedGateway,
        workload: Option<WorkloadId>,
    ) -> Result<ControlStream, AttemptError> {
        let opened = ControlStream::open(&dialed.connection, workload).await;
        let stream =
            opened.map_err(|error| classify_error(error, "accept the connection", dialed))?;
        let found = &stream.welcome.cluster;
        let ours = unix_secs(SystemTime::now());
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
            return Err(
                BootstrapError::ClockSkew { peer: dialed.peer.clone(), ours, theirs }.into()
            );
        }
        Ok(stream)
    }
}

/// Rejects a gateway that is too old to support this kind of evidence.
fn check_evidence_support(
    source: &EvidenceSource,
    gateway: &VersionInfo,
    peer: &str,
) -> Result<(), AttemptError> {
    if gateway.protocol >= source.min_protocol() {
        return Ok(());
    }
    let release = &gateway.release;
    let method = source.method();
    Err(AttemptError::Retry(format!(
        "{peer}: release {release} does not support joining with {method}: upgrade the gateway, or \
         join with a token"
    )))
}

/// Whether two Unix timestamps are within the clock skew that certificates allow.
pub(crate) fn clocks_agree(ours: u64, theirs: u64) -> bool {
    Duration::from_secs(ours.abs_diff(theirs)) <= MAX_CLOCK_SKEW
}

/// Classifies an error as retryable or fatal.
fn classify_error(
    error: ControlStreamError,
    what: &'static str,
    dialed: &DialedGateway,
) -> AttemptError {
    let peer = dialed.peer.clone();
    match error {
        ControlStreamError::Refused(refusal)
            if !refusal.reason.known().is_some_and(is_transient) =>
        {
            let reason = refusal.reason;
            let message = refusal.message;
            AttemptError::Fatal(BootstrapError::Refused { peer, what, reason, message })
        }
        ControlStreamError::Stream(FrameError::Connection(error)) if is_revoked_close(&error) => {
            AttemptError::Fatal(BootstrapError::Revoked { cause: close_reason_text(&error) })
        }
        ControlStreamError::Stream(error) if is_fatal_close(error.reason()) => {
            let reason = error.reason().into();
            let message = error.to_string();
            AttemptError::Fatal(BootstrapError::Refused { peer, what, reason, message })
        }
        ControlStreamError::Stream(error) if error.reason() == ReasonCode::TlsFailed => {
            AttemptError::Retry(format!(
                "{peer}: {error}; if the cluster was rebuilt, delete the state directory and use a \
                 new token"
            ))
        }
        error => AttemptError::Retry(format!("{peer}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_may_differ_by_the_certificate_skew_allowance() {
        assert!(clocks_agree(1_000, 1_300) && clocks_agree(1_300, 1_000));
        assert!(!clocks_agree(1_000, 1_301) && !clocks_agree(0, u64::MAX));
    }
}
