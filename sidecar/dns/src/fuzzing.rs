//! The parsers without sockets, for `tests/fuzz`.

use crate::forward::UpstreamAnswer;
use crate::question::{DnsQuestion, DnsTransport};
use crate::zone::ServedZones;
use hickory_proto::rr::Name;

/// Looks up the name of a UDP `query` in the zones. Returns the upstream's `answer` as the client
/// gets it after `age` seconds in the cache, or `None` if either message is rejected.
pub fn relay(query: &[u8], answer: &[u8], age: u32) -> Option<Vec<u8>> {
    let question = DnsQuestion::read(query, DnsTransport::Udp).ok()?;
    let [mesh, kubernetes] = ["mesh.", "cluster.local."].map(|zone| Name::from_ascii(zone).ok());
    let zones = ServedZones::new(&mesh?, true, kubernetes.as_ref(), Default::default());
    let _ = (zones.find(&question.name), zones.find_kubernetes(&question.name));
    let answer = UpstreamAnswer::read(answer, &question, 0).ok()?;
    let _ = answer.addresses();
    let mut relayed = Vec::new();
    answer.write(&question, age, &mut relayed);
    Some(relayed)
}
