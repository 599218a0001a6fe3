//! The calls of a leadership transfer. Members of release 0.1 get an ordinary election instead.

use super::RaftClient;
use crate::call_error::RaftCallError;
use crate::format::{EntryId, StoredVote};
use crate::message::{RaftVoteReply, RaftVoteRequest, TransferRequest};
use causeway_wire::peer::RegistryMethod;
use std::time::Duration;

/// Extra wait beyond the lease, for messages still in flight.
const LEASE_MARGIN: Duration = Duration::from_millis(30);

impl RaftClient {
    /// Asks the member to succeed `leader`, whose log ends at `last`.
    pub(super) async fn request_takeover(
        &self,
        leader: StoredVote,
        last: Option<EntryId>,
    ) -> Result<(), RaftCallError> {
        let lease = self.shared.lease;
        let request = TransferRequest::TakeOver { disk: self.member.disk, leader, last };
        let asked = self.call(RegistryMethod::Elect, leader.term, &request, lease).await;
        if !asked.as_ref().is_err_and(RaftCallError::is_malformed) {
            return asked;
        }
        // an ordinary election succeeds only after the lease has expired on the voters
        tokio::time::sleep(lease + LEASE_MARGIN).await;
        tracing::debug!(?asked, "repeating the election request");
        self.call(RegistryMethod::Elect, leader.term, &(), lease).await
    }

    /// Requests the member's vote, as the chosen successor of `leader` if there is one.
    pub(super) async fn request_vote(
        &self,
        request: RaftVoteRequest,
        leader: Option<StoredVote>,
    ) -> Result<RaftVoteReply, RaftCallError> {
        let term = request.ballot.term;
        let timeout = self.shared.lease;
        if let Some(leader) = leader {
            let request = TransferRequest::Vote { request, leader };
            match self.call(RegistryMethod::Elect, term, &request, timeout).await {
                Err(error) if error.is_malformed() => {}
                voted => return voted,
            }
        }
        self.call(RegistryMethod::Vote, term, &request, timeout).await
    }
}
