//! Session affinity: sends related requests to the same endpoint.

use causeway_model::route::SessionAffinity;
use causeway_model::splitmix64;
use http::HeaderMap;
use http::header::COOKIE;

/// Hashes the request's affinity key. `None` if the header or cookie is missing. `source`
/// identifies the calling workload.
pub fn session_hash(affinity: &SessionAffinity, headers: &HeaderMap, source: &[u8]) -> Option<u64> {
    match affinity {
        SessionAffinity::Header(name) => {
            headers.get(name.as_str()).map(|value| hash(value.as_bytes()))
        }
        SessionAffinity::Cookie(name) => cookie(headers, name.as_str()).map(hash),
        SessionAffinity::Source => Some(hash(source)),
    }
}

/// The value of the first cookie named `name` (RFC 6265 section 4.2.1).
pub(super) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let pairs =
        headers.get_all(COOKIE).iter().flat_map(|value| value.as_bytes().split(|b| *b == b';'));
    pairs
        .map(<[u8]>::trim_ascii)
        .find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// Selects the endpoint for a session by weighted rendezvous hashing. Adding or removing an
/// endpoint moves only its own sessions, and all sidecars get the same result. IDs must not depend
/// on the order.
pub fn weighted_rendezvous<T>(
    session_hash: u64,
    endpoints: impl IntoIterator<Item = T>,
    id_and_weight: impl Fn(&T) -> (u64, u16),
) -> Option<T> {
    let scored = endpoints.into_iter().map(|endpoint| {
        let (id, weight) = id_and_weight(&endpoint);
        // Among exponentially distributed scores, each is the minimum with a probability
        // proportional to its weight.
        let draw = unit_interval(splitmix64(session_hash ^ splitmix64(id)));
        (endpoint, -draw.ln() / f64::from(weight.max(1)), id)
    });
    let first = scored.min_by(|(_, one, a), (_, other, b)| one.total_cmp(other).then(a.cmp(b)));
    first.map(|(endpoint, ..)| endpoint)
}

/// FNV-1a with a final mix, because its high bits are weak. Unlike the `std` hashers, it is stable
/// across releases.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    splitmix64(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}

/// Maps `bits` to the open interval (0, 1).
fn unit_interval(bits: u64) -> f64 {
    // An `f64` has 53 bits of precision.
    ((bits >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn each_kind_of_affinity_has_its_key() {
        let headers: HeaderMap =
            [("x-user", "ann"), ("cookie", "sid2=x; sid=7;a=b"), ("cookie", "sid=8")]
                .into_iter()
                .map(|(name, value)| {
                    (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap())
                })
                .collect();
        let rows = [
            (json!({ "header": "X-User" }), Some("ann")),
            (json!({ "header": "x-group" }), None),
            (json!({ "cookie": "sid" }), Some("7")),
            (json!({ "cookie": "a" }), Some("b")),
            (json!({ "cookie": "b" }), None),
            (json!("source"), Some("web")),
        ];
        for (affinity, expected) in rows {
            let read: SessionAffinity = serde_json::from_value(affinity.clone()).unwrap();
            let expected = expected.map(|text| hash(text.as_bytes()));
            assert_eq!(session_hash(&read, &headers, b"web"), expected, "{affinity}");
        }
    }

    /// Sidecars of different releases must agree.
    #[test]
    fn the_choice_is_stable_across_releases() {
        let chosen: Vec<u64> = ["ann", "bob", "cid", "dan", "eve", "fay"]
            .iter()
            .filter_map(|name| weighted_rendezvous(hash(name.as_bytes()), 1..=5, |id| (*id, 1)))
            .collect();
        assert_eq!(chosen, [5, 5, 2, 2, 5, 1]);
    }

    #[test]
    fn each_endpoint_has_the_share_of_its_weight() {
        let mut counts = [0_u32; 4];
        for session_hash in 0..40_000_u64 {
            let id_and_weight = |at: &usize| (*at as u64, [1, 1, 2, 4][*at]);
            let session_hash = hash(&session_hash.to_be_bytes());
            counts[weighted_rendezvous(session_hash, 0..4, id_and_weight).unwrap()] += 1;
        }
        for (count, expected) in counts.into_iter().zip([5000, 5000, 10_000, 20_000]) {
            assert!(f64::from(count.abs_diff(expected)) < 0.05 * f64::from(expected), "{counts:?}");
        }
        assert_eq!(weighted_rendezvous(1, 0..0, |id| (*id, 1)), None);
    }

    proptest! {
        #[test]
        fn only_the_sessions_of_the_endpoint_that_leaves_move(
            ids in prop::collection::btree_set(any::<u64>(), 2..30),
            gone in any::<prop::sample::Index>(), salt in any::<u64>(),
        ) {
            let ids: Vec<u64> = ids.into_iter().collect();
            let gone = ids[gone.index(ids.len())];
            let choose = |session_hash, without: Option<u64>| {
                let left = ids.iter().copied().filter(|id| Some(*id) != without);
                weighted_rendezvous(splitmix64(session_hash ^ salt), left, |id| (*id, 1)).unwrap()
            };
            let moved = (0..2000).filter(|session_hash| {
                let before = choose(*session_hash, None);
                let after = choose(*session_hash, Some(gone));
                assert!(
                    before == after || before == gone,
                    "{before} became {after} when {gone} left"
                );
                before != after
            });
            let moved = moved.count() as f64;
            let share = 2000.0 / ids.len() as f64;
            // Allow six standard deviations.
            prop_assert!(
                (moved - share).abs() < 6.0 * share.sqrt(),
                "{moved} moved, not about {share}"
            );
        }
    }
}
