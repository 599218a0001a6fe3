//! Session resumption with early data (0-RTT), for connections between sidecars.
//!
//! Tickets only name a session in the server's memory, and each works once, so early data cannot be
//! replayed (RFC 8446 section 8.1). TLS does not verify certificates again when it resumes, so both
//! sides must check the stored chain against their current bundles.

use rustls::client::Resumption;
use rustls::server::StoresServerSessions;
use rustls::{ClientConfig, ServerConfig};
use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// How long a ticket is valid.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(3600);
/// Maximum tickets that a server remembers, at about 1.5 KiB each. The oldest are dropped first.
const MAX_TICKETS: usize = 1024;
/// rustls keeps no tickets in a much smaller client cache.
const CLIENT_CACHE_SIZE: usize = 16;

/// A copy of `config` that issues one ticket per connection and accepts early data.
pub fn with_tickets(config: &ServerConfig) -> Arc<ServerConfig> {
    let mut config = config.clone();
    config.session_storage = Arc::new(TicketStore::default());
    config.send_tls13_tickets = 1;
    // QUIC allows no other limit
    config.max_early_data_size = u32::MAX;
    Arc::new(config)
}

/// A copy of `config` that keeps the tickets of one server, and sends early data with them.
pub fn with_resumption(config: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.resumption = Resumption::in_memory_sessions(CLIENT_CACHE_SIZE);
    config.enable_early_data = true;
    Arc::new(config)
}

struct StoredTicket {
    id: Vec<u8>,
    session: Zeroizing<Vec<u8>>,
    issued: Instant,
}

/// The unused tickets, oldest first.
#[derive(Default)]
struct TicketStore(Mutex<VecDeque<StoredTicket>>);

impl TicketStore {
    /// The tickets that are valid at `now`.
    fn valid(&self, now: Instant) -> MutexGuard<'_, VecDeque<StoredTicket>> {
        let mut tickets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_expired = |ticket: &mut StoredTicket| {
            now.saturating_duration_since(ticket.issued) >= TICKET_LIFETIME
        };
        while tickets.pop_front_if(is_expired).is_some() {}
        tickets
    }
}

impl StoresServerSessions for TicketStore {
    fn put(&self, id: Vec<u8>, session: Vec<u8>) -> bool {
        let issued = Instant::now();
        let mut tickets = self.valid(issued);
        if tickets.len() == MAX_TICKETS {
            tickets.pop_front();
        }
        tickets.push_back(StoredTicket { id, session: session.into(), issued });
        true
    }

    /// Only TLS 1.2 reads a session without consuming it.
    fn get(&self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        let mut tickets = self.valid(Instant::now());
        let at = tickets.iter().position(|ticket| ticket.id == id)?;
        tickets.remove(at).map(|ticket| ticket.session.to_vec())
    }

    fn can_cache(&self) -> bool {
        true
    }
}

impl fmt::Debug for TicketStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TicketStore")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tickets_work_once_expire_and_are_bounded() {
        let store = TicketStore::default();
        let id = |number: usize| number.to_be_bytes().to_vec();
        (0..=MAX_TICKETS).for_each(|number| assert!(store.put(id(number), vec![7])));
        assert_eq!([0, 1, 1].map(|number| store.take(&id(number))), [None, Some(vec![7]), None]);
        assert_eq!(store.get(&id(2)), None);
        assert_eq!(store.valid(Instant::now()).len(), MAX_TICKETS - 1);
        assert!(store.valid(Instant::now() + TICKET_LIFETIME).is_empty());
    }
}
