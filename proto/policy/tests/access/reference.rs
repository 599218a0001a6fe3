//! Checks that 200 generated policy sets decide 100,000 random requests like a naive reference and
//! report the same rule.
//!
//! The seed is printed. It is random unless `ACCESS_SEED` is set.

mod generate;
mod naive;

use super::rules_of;
use causeway_policy::AccessOutcome;
use generate::{Random, SERVICES, fields};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

const SETS: usize = 200;
const REQUESTS: usize = 100_000;

/// The minimum share of requests for each outcome, in percent.
const SHARES: [(&str, usize); 5] = [
    ("open", 10),
    ("allowed", 5),
    ("denied", 5),
    ("not allowed", 5),
    ("a dry run would refuse", 2),
];

/// Occurrence counts by name.
type Counts = BTreeMap<String, usize>;

fn name(ruling: &AccessOutcome) -> &'static str {
    match ruling {
        AccessOutcome::Open => "open",
        AccessOutcome::Allowed(_) => "allowed",
        AccessOutcome::Denied(_) => "denied",
        AccessOutcome::NotAllowed(_) => "not allowed",
    }
}

/// Counts the fields used by the deciding rule.
fn count_fields(decided: &mut Counts, ruling: &AccessOutcome, policies: &[Value]) {
    let Some(at) = ruling.rule() else { return };
    let number =
        at.policy.to_string().trim_matches(|c: char| !c.is_ascii_digit()).parse::<usize>().unwrap();
    let text = policies[number]["rules"][at.index].to_string();
    for field in fields().filter(|field| text.contains(&format!("\"{field}\""))) {
        *decided.entry(format!("{} by {field}", name(ruling))).or_default() += 1;
    }
}

#[test]
fn generated_policies_decide_as_the_reference() {
    let seed = std::env::var("ACCESS_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| RandomState::new().hash_one(0));
    println!("ACCESS_SEED={seed}");
    let mut r = Random(seed);
    let mut outcomes = Counts::new();
    let mut decided = Counts::new();
    for _ in 0..SETS {
        let policies = r.policies();
        let rules = SERVICES.map(|service| (service, rules_of(service, &policies)));
        for _ in 0..REQUESTS / SETS {
            let plain = r.request();
            let (_, rules) = rules.iter().find(|(service, _)| *service == plain.service).unwrap();
            let found = plain.decide(rules);
            let expected = naive::decide(&policies, &plain);
            assert_eq!(found, expected, "{plain:?}\n{}", json!(policies));
            let lets = |ruling: &AccessOutcome| matches!(name(ruling), "open" | "allowed");
            let refuses = lets(&expected.outcome)
                && expected.dry_run.as_ref().is_some_and(|ruling| !lets(ruling));
            assert_eq!(
                (found.is_allowed(), found.dry_run_denial().is_some()),
                (lets(&expected.outcome), refuses)
            );
            *outcomes.entry(name(&expected.outcome).to_owned()).or_default() += 1;
            if refuses {
                *outcomes.entry("a dry run would refuse".to_owned()).or_default() += 1;
            }
            count_fields(&mut decided, &expected.outcome, &policies);
        }
    }
    println!("of {REQUESTS} requests: {outcomes:?}\n{decided:?}");
    for (outcome, least) in SHARES {
        let count = outcomes.get(outcome).copied().unwrap_or_default();
        assert!(count >= REQUESTS / 100 * least, "{outcome}: {count} of {REQUESTS}");
    }
    for by in
        fields().flat_map(|field| ["allowed", "denied"].map(|how| format!("{how} by {field}")))
    {
        assert!(decided.contains_key(&by), "nothing was {by}");
    }
}
