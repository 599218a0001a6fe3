//! The TLS sessions with endpoints in other clusters, kept for resumption with 0-RTT data.

use crate::peer::hello::HelloDetails;
use causeway_identity::{Svid, TICKET_LIFETIME};
use causeway_model::{ClusterId, SpiffeId, WorkloadId};
use causeway_wire::data::EarlyHello;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use rustls::ClientConfig;
use rustls_pki_types::CertificateDer;
use std::sync::{Arc, Weak};
use std::time::{Instant, SystemTime};

/// Maximum number of sessions. The oldest is dropped first.
const MAX_SESSIONS: usize = 256;

/// A session and what its full handshake established.
#[derive(Clone)]
pub(super) struct ResumableSession {
    /// Holds the ticket.
    pub(super) tls: Arc<ClientConfig>,
    /// The name under which it holds the ticket.
    pub(super) server_name: String,
    pub(super) early: EarlyHello,
    /// Still true on resumption, because only the process that issued a ticket accepts it.
    pub(super) details: HelloDetails,
    pub(super) identity: SpiffeId,
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The certificate that this side presented. A resumed session keeps it.
    pub(super) own: Weak<Svid>,
    /// When one of the two certificates expires.
    pub(super) valid_until: SystemTime,
    pub(super) verified_at: Instant,
}

/// The sessions by endpoint.
#[derive(Default)]
pub(crate) struct ResumableSessions(Mutex<FxHashMap<(ClusterId, WorkloadId), ResumableSession>>);

impl ResumableSessions {
    pub(super) fn insert(&self, session: ResumableSession) {
        let mut sessions = self.0.lock();
        sessions.insert((session.early.hello.cluster, session.early.hello.instance), session);
        if sessions.len() > MAX_SESSIONS {
            let oldest =
                sessions.iter().min_by_key(|(_, session)| session.verified_at).map(|(key, _)| *key);
            oldest.and_then(|key| sessions.remove(&key));
        }
    }

    /// Removes the session with an endpoint. Returns it if it is recent, and `own` is still the
    /// certificate that it was made with.
    pub(super) fn take(
        &self,
        cluster: ClusterId,
        instance: WorkloadId,
        own: &Arc<Svid>,
    ) -> Option<ResumableSession> {
        self.0.lock().remove(&(cluster, instance)).filter(|session| {
            session.verified_at.elapsed() < TICKET_LIFETIME
                && SystemTime::now() < session.valid_until
                && session.own.ptr_eq(&Arc::downgrade(own))
        })
    }
}
