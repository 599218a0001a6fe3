//! A size-limited LRU cache of verified tokens. It stores only hashes, so a memory dump reveals no
//! token.

use super::EndUser;
use causeway_model::ServiceName;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Approximate size limit; enough for several thousand users.
const MAX_BYTES: usize = 4 << 20;
/// Approximate overhead in bytes per user, and per claim name or value.
const USER_OVERHEAD: usize = 256;
const STRING_OVERHEAD: usize = 48;

/// The hash of a service name and a token.
pub(super) type TokenCacheKey = [u8; 32];

pub(super) fn key(service: &ServiceName, token: &str) -> TokenCacheKey {
    // service names contain no zero byte
    Sha256::new()
        .chain_update(service.to_string())
        .chain_update([0])
        .chain_update(token)
        .finalize()
        .into()
}

/// End users by token hash.
#[derive(Default)]
pub(super) struct TokenCache {
    users: HashMap<TokenCacheKey, TokenCacheEntry>,
    /// Keys by sequence number of their last use.
    lru: BTreeMap<u64, TokenCacheKey>,
    sequence: u64,
    bytes: usize,
}

struct TokenCacheEntry {
    user: Arc<EndUser>,
    sequence: u64,
    bytes: usize,
}

impl TokenCache {
    /// The cached user for `key`, unless expired at `now`.
    pub(super) fn get(&mut self, key: &TokenCacheKey, now: u64) -> Option<Arc<EndUser>> {
        let entry = self.users.get_mut(key)?;
        if now >= entry.user.expires_at {
            self.remove(key);
            return None;
        }
        self.lru.remove(&entry.sequence);
        self.sequence += 1;
        entry.sequence = self.sequence;
        self.lru.insert(entry.sequence, *key);
        Some(Arc::clone(&entry.user))
    }

    /// Inserts `user`, evicting the least recently used entries.
    pub(super) fn put(&mut self, key: TokenCacheKey, user: &Arc<EndUser>) {
        self.remove(&key);
        let bytes = size(user);
        self.sequence += 1;
        self.users.insert(
            key,
            TokenCacheEntry { user: Arc::clone(user), sequence: self.sequence, bytes },
        );
        self.lru.insert(self.sequence, key);
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.lru.first_key_value()
        {
            let oldest = *oldest;
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &TokenCacheKey) {
        if let Some(entry) = self.users.remove(key) {
            self.lru.remove(&entry.sequence);
            self.bytes -= entry.bytes;
        }
    }
}

/// Approximate size of `user`, in bytes.
fn size(user: &EndUser) -> usize {
    let text = |text: &String| STRING_OVERHEAD + text.len();
    let claims = user
        .claims
        .iter()
        .map(|(name, values)| text(name) + values.iter().map(text).sum::<usize>());
    USER_OVERHEAD + claims.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(expires_at: u64, length: usize) -> Arc<EndUser> {
        let claims = [("a".to_owned(), vec!["x".repeat(length)])].into();
        Arc::new(EndUser { claims, trusting_policies: Vec::new(), issuers: Vec::new(), expires_at })
    }

    fn of(token: &str) -> TokenCacheKey {
        key(&"pay.shop".parse().unwrap(), token)
    }

    #[test]
    fn a_token_is_cached_per_service_until_it_expires() {
        let mut recent = TokenCache::default();
        recent.put(of("a"), &user(100, 1));
        assert!(recent.get(&of("a"), 99).is_some() && recent.get(&of("b"), 99).is_none());
        assert!(recent.get(&key(&"web.shop".parse().unwrap(), "a"), 99).is_none());
        assert!(recent.get(&of("a"), 100).is_none());
        assert_eq!((recent.users.len(), recent.lru.len(), recent.bytes), (0, 0, 0));
    }

    #[test]
    fn memory_is_bounded_and_frequent_users_stay() {
        let mut recent = TokenCache::default();
        for number in 0..10_000 {
            recent.put(of(&number.to_string()), &user(100, 1_000));
            assert!(recent.get(&of("0"), 1).is_some() && recent.bytes <= MAX_BYTES, "{number}");
        }
        assert!(recent.get(&of("1"), 1).is_none() && recent.get(&of("9999"), 1).is_some());
        assert!(
            (1_000..5_000).contains(&recent.users.len()) && recent.users.len() == recent.lru.len()
        );
    }

    #[test]
    fn a_token_cached_twice_counts_once() {
        let mut recent = TokenCache::default();
        recent.put(of("a"), &user(100, 1));
        let bytes = recent.bytes;
        recent.put(of("a"), &user(100, 1));
        assert_eq!((recent.bytes, recent.lru.len()), (bytes, 1));
    }
}
