//! Resolves CNAMEs that lead to a name of the mesh, such as those of `ExternalName` Services.
//!
//! An upstream lacks such a name, or answers as for a client without a sidecar: with a pod IP in
//! another cluster, or a proxy that calls with its own identity.

use super::{DnsHandler, DnsLookup};
use crate::forward::UpstreamAnswer;
use crate::question::DnsQuestion;
use crate::zone::{ServedZone, SrvPorts, ZoneLookup, ZoneNode};
use causeway_model::VipName;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::time::Duration;

/// The CNAMEs that lead from the name of a query to a service or member.
pub(super) struct MeshCnameChain<'a> {
    records: Vec<Record>,
    target: Name,
    zone: &'a ServedZone,
    service: VipName,
    ports: Option<SrvPorts>,
}

impl DnsHandler {
    pub(super) fn find_alias(
        &self,
        question: &DnsQuestion,
        answer: &UpstreamAnswer,
    ) -> Option<MeshCnameChain<'_>> {
        if question.kind == RecordType::CNAME {
            return None;
        }
        let mut records = Vec::new();
        let mut target = question.name.clone();
        for record in answer.aliases() {
            match &record.data {
                RData::CNAME(next) if record.name == target => target.clone_from(next),
                _ => continue,
            }
            records.push(record);
            if let Some((zone, ZoneNode::Service(service, ports))) = self.zones.find(&target) {
                return Some(MeshCnameChain { records, target, zone, service, ports });
            }
        }
        None
    }

    /// The answer from local state, for CNAMEs that were cached `age` seconds ago. `Ok(None)` if
    /// the mesh lacks the name.
    pub(super) fn look_up_alias(
        &self,
        question: &DnsQuestion,
        mut alias: MeshCnameChain<'_>,
        age: u32,
    ) -> Result<Option<UpstreamAnswer>, DnsLookup> {
        let found = self.look_up(ZoneNode::Service(alias.service.clone(), alias.ports.clone()))?;
        alias.records.iter_mut().for_each(|record| record.ttl = record.ttl.saturating_sub(age));
        Ok(self.complete_alias(question, alias, &found))
    }

    /// `None` if the mesh lacks the name, or does not respond in time.
    pub(super) async fn resolve_alias(
        &self,
        question: &DnsQuestion,
        alias: MeshCnameChain<'_>,
        timeout: Duration,
    ) -> Option<UpstreamAnswer> {
        let found =
            match self.look_up(ZoneNode::Service(alias.service.clone(), alias.ports.clone())) {
                Ok(found) => found,
                Err(_) => {
                    let resolved = self.resolve(alias.service.clone(), timeout).await;
                    ZoneLookup::Service(resolved, alias.ports.clone())
                }
            };
        self.complete_alias(question, alias, &found)
    }

    /// The CNAMEs, followed by the answer that a query for their target would get.
    fn complete_alias(
        &self,
        question: &DnsQuestion,
        alias: MeshCnameChain<'_>,
        found: &ZoneLookup,
    ) -> Option<UpstreamAnswer> {
        if !matches!(found, ZoneLookup::Service(Ok(_), _)) {
            return None;
        }
        let for_target = DnsQuestion::new(alias.target, question.kind)?;
        let mut own = Vec::new();
        self.writer.write(&for_target, alias.zone, found, &mut own).ok()?;
        let mut message = Message::from_vec(&own).ok()?;
        message.queries = vec![Query::query(question.name.clone(), question.kind)];
        message.answers.splice(..0, alias.records);
        UpstreamAnswer::read(&message.to_vec().ok()?, question, message.id).ok()
    }
}
