//! Handles a sidecar that has newer revisions than this gateway has sent.
//!
//! Either the replica lags, or the revisions are not from this registry: earlier releases kept them
//! when a cluster was rebuilt, and restoring its disks loses them. Only the leader can tell.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_model::Revision;
use causeway_wire::control::{NewerRevisions, UnknownRevision};
use std::time::Instant;

impl SidecarSession<'_> {
    /// Does not wait for the leader, because the sidecar repeats its report.
    pub(super) async fn handle_newer_revisions(
        &mut self,
        report: NewerRevisions,
    ) -> Result<(), SidecarSessionError> {
        let NewerRevisions { policies, trust, mut services } = report;
        let reported = [policies, trust];
        self.ahead_since.take_if(|(earlier, _)| *earlier != reported);
        let (_, since) = *self.ahead_since.get_or_insert((reported, Instant::now()));
        let is_current = self.state.missed_policies.has_all_before(since);
        let catalog = self.state.replica.catalog();
        let lacks_policies = catalog.revision() < policies;
        let lacks_trust = catalog.trust_revision() < trust;
        if (lacks_policies || lacks_trust) && !is_current {
            let own = self.protected_names();
            services.retain(|service| lacks_policies && self.registered && own.contains(service));
            self.state.missed_policies.report(policies, services);
            return Ok(());
        }
        self.ahead_since = None;
        if lacks_trust {
            self.send_unknown_revision(trust).await?;
            self.sent.forget_trust();
            self.send_cluster().await?;
        }
        if lacks_policies {
            self.send_unknown_revision(policies).await?;
        }
        self.sent.forget_access_revision();
        self.sent_edges.forget_revisions();
        self.sent.forget_exports();
        self.send_access_policies().await?;
        self.send_exports().await?;
        self.resend_routes().await
    }

    async fn send_unknown_revision(
        &mut self,
        revision: Revision,
    ) -> Result<(), SidecarSessionError> {
        tracing::debug!(%revision, "the sidecar has a revision from another registry");
        self.out.send(UnknownRevision { revision }).await
    }
}
