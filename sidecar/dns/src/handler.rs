//! Answers DNS queries: immediately if possible, otherwise after a bounded wait.

mod alias;

use crate::config::DnsConfig;
use crate::forward::{DnsForwardResult, DnsForwarder, UpstreamAnswer, is_server_failure};
use crate::metrics::{AnswerSource, DnsMetrics};
use crate::negative_cache::NegativeCache;
use crate::question::{DnsQuestion, DnsTransport, QuestionError};
use crate::reply::{DnsReplyBuilder, ExtendedDnsError, ExtendedErrorCode};
use crate::single_flight::SingleFlight;
use crate::zone::{KubernetesName, ServedZones, ZoneAnswerWriter, ZoneLookup, ZoneNode};
use crate::{MeshNameError, MeshNames, ResolvedVip};
use causeway_model::{Vip, VipName};
use causeway_runtime::logs::enter_span;
use causeway_runtime::{InSpan, log_span};
use hickory_proto::ProtoError;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long to wait for the mesh to resolve the name of a Kubernetes Service.
const KUBERNETES_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// State shared by all tasks of a server.
pub(crate) struct DnsHandler {
    names: Arc<dyn MeshNames>,
    zones: ServedZones,
    writer: ZoneAnswerWriter,
    forwarder: Option<DnsForwarder>,
    negative_cache: NegativeCache,
    in_flight: SingleFlight<VipName, Result<ResolvedVip, MeshNameError>>,
    pending: Arc<Semaphore>,
    question_timeout: Duration,
    /// Whether Kubernetes names resolve to their addresses in the cluster DNS.
    keeps_addresses: bool,
    pub(crate) metrics: DnsMetrics,
}

/// What to do with a message.
#[derive(Debug)]
pub(crate) enum DnsAction {
    /// Send the answer in the output buffer.
    Send,
    /// Send nothing.
    Drop,
    /// Wait for the answer with [`DnsHandler::finish`].
    Wait(Box<PendingQuestion>),
}

/// A query that cannot be answered yet.
#[derive(Debug)]
pub(crate) struct PendingQuestion {
    question: DnsQuestion,
    lookup: DnsLookup,
    started: Instant,
    permit: OwnedSemaphorePermit,
}

/// The lookup that a query needs.
#[derive(Debug)]
enum DnsLookup {
    /// A mesh service.
    Service(VipName),
    /// A mesh service, falling back to an upstream.
    Kubernetes(VipName),
    /// A Kubernetes Service from the upstream, falling back to its virtual address.
    ClusterIp(VipName),
    /// A pod of this service, from the upstream.
    Pod(VipName),
    /// The name of a virtual address.
    Reverse(Vip),
    /// Any other name, from an upstream.
    Other,
}

impl DnsLookup {
    fn source(&self) -> AnswerSource {
        match self {
            Self::Service(_) | Self::Reverse(_) => AnswerSource::Mesh,
            Self::Kubernetes(_) | Self::ClusterIp(_) | Self::Pod(_) | Self::Other => {
                AnswerSource::Forwarded
            }
        }
    }
}

/// The response code of an answer that has been written.
type WrittenCode = Result<ResponseCode, ProtoError>;

/// The result of trying to answer without waiting.
enum ImmediateAnswer {
    Written(WrittenCode),
    Deferred(DnsLookup),
}

fn question_span(question: &DnsQuestion) -> tracing::Span {
    log_span!("dns", query = question.name.to_ascii(), kind = %question.kind)
}

impl DnsHandler {
    pub(crate) fn new(
        config: &DnsConfig,
        upstreams: &[SocketAddr],
        names: Arc<dyn MeshNames>,
        metrics: DnsMetrics,
    ) -> Self {
        Self {
            names,
            zones: ServedZones::new(
                &config.zone,
                config.clusterset,
                config.kubernetes.as_ref(),
                config.vip_range,
            ),
            writer: ZoneAnswerWriter::new(config, !upstreams.is_empty()),
            forwarder: DnsForwarder::new(upstreams, &config.limits, metrics.clone()),
            negative_cache: NegativeCache::new(config.negative_ttl),
            in_flight: SingleFlight::default(),
            pending: Arc::new(Semaphore::new(config.limits.pending)),
            question_timeout: config.limits.question_timeout,
            keeps_addresses: config.captures_addresses && !upstreams.is_empty(),
            metrics,
        }
    }

    pub(crate) fn zones(&self) -> &ServedZones {
        &self.zones
    }

    pub(crate) fn forwarder(&self) -> Option<&DnsForwarder> {
        self.forwarder.as_ref()
    }

    /// Handles a message. With [`DnsAction::Send`], the answer is in `out`.
    pub(crate) fn begin(
        &self,
        packet: &[u8],
        transport: DnsTransport,
        out: &mut Vec<u8>,
    ) -> DnsAction {
        let started = Instant::now();
        let question = match DnsQuestion::read(packet, transport) {
            Ok(question) => question,
            Err(QuestionError::Drop) => return DnsAction::Drop,
            Err(QuestionError::Code(question, code)) => {
                return self.to_action(self.refuse(&question, code, None, out));
            }
        };
        let _span = enter_span(&|| question_span(&question));
        let ours = self.zones.find(&question.name);
        let source = if ours.is_some() { AnswerSource::Mesh } else { AnswerSource::Forwarded };
        self.metrics.count_question(source, question.kind);
        let known = match ours {
            Some((zone, owner)) => match self.look_up(owner) {
                Ok(found) => {
                    ImmediateAnswer::Written(self.writer.write(&question, zone, &found, out))
                }
                Err(lookup) => ImmediateAnswer::Deferred(lookup),
            },
            None => match self.look_up_kubernetes(&question, out) {
                Some(known) => known,
                None => self.look_up_other(&question, out),
            },
        };
        match known {
            ImmediateAnswer::Written(result) => {
                tracing::debug!(?result, ?source, "answered from local state");
                self.metrics.observe_latency(source, started.elapsed());
                self.to_action(result)
            }
            ImmediateAnswer::Deferred(lookup) => self.wait(question, lookup, started, out),
        }
    }

    /// Resolves a name in a mesh zone from local state, or returns the lookup that it needs.
    fn look_up(&self, owner: ZoneNode) -> Result<ZoneLookup, DnsLookup> {
        match owner {
            ZoneNode::Reverse(vip) => self
                .names
                .name_of(vip)
                .map(|name| self.reverse(Ok(name)))
                .ok_or(DnsLookup::Reverse(vip)),
            ZoneNode::Service(name, ports) => match self.names.cached(&name) {
                Some(resolved) => Ok(ZoneLookup::Service(Ok(resolved), ports)),
                None if self.is_cached_as_unknown(&name) => {
                    Ok(ZoneLookup::Service(Err(MeshNameError::Unknown), ports))
                }
                None => Err(DnsLookup::Service(name)),
            },
            owner => Ok(ZoneLookup::Fixed(owner)),
        }
    }

    fn reverse(&self, name: Result<VipName, MeshNameError>) -> ZoneLookup {
        match name {
            Ok(name) if name.is_member() => {
                let member = self.names.member_of(&name);
                ZoneLookup::ReverseMember(name, member)
            }
            other => ZoneLookup::Reverse(other),
        }
    }

    /// Resolves a name in the Kubernetes cluster domain; `None` if it is simply forwarded.
    fn look_up_kubernetes(
        &self,
        question: &DnsQuestion,
        out: &mut Vec<u8>,
    ) -> Option<ImmediateAnswer> {
        let (zone, name) = self.zones.find_kubernetes(&question.name)?;
        let name = match name {
            KubernetesName::NonExistent => {
                let nothing = ZoneLookup::Fixed(ZoneNode::NonExistent);
                return Some(ImmediateAnswer::Written(
                    self.writer.write(question, zone, &nothing, out),
                ));
            }
            KubernetesName::Service(name) if self.keeps_addresses => {
                self.names.prefetch(&name);
                return Some(self.look_up_cached(question, DnsLookup::ClusterIp(name), out));
            }
            KubernetesName::Service(name) => name,
            KubernetesName::Pod(service) => {
                return self
                    .keeps_addresses
                    .then(|| self.look_up_cached(question, DnsLookup::Pod(service), out));
            }
        };
        if let Some(resolved) = self.names.cached(&name) {
            // A service with the same name in another cluster is not this Kubernetes Service.
            return resolved.is_local.then(|| {
                ImmediateAnswer::Written(self.writer.write(
                    question,
                    zone,
                    &ZoneLookup::Service(Ok(resolved), None),
                    out,
                ))
            });
        }
        (!self.is_cached_as_unknown(&name))
            .then_some(ImmediateAnswer::Deferred(DnsLookup::Kubernetes(name)))
    }

    fn is_cached_as_unknown(&self, name: &VipName) -> bool {
        self.negative_cache.contains(name, Instant::now()) && !self.names.has_appeared(name)
    }

    fn look_up_other(&self, question: &DnsQuestion, out: &mut Vec<u8>) -> ImmediateAnswer {
        let why = match &self.forwarder {
            None => "no upstream resolver is configured",
            Some(forwarder) if forwarder.is_own_probe(question) => {
                "this query is a loop detection probe that came back"
            }
            Some(_) => return self.look_up_cached(question, DnsLookup::Other, out),
        };
        let why = ExtendedDnsError::new(ExtendedErrorCode::Prohibited, why);
        ImmediateAnswer::Written(self.refuse(question, ResponseCode::Refused, Some(&why), out))
    }

    /// Answers from the forwarder's cache, or defers to `lookup`.
    fn look_up_cached(
        &self,
        question: &DnsQuestion,
        lookup: DnsLookup,
        out: &mut Vec<u8>,
    ) -> ImmediateAnswer {
        let cached = self.forwarder.as_ref().and_then(|forwarder| forwarder.cached(question));
        let Some((answer, age)) = cached else { return ImmediateAnswer::Deferred(lookup) };
        let alias = self.find_alias(question, &answer);
        let (answer, age) =
            match alias.map_or(Ok(None), |alias| self.look_up_alias(question, alias, age)) {
                Ok(Some(own)) => (Arc::new(own), 0),
                Ok(None) => {
                    self.observe_host(question, &answer);
                    (answer, age)
                }
                Err(_) => return ImmediateAnswer::Deferred(lookup),
            };
        answer.write(question, age, out);
        ImmediateAnswer::Written(Ok(answer.code()))
    }

    fn wait(
        &self,
        question: DnsQuestion,
        lookup: DnsLookup,
        started: Instant,
        out: &mut Vec<u8>,
    ) -> DnsAction {
        match Arc::clone(&self.pending).try_acquire_owned() {
            Ok(permit) => {
                self.metrics.pending.inc();
                DnsAction::Wait(Box::new(PendingQuestion { question, lookup, started, permit }))
            }
            Err(_) => {
                self.metrics.count_refused("pending");
                let why =
                    ExtendedDnsError::new(ExtendedErrorCode::Other, "too many pending queries");
                self.to_action(self.refuse(&question, ResponseCode::ServFail, Some(&why), out))
            }
        }
    }

    /// Waits for the answer and writes it to `out`. Returns false if there is nothing to send.
    /// Completes within [`crate::DnsLimits::question_timeout`].
    pub(crate) async fn finish(&self, waiting: Box<PendingQuestion>, out: &mut Vec<u8>) -> bool {
        // Keeps these 4 KiB out of the caller's task. Tasks are over-aligned, and glibc does not
        // reuse a freed one between two cache entries, so each entry would cost a whole task.
        Box::pin(self.await_answer(*waiting, out)).await
    }

    async fn await_answer(&self, waiting: PendingQuestion, out: &mut Vec<u8>) -> bool {
        let PendingQuestion { question, lookup, started, permit } = waiting;
        let source = lookup.source();
        let result = async {
            match lookup {
                DnsLookup::Service(name) => self.finish_service(&question, name, out).await,
                DnsLookup::Kubernetes(name) => self.finish_kubernetes(&question, name, out).await,
                DnsLookup::ClusterIp(name) => self.finish_cluster_ip(&question, name, out).await,
                DnsLookup::Pod(service) => {
                    match self.forward(&question, self.question_timeout).await {
                        Ok(answer) => {
                            self.relay_answer(&question, &service, QueriedName::Pod, &answer, out)
                        }
                        Err(why) => self.refuse(&question, ResponseCode::ServFail, Some(&why), out),
                    }
                }
                DnsLookup::Reverse(vip) => self.finish_reverse(&question, vip, out).await,
                DnsLookup::Other => self.finish_other(&question, out).await,
            }
        }
        .in_span(|| question_span(&question))
        .await;
        let _span = enter_span(&|| question_span(&question));
        tracing::debug!(?result, took = ?started.elapsed(), "answered after a lookup");
        drop(permit);
        self.metrics.pending.dec();
        self.metrics.observe_latency(source, started.elapsed());
        matches!(self.to_action(result), DnsAction::Send)
    }

    async fn resolve(
        &self,
        name: VipName,
        timeout: Duration,
    ) -> Result<ResolvedVip, MeshNameError> {
        let resolve =
            self.in_flight.join(name.clone(), async { self.names.resolve(name.clone()).await });
        let resolved = match tokio::time::timeout(timeout, resolve).await {
            Ok(Some(resolved)) => resolved,
            Ok(None) | Err(_) => Err(self.timeout_error(&name.to_string())),
        };
        match &resolved {
            Err(MeshNameError::Unknown) => self.negative_cache.insert(name, Instant::now()),
            Err(MeshNameError::Unavailable(why)) => {
                tracing::debug!(%name, why, "cannot resolve a name")
            }
            Ok(_) => {}
        }
        resolved
    }

    /// Falls back to the cluster DNS if the mesh lacks the service or does not respond in time.
    async fn finish_kubernetes(
        &self,
        question: &DnsQuestion,
        name: VipName,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        let resolved =
            self.resolve(name, KUBERNETES_LOOKUP_TIMEOUT.min(self.question_timeout)).await;
        match (resolved, self.zones.find_kubernetes(&question.name)) {
            (Ok(resolved), Some((zone, _))) if resolved.is_local => {
                self.writer.write(question, zone, &ZoneLookup::Service(Ok(resolved), None), out)
            }
            (resolved, _) => {
                tracing::debug!(error = ?resolved.err(), "no local mesh service: forwarding");
                self.finish_other(question, out).await
            }
        }
    }

    /// Queries the cluster DNS, and falls back to the mesh if that fails.
    async fn finish_cluster_ip(
        &self,
        question: &DnsQuestion,
        name: VipName,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        let for_mesh = KUBERNETES_LOOKUP_TIMEOUT.min(self.question_timeout / 2);
        let forwarded = self.forward(question, self.question_timeout - for_mesh).await;
        if let Ok(answer) = &forwarded
            && !is_server_failure(answer.code())
        {
            return self.relay_answer(question, &name, QueriedName::Service, answer, out);
        }
        tracing::debug!("the cluster DNS failed: asking the mesh");
        let resolved = match self.names.cached(&name) {
            Some(known) => Ok(known),
            None => self.resolve(name, for_mesh).await,
        };
        match (resolved, self.zones.find_kubernetes(&question.name), forwarded) {
            (Ok(resolved), Some((zone, _)), _) if resolved.is_local => {
                self.writer.write(question, zone, &ZoneLookup::Service(Ok(resolved), None), out)
            }
            (_, _, forwarded) => self.pass_on(question, forwarded, out),
        }
    }

    /// Relays the cluster DNS answer for `service` or one of its pods, and reports
    /// the addresses.
    fn relay_answer(
        &self,
        question: &DnsQuestion,
        service: &VipName,
        queried: QueriedName,
        answer: &UpstreamAnswer,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        let ips = answer.addresses();
        if !ips.is_empty() && self.find_alias(question, answer).is_none() {
            // A ClusterIP Service has one address per family, so several addresses must be pods.
            let are_pods = queried == QueriedName::Pod || ips.len() > 1;
            self.names.observe_addresses(service, &ips, are_pods);
        }
        answer.write(question, 0, out);
        Ok(answer.code())
    }

    async fn finish_service(
        &self,
        question: &DnsQuestion,
        name: VipName,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        let resolved = self.resolve(name, self.question_timeout).await;
        match self.zones.find(&question.name) {
            Some((zone, ZoneNode::Service(_, ports))) => {
                self.writer.write(question, zone, &ZoneLookup::Service(resolved, ports), out)
            }
            _ => self.refuse(question, ResponseCode::ServFail, None, out),
        }
    }

    async fn finish_reverse(
        &self,
        question: &DnsQuestion,
        vip: Vip,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        let resolve = tokio::time::timeout(self.question_timeout, self.names.resolve_name_of(vip));
        let name =
            resolve.await.unwrap_or_else(|_| Err(self.timeout_error(&question.name.to_string())));
        match self.zones.find(&question.name) {
            Some((zone, _)) => self.writer.write(question, zone, &self.reverse(name), out),
            None => self.refuse(question, ResponseCode::ServFail, None, out),
        }
    }

    fn timeout_error(&self, what: &str) -> MeshNameError {
        let timeout = self.question_timeout;
        MeshNameError::Unavailable(format!("resolving {what} timed out after {timeout:?}"))
    }

    async fn finish_other(&self, question: &DnsQuestion, out: &mut Vec<u8>) -> WrittenCode {
        if self.forwarder.is_none() {
            return self.refuse(question, ResponseCode::Refused, None, out);
        }
        self.pass_on(question, self.forward(question, self.question_timeout).await, out)
    }

    /// Writes an upstream's answer, or why there is none.
    fn pass_on(
        &self,
        question: &DnsQuestion,
        forwarded: DnsForwardResult,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        match forwarded {
            Ok(answer) => {
                answer.write(question, 0, out);
                Ok(answer.code())
            }
            Err(why) => self.refuse(question, ResponseCode::ServFail, Some(&why), out),
        }
    }

    /// Forwards a query to the upstreams, with a timeout.
    async fn forward(&self, question: &DnsQuestion, timeout: Duration) -> DnsForwardResult {
        let no_answer = |text| ExtendedDnsError::new(ExtendedErrorCode::NoReachableAuthority, text);
        let Some(forwarder) = &self.forwarder else {
            return Err(no_answer("no upstream resolver is configured".to_owned()));
        };
        let late = |_| Err(no_answer(format!("no upstream resolver answered within {timeout:?}")));
        let began = Instant::now();
        let answer =
            tokio::time::timeout(timeout, forwarder.query(question)).await.unwrap_or_else(late)?;
        let left = timeout.saturating_sub(began.elapsed());
        if let Some(alias) = self.find_alias(question, &answer)
            && let Some(own) = Box::pin(self.resolve_alias(question, alias, left)).await
        {
            return Ok(Arc::new(own));
        }
        self.observe_host(question, &answer);
        Ok(answer)
    }

    /// Forwards a query without a client, only to report its answer.
    pub(crate) async fn refresh(&self, question: &DnsQuestion) {
        let _ = self.forward(question, self.question_timeout).await;
    }

    fn observe_host(&self, question: &DnsQuestion, answer: &UpstreamAnswer) {
        let text = |name: &Name| name.to_ascii().trim_end_matches('.').to_ascii_lowercase();
        let (target, ips) = answer.resolution();
        if !ips.is_empty() {
            let target = target.as_ref().map(text);
            self.names.observe_host(&text(&question.name), target.as_deref(), &ips);
        }
    }

    fn refuse(
        &self,
        question: &DnsQuestion,
        code: ResponseCode,
        why: Option<&ExtendedDnsError>,
        out: &mut Vec<u8>,
    ) -> WrittenCode {
        tracing::debug!(?code, why = why.map(|why| why.text.as_str()), "answering with an error");
        DnsReplyBuilder::new(out, question, code, why)?.recursive(self.forwarder.is_some()).finish()
    }

    fn to_action(&self, result: WrittenCode) -> DnsAction {
        match result {
            Ok(code) => {
                self.metrics.count_answer(code);
                DnsAction::Send
            }
            Err(error) => {
                tracing::warn!(%error, "cannot encode a DNS answer");
                DnsAction::Drop
            }
        }
    }
}

impl std::fmt::Debug for DnsHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DnsHandler").field("zones", &self.zones).finish_non_exhaustive()
    }
}

/// What a query in the Kubernetes zone names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueriedName {
    Service,
    Pod,
}

#[cfg(test)]
mod tests;
