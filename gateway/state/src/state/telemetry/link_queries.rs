//! Asks the gateways of linked clusters about the services that they export.

use causeway_forwarder::Forwarder;
use causeway_model::{ClusterId, NodeId};
use causeway_runtime::Tasks;
use causeway_transport::{Connection, FrameReader, FrameWriter};
use causeway_wire::telemetry::bounded_text;
use causeway_wire::telemetry::links::{AskStats, ExportStats, LINK_QUERIES, LinkQuery};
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
/// Maximum number of cached answers.
const MAX_CACHED: usize = 1024;

/// Why a linked cluster gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkQueryError {
    /// The link is in this state.
    #[error("the link is {0}")]
    LinkNotUp(&'static str),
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

type StatsAnswer = Result<Arc<ExportStats>, LinkQueryError>;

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
        let reachable = self.forwarder.reachability();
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

    /// What `cluster` says about the last `seconds` of its exported services. Waits at most
    /// `patience` for a first answer; a later one is kept for the next call.
    pub async fn linked_stats(
        &self,
        cluster: ClusterId,
        seconds: u32,
        patience: Duration,
    ) -> StatsAnswer {
        let mut answers = self.request_stats(self.link_connection(cluster)?, seconds);
        let is_fresh = |answer: &Option<(Instant, StatsAnswer)>| {
            answer.as_ref().is_some_and(|(at, _)| at.elapsed() < MAX_AGE)
        };
        let waited = tokio::time::timeout(patience, answers.wait_for(is_fresh)).await;
        let answer = waited.ok().and_then(|answer| answer.ok()?.clone());
        answer.map_or(Err(LinkQueryError::Timeout), |(_, answer)| answer)
    }

    fn request_stats(
        &self,
        link: LinkConnection,
        seconds: u32,
    ) -> watch::Receiver<Option<(Instant, StatsAnswer)>> {
        let mut all = self.stats.lock();
        if all.len() >= MAX_CACHED {
            all.pop_first();
        }
        let cached = all.entry((link.cluster, seconds)).or_default();
        if cached.asked.is_none_or(|at| at.elapsed() >= REFRESH_AGE) {
            cached.asked = Some(Instant::now());
            let answers = cached.answer.clone();
            self.tasks.spawn("link statistics", async move {
                let answer = match link.ask(AskStats { seconds }.into()).await {
                    Ok(LinkQuery::Stats(stats)) => Ok(Arc::new(stats)),
                    Ok(_) => Err(LinkQueryError::Unsupported),
                    Err(error) => Err(error),
                };
                answers.send_replace(Some((Instant::now(), answer)));
            });
        }
        cached.answer.subscribe()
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

impl LinkConnection {
    /// Sends `question` on a new stream.
    pub async fn open(&self, question: &LinkQuery) -> Option<(FrameWriter, FrameReader)> {
        let (send, receive) = self.connection.open_bi().await.ok()?;
        let mut writer = FrameWriter::new(send);
        writer.send(question).await.ok()?;
        Some((writer, FrameReader::new(receive)))
    }

    /// Sends `question` and reads the answer.
    pub async fn ask(&self, question: LinkQuery) -> Result<LinkQuery, LinkQueryError> {
        let answer = async { self.open(&question).await?.1.next().await.ok()? };
        match tokio::time::timeout(TIMEOUT, answer).await.ok().flatten() {
            Some(LinkQuery::Refused(refusal)) => {
                Err(LinkQueryError::Refused(bounded_text(&refusal.message)))
            }
            answer => answer.ok_or(LinkQueryError::Timeout),
        }
    }
}
