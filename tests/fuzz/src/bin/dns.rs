//! An arbitrary query and upstream answer: the relayed answer fits the client's buffer, and hickory
//! reads the upstream's records in it.
#![no_main]

use causeway_fuzz::parts;
use hickory_proto::op::Message;
use libfuzzer_sys::fuzz_target;

const AGE: u32 = 5;

fuzz_target!(|input: &[u8]| {
    let Some(query) = parts(input).next() else { return };
    let answer = &input[2 + query.len()..];
    let Some(relayed) = causeway_dns::fuzzing::relay(query, answer, AGE) else { return };
    assert_eq!(relayed[..2], query[..2]);
    let limit = Message::from_vec(query).map_or(1232, |query| query.max_payload().min(1232));
    assert!(relayed.len() <= limit.into());

    // names can point into the header and the TTLs, which are rewritten
    let [Ok(answer), Ok(relayed)] = [answer, &relayed].map(Message::from_vec) else { return };
    let may_be_shorter = relayed.truncation || answer.queries.is_empty();
    assert!(may_be_shorter || relayed.answers.len() == answer.answers.len());
    for (after, before) in relayed.answers.iter().zip(&answer.answers) {
        assert_eq!(after.record_type(), before.record_type());
        assert_eq!(after.ttl, before.ttl.saturating_sub(AGE));
    }
});
