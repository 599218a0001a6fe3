//! Asks the gateways of linked clusters about the services that they export.

use causeway_api::LinkState;
use causeway_forwarder::Forwarder;
use causeway_model::{ClusterId, NodeId, ServiceName};
use causeway_runtime::Tasks;
use causeway_transport::{Connection, FrameReader, FrameWriter};
use causeway_wire::telemetry::links::{
    AskStats, ExportStats, LINK_QUERIES, LinkQuery, MAX_EXPORT_STATS, MAX_STATS_PAGES, link_format,
};
use causeway_wire::telemetry::{TrafficCounts, bounded_text};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// How long a linked gateway may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Statistics older than this are requested again.
const REFRESH_AGE: Duration = Duration::from_secs(2);
/// Until this age, the previous statistics are used in the meantime.
const MAX_AGE: Duration = Duration::from_secs(6);
/// Maximum number of cached answers: four windows for each possible link.
const MAX_CACHED: usize = 4096;

/// Why a linked cluster gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkQueryError {
    /// The link is in this state.
    #[error("the link is {0}")]
    LinkNotUp(LinkState),
    /// The link has no connection.
    #[error("none of its gateways is connected")]
    Unreachable,
    /// Its gateways do not know the question.
    #[error("its gateways run an older release")]
    Unsupported,
    /// The answer did not arrive.
    #[error("its gateway did not answer in time")]
    Timeout,
    /// It refused.
    #[error("{0}")]
    Refused(String),
}

/// A connection to a gateway of a linked cluster.
#[derive(Clone, Debug)]
pub struct LinkConnection {
    /// That cluster.
    pub cluster: ClusterId,
    /// That gateway.
    pub node: NodeId,
    /// The link protocol version in its hello.
    pub protocol: u16,
    /// The connection.
    pub connection: Connection,
}

/// The traffic of the services that a linked cluster exports, without this cluster's calls.
#[derive(Debug)]
pub struct LinkedStats {
    /// The time covered.
    pub seconds: u32,
    /// The services with traffic.
    pub services: Vec<(ServiceName, TrafficCounts)>,
    /// Whether it has more of them than fit into an answer.
    pub is_partial: bool,
}

impl LinkedStats {
    pub(super) fn join(pages: Vec<ExportStats>) -> Self {
        let (seconds, last) =
            pages.last().map_or((0, 0), |page| (page.seconds, page.services.len()));
        let is_partial = last == MAX_EXPORT_STATS || (last > 0 && pages.len() > 1);
        let services = pages.into_iter().flat_map(|page| page.services).collect();
        Self { seconds, services, is_partial }
    }
}

/// The statistics of a linked cluster, or why there are none.
pub type StatsAnswer = Result<Arc<LinkedStats>, LinkQueryError>;

type StatsReceiver = watch::Receiver<Option<(Instant, StatsAnswer)>>;

#[derive(Default)]
struct CachedStats {
    asked: Option<Instant>,
    answer: watch::Sender<Option<(Instant, StatsAnswer)>>,
}

/// The open link connections, and recent answers.
pub struct LinkQueries {
    forwarder: Forwarder,
    tasks: Tasks,

    /// Held during a throughput measurement.
    pub bench: Semaphore,
    connections: Mutex<Vec<LinkConnection>>,
    stats: Mutex<BTreeMap<(ClusterId, u32), CachedStats>>,
}

impl LinkQueries {
    pub(crate) fn new(forwarder: Forwarder, tasks: Tasks) -> Self {
        let (connections, stats) = Default::default();
        Self { forwarder, tasks, bench: Semaphore::new(1), connections, stats }
    }

    /// A connection to a gateway of `cluster` that answers questions, preferably a responsive one.
    pub fn link_connection(&self, cluster: ClusterId) -> Result<LinkConnection, LinkQueryError> {
        self.best_connection(cluster, &self.forwarder.reachability())
    }

    fn best_connection(
        &self,
        cluster: ClusterId,
        reachable: &BTreeMap<(ClusterId, NodeId), bool>,
    ) -> Result<LinkConnection, LinkQueryError> {
        let connections = self.connections.lock();
        let open = connections
            .iter()
            .filter(|link| link.cluster == cluster && link.connection.close_reason().is_none());
        let best = open.max_by_key(|link| {
            (reachable.get(&(cluster, link.node)) == Some(&true), link.protocol >= LINK_QUERIES)
        });
        match best.ok_or(LinkQueryError::Unreachable)? {
            link if link.protocol < LINK_QUERIES => Err(LinkQueryError::Unsupported),
            link => Ok(link.clone()),
        }
    }

    /// What `clusters` say about the last `seconds` of their exported services. Waits until a
    /// question is `patience` old; a later answer is kept for the next call.
    pub async fn linked_stats(
        &self,
        clusters: Vec<ClusterId>,
        seconds: u32,
        patience: Duration,
    ) -> BTreeMap<ClusterId, StatsAnswer> {
        let reachable = self.forwarder.reachability();
        let mut requests = Vec::new();
        for cluster in clusters {
            let link = self.best_connection(cluster, &reachable);
            requests.push((cluster, link.map(|link| self.request_stats(link, seconds))));
        }
        let mut answers = BTreeMap::new();
        for (cluster, request) in requests {
            let answer = match request {
                Ok((asked, receiver)) => fresh_answer(receiver, asked + patience).await,
                Err(error) => Err(error),
            };
            answers.insert(cluster, answer);
        }
        answers
    }

    /// Asks unless that was done recently, and returns when it was.
    fn request_stats(&self, link: LinkConnection, seconds: u32) -> (Instant, StatsReceiver) {
        let mut all = self.stats.lock();
        let key = (link.cluster, seconds);
        let now = Instant::now();
        if all.len() >= MAX_CACHED && !all.contains_key(&key) {
            all.pop_first();
        }
        let cached = all.entry(key).or_default();
        if cached.asked.is_none_or(|at| at.elapsed() >= REFRESH_AGE) {
            cached.asked = Some(now);
            let answers = cached.answer.clone();
            self.tasks.spawn("link statistics", async move {
                let answer = tokio::time::timeout(TIMEOUT, link.ask_stats(seconds)).await;
                let answer = answer.unwrap_or(Err(LinkQueryError::Timeout));
                answers.send_replace(Some((Instant::now(), answer)));
            });
        }
        (cached.asked.unwrap_or(now), cached.answer.subscribe())
    }

    /// Uses `link` for questions until it is closed.
    pub fn register(&self, link: LinkConnection) {
        self.expire();
        self.connections.lock().push(link);
    }

    pub(super) fn expire(&self) {
        self.connections.lock().retain(|link| link.connection.close_reason().is_none());
        self.stats.lock().retain(|_, cached| cached.asked.is_some_and(|at| at.elapsed() < MAX_AGE));
    }
}

async fn fresh_answer(mut answers: StatsReceiver, deadline: Instant) -> StatsAnswer {
    let is_fresh = |answer: &Option<(Instant, StatsAnswer)>| {
        answer.as_ref().is_some_and(|(at, _)| at.elapsed() < MAX_AGE)
    };
    drop(tokio::time::timeout_at(deadline.into(), answers.wait_for(is_fresh)).await);
    // Read again: a task that has used up its budget times out even if the answer is there.
    let answer = Some(answers.borrow().clone()).filter(is_fresh).flatten();
    answer.map_or(Err(LinkQueryError::Timeout), |(_, answer)| answer)
}

impl LinkConnection {
    /// Sends `question` on a new stream.
    pub async fn open(&self, question: &LinkQuery) -> Option<(FrameWriter, FrameReader)> {
        let (send, receive) = self
            .connection
            .open_bi()
            .await
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot query a linked cluster");
            })
            .ok()?;
        let mut writer = FrameWriter::new(send);
        writer
            .send_in(link_format(self.protocol), question)
            .await
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot query a linked cluster");
            })
            .ok()?;
        Some((writer, FrameReader::new(receive)))
    }

    async fn ask_stats(&self, seconds: u32) -> StatsAnswer {
        let question = AskStats { seconds }.into();
        let (_writer, mut reader) = self.open(&question).await.ok_or(LinkQueryError::Timeout)?;
        let mut pages = Vec::new();
        while pages.len() <= MAX_STATS_PAGES {
            match reader.next().await {
                Ok(Some(LinkQuery::Stats(page))) => pages.push(page),
                Ok(None) if !pages.is_empty() => break,
                Ok(Some(LinkQuery::Refused(refusal))) => {
                    return Err(LinkQueryError::Refused(bounded_text(&refusal.message)));
                }
                Ok(Some(_)) => return Err(LinkQueryError::Unsupported),
                Ok(None) => return Err(LinkQueryError::Timeout),
                Err(error) => {
                    tracing::debug!(%error, "cannot read an answer");
                    return Err(LinkQueryError::Timeout);
                }
            }
        }
        Ok(Arc::new(LinkedStats::join(pages)))
    }

    /// Sends `question` and reads the answer.
    pub async fn ask(&self, question: LinkQuery) -> Result<LinkQuery, LinkQueryError> {
        let answer = async {
            let (_writer, mut reader) = self.open(&question).await?;
            reader
                .next()
                .await
                .inspect_err(|error| {
                    tracing::debug!(%error, "cannot read an answer");
                })
                .ok()?
        };
        match tokio::time::timeout(TIMEOUT, answer).await.ok().flatten() {
            Some(LinkQuery::Refused(refusal)) => {
                Err(LinkQueryError::Refused(bounded_text(&refusal.message)))
            }
            answer => answer.ok_or(LinkQueryError::Timeout),
        }
    }
}
