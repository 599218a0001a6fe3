//! Counts and limits sidecar control connections and connections without a certificate.

use super::SessionMetrics;
use causeway_model::{SpiffeId, WorkloadId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of sidecar control connections. Each sidecar connects to two gateways.
pub const MAX_SESSIONS: usize = 120_000;
/// Maximum number of connections without a certificate, on any protocol. Counted separately so that
/// they cannot lock out authenticated clients.
pub const MAX_ANONYMOUS: usize = 10_000;
/// Maximum per SPIFFE ID, which thousands of workloads may share. Applies from
/// [`IDENTITY_LIMIT_THRESHOLD`] connections in total.
const MAX_PER_IDENTITY: usize = 60_000;
/// Total at which the per-identity limit starts to apply. Below it, workloads that all share one
/// identity can reattach after losing a gateway. The rest is reserved for other identities.
const IDENTITY_LIMIT_THRESHOLD: usize = 100_000;
/// Maximum per workload. It needs one, plus another until a lost one times out after 4 s.
const MAX_PER_WORKLOAD: usize = 8;

/// Why a control connection is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum ConnectionLimitError {
    /// The gateway has too many control connections.
    #[error(
        "this gateway has {open} control connections, the limit is {MAX_SESSIONS}: use another \
         gateway, or add one"
    )]
    Total { open: usize },
    /// Too many connections have no certificate.
    #[error(
        "this gateway has {open} connections without a certificate, the limit is {MAX_ANONYMOUS}: \
         retry the join in a moment"
    )]
    Anonymous { open: usize },
    /// One identity has too many connections.
    #[error(
        "{identity} has {open} control connections to this gateway, the limit is \
         {MAX_PER_IDENTITY} once there are {IDENTITY_LIMIT_THRESHOLD} in total: use another \
         gateway, or give its workloads separate identities"
    )]
    Identity { identity: SpiffeId, open: usize },
    /// One workload has too many connections.
    #[error(
        "workload {workload} of {identity} has {open} control connections to this gateway, the \
         limit is {MAX_PER_WORKLOAD}: close the unused ones"
    )]
    Workload { identity: SpiffeId, workload: WorkloadId, open: usize },
}

/// Numbers of open control and anonymous connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCounts {
    anonymous: usize,
    authenticated: usize,
    identities: BTreeMap<SpiffeId, usize>,
}

impl ConnectionCounts {
    /// Adds a control connection of `identity`.
    pub(super) fn open(&mut self, identity: &SpiffeId) -> Result<(), ConnectionLimitError> {
        let open = self.authenticated;
        if open >= MAX_SESSIONS {
            return Err(ConnectionLimitError::Total { open });
        }
        let of_identity = self.identities.get(identity).copied().unwrap_or(0);
        if open >= IDENTITY_LIMIT_THRESHOLD && of_identity >= MAX_PER_IDENTITY {
            return Err(ConnectionLimitError::Identity {
                identity: identity.clone(),
                open: of_identity,
            });
        }
        self.authenticated += 1;
        self.identities.insert(identity.clone(), of_identity + 1);
        Ok(())
    }

    /// Removes a control connection of `identity`.
    pub(super) fn close(&mut self, identity: &SpiffeId) {
        let Some(count) = self.identities.get_mut(identity) else { return };
        *count -= 1;
        self.authenticated -= 1;
        if *count == 0 {
            self.identities.remove(identity);
        }
    }

    /// Adds an anonymous connection.
    pub(super) fn open_anonymous(&mut self) -> Result<(), ConnectionLimitError> {
        if self.anonymous >= MAX_ANONYMOUS {
            return Err(ConnectionLimitError::Anonymous { open: self.anonymous });
        }
        self.anonymous += 1;
        Ok(())
    }

    /// Removes an anonymous connection.
    pub(super) fn close_anonymous(&mut self) {
        self.anonymous = self.anonymous.saturating_sub(1);
    }

    /// Number of open control connections.
    pub(super) fn len(&self) -> usize {
        self.authenticated
    }

    /// Number of open anonymous connections.
    pub(super) fn anonymous(&self) -> usize {
        self.anonymous
    }
}

/// Checks that `workload`, with `open` control connections, may open another.
pub(super) fn check_workload(
    identity: &SpiffeId,
    workload: WorkloadId,
    open: usize,
) -> Result<(), ConnectionLimitError> {
    if open < MAX_PER_WORKLOAD {
        return Ok(());
    }
    Err(ConnectionLimitError::Workload { identity: identity.clone(), workload, open })
}

/// Admits connections up to the limits.
pub struct ControlConnections {
    metrics: Arc<SessionMetrics>,
    counts: Mutex<ConnectionCounts>,
}

impl ControlConnections {
    pub(super) fn new(metrics: Arc<SessionMetrics>) -> Self {
        Self { counts: Mutex::default(), metrics }
    }

    /// Counts a control connection of `identity` until the guard is dropped.
    pub fn open_session(
        self: &Arc<Self>,
        identity: SpiffeId,
    ) -> Result<SessionGuard, ConnectionLimitError> {
        self.update(|counts| counts.open(&identity))?;
        Ok(SessionGuard { limits: self.clone(), identity: Some(identity) })
    }

    /// Counts a connection without a certificate, on any protocol, until the guard is dropped.
    pub fn open_anonymous(self: &Arc<Self>) -> Result<SessionGuard, ConnectionLimitError> {
        self.update(ConnectionCounts::open_anonymous)?;
        Ok(SessionGuard { limits: self.clone(), identity: None })
    }

    fn update<T>(&self, change: impl FnOnce(&mut ConnectionCounts) -> T) -> T {
        let mut counts = self.counts.lock();
        let result = change(&mut counts);
        let count = |open| i64::try_from(open).unwrap_or(i64::MAX);
        self.metrics.control_connections.set(count(counts.len()));
        self.metrics.stranger_connections.set(count(counts.anonymous()));
        result
    }
}

/// Counts a connection until dropped.
pub struct SessionGuard {
    limits: Arc<ControlConnections>,
    /// `None` without a certificate.
    identity: Option<SpiffeId>,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.limits.update(|counts| match &self.identity {
            Some(identity) => counts.close(identity),
            None => counts.close_anonymous(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(account: usize) -> SpiffeId {
        format!("spiffe://iad.mesh/ns/shop/sa/a{account}").parse().unwrap()
    }

    fn fill(mut open: impl FnMut() -> Result<(), ConnectionLimitError>) -> (usize, String) {
        let mut opened = 0;
        loop {
            match open() {
                Ok(()) => opened += 1,
                Err(refused) => return (opened, refused.to_string()),
            }
        }
    }

    #[test]
    fn anonymous_connections_do_not_block_sidecars() {
        let mut sessions = ConnectionCounts::default();
        let (anonymous, refused) = fill(|| sessions.open_anonymous());
        assert_eq!(anonymous, MAX_ANONYMOUS);
        assert!(
            refused.contains("10000 connections without a certificate, the limit is 10000"),
            "{refused}"
        );
        for account in 0..MAX_SESSIONS / 1_000 {
            (0..1_000).for_each(|_| sessions.open(&id(account)).unwrap());
        }
        let (more, refused) = fill(|| sessions.open(&id(77)));
        assert_eq!((more, sessions.len(), sessions.anonymous()), (0, MAX_SESSIONS, MAX_ANONYMOUS));
        assert!(refused.contains("120000 control connections, the limit is 120000"), "{refused}");
    }

    /// 50,000 workloads of one identity lose one of their two gateways.
    #[test]
    fn one_identity_can_reattach_and_leaves_room_for_others() {
        let mut sessions = ConnectionCounts::default();
        let (first, refused) = fill(|| sessions.open(&id(1)));
        assert_eq!(first, IDENTITY_LIMIT_THRESHOLD);
        assert!(refused.contains("sa/a1 has 100000 control connections"), "{refused}");
        let (second, refused) = fill(|| sessions.open(&id(2)));
        assert_eq!(second, MAX_SESSIONS - IDENTITY_LIMIT_THRESHOLD);
        assert!(refused.contains("120000 control connections, the limit is 120000"), "{refused}");
    }

    #[test]
    fn the_per_identity_limit_applies_on_a_busy_gateway() {
        let mut sessions = ConnectionCounts::default();
        for account in 2..12 {
            (0..5_000).for_each(|_| sessions.open(&id(account)).unwrap());
        }
        let (first, refused) = fill(|| sessions.open(&id(1)));
        assert_eq!(first, MAX_PER_IDENTITY);
        assert!(refused.contains("sa/a1 has 60000 control connections"), "{refused}");
        assert_eq!(sessions.open(&id(2)), Ok(()));
    }

    #[test]
    fn closing_frees_the_slot_and_the_entry() {
        let mut sessions = ConnectionCounts::default();
        sessions.open_anonymous().unwrap();
        for account in [1, 1, 2] {
            sessions.open(&id(account)).unwrap();
        }
        assert_eq!((sessions.len(), sessions.anonymous()), (3, 1));
        sessions.close_anonymous();
        for account in [1, 1, 2] {
            sessions.close(&id(account));
        }
        assert_eq!((sessions.len(), sessions.anonymous(), sessions.identities.len()), (0, 0, 0));
        sessions.close_anonymous();
        sessions.close(&id(1));
        assert_eq!((sessions.len(), sessions.anonymous()), (0, 0));
    }

    #[test]
    fn the_limit_per_workload_is_named_in_the_refusal() {
        let identity = id(1);
        let workload = WorkloadId(7);
        assert_eq!(check_workload(&identity, workload, MAX_PER_WORKLOAD - 1), Ok(()));
        let text = check_workload(&identity, workload, MAX_PER_WORKLOAD).unwrap_err().to_string();
        for part in ["workload 0000000000000007", "sa/a1", "has 8 control", "the limit is 8"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
