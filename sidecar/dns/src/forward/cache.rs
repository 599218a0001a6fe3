//! A size-bounded cache of upstream answers. The caller passes in the time.

use super::message::UpstreamAnswer;
use crate::question::DnsQuestion;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

/// Approximate bytes per entry, in addition to its answer and key: up to three slots of the table,
/// two of the queue, and the headers of four allocations.
const ENTRY_OVERHEAD: usize =
    3 * size_of::<(DnsCacheKey, DnsCacheEntry)>() + 2 * size_of::<DnsCacheKey>() + 4 * 32;

/// What an answer depends on: name, type, class and the query's flags.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct DnsCacheKey {
    question: Arc<[u8]>,
    flags: u8,
}

impl DnsCacheKey {
    pub(super) fn of(question: &DnsQuestion) -> Self {
        let (name, rest) = question.raw.split_at(question.raw_name().len());
        // Names are case-insensitive.
        let lower = name.iter().map(u8::to_ascii_lowercase).chain(rest.iter().copied()).collect();
        let meta = &question.meta;
        let flags = [
            meta.recursion_desired,
            meta.authentic_data,
            meta.checking_disabled,
            question.edns.is_some(),
            question.edns.is_some_and(|edns| edns.dnssec_ok),
        ];
        let flags = flags.into_iter().fold(0, |all, flag| all << 1 | u8::from(flag));
        Self { question: lower, flags }
    }
}

#[derive(Debug)]
struct DnsCacheEntry {
    answer: Arc<UpstreamAnswer>,
    inserted: Instant,
    expires: Instant,
    /// Whether it was hit since the last eviction pass.
    used: bool,
}

/// Cached answers, with second-chance eviction.
#[derive(Debug)]
pub(super) struct DnsCache {
    entries: HashMap<DnsCacheKey, DnsCacheEntry>,
    /// The keys of `entries`, each once.
    order: VecDeque<DnsCacheKey>,
    bytes: usize,
    capacity: usize,
}

impl DnsCache {
    /// Creates a cache of `capacity` bytes.
    pub(super) fn new(capacity: usize) -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new(), bytes: 0, capacity }
    }

    /// The approximate size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The answer, and its age in seconds.
    pub(super) fn get(
        &mut self,
        key: &DnsCacheKey,
        now: Instant,
    ) -> Option<(Arc<UpstreamAnswer>, u32)> {
        let entry = self.entries.get_mut(key).filter(|entry| now < entry.expires)?;
        entry.used = true;
        let age = now.saturating_duration_since(entry.inserted).as_secs();
        Some((Arc::clone(&entry.answer), u32::try_from(age).unwrap_or(u32::MAX)))
    }

    /// Caches `answer` for its TTL.
    pub(super) fn insert(&mut self, key: DnsCacheKey, answer: &Arc<UpstreamAnswer>, now: Instant) {
        let size = size(&key, answer);
        if answer.cache_ttl().is_zero() || size > self.capacity / 8 {
            return;
        }
        let expires = now + answer.cache_ttl();
        let entry =
            DnsCacheEntry { answer: Arc::clone(answer), inserted: now, expires, used: false };
        match self.entries.insert(key.clone(), entry) {
            Some(old) => self.bytes -= self::size(&key, &old.answer),
            None => self.order.push_back(key),
        }
        self.bytes += size;
        self.evict(now);
    }

    fn evict(&mut self, now: Instant) {
        while self.bytes > self.capacity {
            let Some(key) = self.order.pop_front() else { return };
            match self.entries.get_mut(&key) {
                Some(entry) if entry.used && now < entry.expires => {
                    entry.used = false;
                    self.order.push_back(key);
                }
                _ => {
                    if let Some(old) = self.entries.remove(&key) {
                        self.bytes -= size(&key, &old.answer);
                    }
                }
            }
        }
    }
}

fn size(key: &DnsCacheKey, answer: &UpstreamAnswer) -> usize {
    ENTRY_OVERHEAD + key.question.len() + answer.size()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::question::DnsTransport;
    use hickory_proto::op::{Message, MessageType, OpCode, Query};
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{Name, RData, Record, RecordType};
    use std::time::Duration;

    fn question(name: &str, cd: bool) -> DnsQuestion {
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        message.metadata.checking_disabled = cd;
        DnsQuestion::read(&message.to_vec().unwrap(), DnsTransport::Udp).unwrap()
    }

    fn answer(name: &str, ttl: u32) -> Arc<UpstreamAnswer> {
        let mut message = Message::response(1, OpCode::Query);
        let name = Name::from_ascii(name).unwrap();
        message.add_query(Query::query(name.clone(), RecordType::A));
        message.add_answer(Record::from_rdata(name.clone(), ttl, RData::A(A::new(192, 0, 2, 1))));
        let question = question(&name.to_ascii(), false);
        Arc::new(UpstreamAnswer::read(&message.to_vec().unwrap(), &question, 1).unwrap())
    }

    #[test]
    fn an_answer_is_kept_for_its_lifetime_and_ages() {
        let mut cache = DnsCache::new(1 << 20);
        let now = Instant::now();
        let key = DnsCacheKey::of(&question("A.example.", false));
        cache.insert(key.clone(), &answer("a.example.", 60), now);
        let at = |cache: &mut DnsCache, secs| {
            cache.get(&key, now + Duration::from_secs(secs)).map(|(_, age)| age)
        };
        assert_eq!(
            (at(&mut cache, 0), at(&mut cache, 59), at(&mut cache, 60)),
            (Some(0), Some(59), None)
        );
        assert!(cache.get(&DnsCacheKey::of(&question("a.EXAMPLE.", false)), now).is_some());
        assert!(cache.get(&DnsCacheKey::of(&question("a.example.", true)), now).is_none());
        cache.insert(key.clone(), &answer("a.example.", 60), now + Duration::from_secs(70));
        assert_eq!(at(&mut cache, 71), Some(1));
        assert_eq!((cache.order.len(), cache.entries.len()), (1, 1));
        cache.insert(
            DnsCacheKey::of(&question("b.example.", false)),
            &answer("b.example.", 0),
            now,
        );
        assert_eq!(cache.entries.len(), 1);
    }

    #[test]
    fn the_size_is_bounded_and_used_entries_stay() {
        let mut cache = DnsCache::new(20_000);
        let now = Instant::now();
        let hot = DnsCacheKey::of(&question("hot.example.", false));
        cache.insert(hot.clone(), &answer("hot.example.", 60), now);
        for n in 0..1_000 {
            let name = format!("n{n}.example.");
            cache.insert(DnsCacheKey::of(&question(&name, false)), &answer(&name, 60), now);
            assert!(cache.bytes() <= 20_000);
            assert!(cache.get(&hot, now).is_some(), "{n}");
        }
        assert!(cache.entries.len() > 10 && cache.entries.len() == cache.order.len());
        let sum: usize = cache.entries.iter().map(|(key, entry)| size(key, &entry.answer)).sum();
        assert_eq!(sum, cache.bytes());
    }
}
