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

impl ResumableSession {
    /// Whether it is recent, and `own` is still the certificate that it was made with.
    fn is_usable(&self, own: &Weak<Svid>) -> bool {
        self.verified_at.elapsed() < TICKET_LIFETIME
            && SystemTime::now() < self.valid_until
            && self.own.ptr_eq(own)
    }
}

/// The sessions by endpoint.
#[derive(Default)]
pub(crate) struct ResumableSessions(Mutex<FxHashMap<(ClusterId, WorkloadId), ResumableSession>>);

impl ResumableSessions {
    /// Also drops the unusable sessions, because nobody takes those of a stopped endpoint.
    pub(super) fn insert(&self, session: ResumableSession) {
        let mut sessions = self.0.lock();
        sessions.retain(|_, kept| kept.is_usable(&session.own));
        sessions.insert((session.early.hello.cluster, session.early.hello.instance), session);
        if sessions.len() > MAX_SESSIONS {
            let oldest =
                sessions.iter().min_by_key(|(_, session)| session.verified_at).map(|(key, _)| *key);
            oldest.and_then(|key| sessions.remove(&key));
        }
    }

    /// Removes the session with an endpoint. Returns it if it is usable with `own`.
    pub(super) fn take(
        &self,
        cluster: ClusterId,
        instance: WorkloadId,
        own: &Arc<Svid>,
    ) -> Option<ResumableSession> {
        let session = self.0.lock().remove(&(cluster, instance));
        session.filter(|session| session.is_usable(&Arc::downgrade(own)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::data::{DataHello, EarlyDataPolicy, own_version};
    use rustls::RootCertStore;
    use rustls::crypto::aws_lc_rs::default_provider;

    fn session(instance: u64, valid_until: SystemTime) -> ResumableSession {
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let hello = DataHello {
            version: own_version(),
            cluster: ClusterId::new(1).unwrap(),
            instance: WorkloadId(instance),
            direct: Vec::new(),
        };
        ResumableSession {
            tls: Arc::new(tls),
            server_name: String::new(),
            early: EarlyHello { hello, early_data: EarlyDataPolicy::Safe },
            details: HelloDetails::default(),
            identity: "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap(),
            chain: Vec::new(),
            own: Weak::new(),
            valid_until,
            verified_at: Instant::now(),
        }
    }

    #[test]
    fn an_expired_session_is_dropped_although_nobody_takes_it() {
        let sessions = ResumableSessions::default();
        let now = SystemTime::now();
        sessions.insert(session(1, now + TICKET_LIFETIME));
        sessions.insert(session(2, now));
        sessions.insert(session(3, now + TICKET_LIFETIME));
        let mut kept: Vec<u64> = sessions.0.lock().keys().map(|(_, id)| id.0).collect();
        kept.sort_unstable();
        assert_eq!(kept, [1, 3]);
    }
}
