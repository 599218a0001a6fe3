//! Builds the answers for the authoritative zones.

use super::{ServedZone, ServedZoneKind, SrvPorts, ZoneNode, forward_name, member_name};
use crate::config::{DnsConfig, zone};
use crate::question::{DnsQuestion, wire_len};
use crate::reply::{DnsReplyBuilder, ExtendedDnsError, QUESTION_NAME};
use crate::{ClustersetAnswer, MeshNameError, ResolvedMember, ResolvedVip};
use causeway_model::{MemberName, Vip, VipName, VipRange};
use hickory_proto::ProtoError;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, RecordType};
use std::time::Duration;

/// The version of the multi-cluster DNS specification and its TTL (section 2.2 there).
const SCHEMA_VERSION: (&str, u32) = ("1.0.0", 28_800);

/// As in `pay.shop.svc.clusterset.local`.
const CLUSTERSET_NAME_LABELS: usize = 5;

/// The address families to answer with.
#[derive(Clone, Copy, Debug)]
struct AnswerFamilies {
    v4: Option<VipRange>,
    v6: bool,
}

impl AnswerFamilies {
    fn of(self, vip: Vip) -> impl Iterator<Item = RData> {
        let v4 = self.v4.map(|range| RData::A(A(range.v4(vip))));
        let v6 = self.v6.then(|| RData::AAAA(AAAA(vip.v6())));
        v4.into_iter().chain(v6)
    }

    fn of_member(self, member: &ResolvedMember) -> Vec<RData> {
        if member.own_ips.is_empty() {
            return self.of(member.vip).collect();
        }
        member.own_ips.iter().map(|ip| RData::from(*ip)).collect()
    }
}

/// The result of looking up a query's name.
#[derive(Clone, Debug)]
pub(crate) enum ZoneLookup {
    /// A static or nonexistent name, which needs no lookup.
    Fixed(ZoneNode),
    /// A service, or some of its ports.
    Service(Result<ResolvedVip, MeshNameError>, Option<SrvPorts>),
    /// The name of a virtual address.
    Reverse(Result<VipName, MeshNameError>),
    /// The same if it is a member's.
    ReverseMember(VipName, Option<MemberName>),
}

/// Writes answers for the authoritative zones.
#[derive(Clone, Debug)]
pub(crate) struct ZoneAnswerWriter {
    mesh: Name,
    families: AnswerFamilies,
    ttl: u32,
    negative_ttl: u32,
    recursive: bool,
}

/// The records of an answer, before encoding.
enum AnswerRecords {
    /// Records for the queried name, and their TTL.
    Some(Vec<RData>, u32),
    /// SRV records: the ports, the number of labels before the service name, and its address.
    Ports(Vec<u16>, usize, Vip),
    /// The name exists, and has no record of the type.
    NoData,
    /// The name does not exist.
    NxDomain,
}

fn begins_with_at(name: &Name) -> bool {
    name.iter().next().is_some_and(|label| label.eq_ignore_ascii_case(b"at"))
}

impl ZoneAnswerWriter {
    pub(crate) fn new(config: &DnsConfig, recursive: bool) -> Self {
        let secs =
            |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX).min(i32::MAX as u32);
        Self {
            mesh: config.zone.clone(),
            families: AnswerFamilies {
                v4: config.ipv4.then_some(config.vip_range),
                v6: config.ipv6,
            },
            ttl: secs(config.ttl),
            negative_ttl: secs(config.negative_ttl),
            recursive,
        }
    }

    /// Writes the answer to `question`, whose name is in `zone`.
    pub(crate) fn write(
        &self,
        question: &DnsQuestion,
        zone: &ServedZone,
        found: &ZoneLookup,
        out: &mut Vec<u8>,
    ) -> Result<ResponseCode, ProtoError> {
        let records = match found {
            ZoneLookup::Service(Err(MeshNameError::Unavailable(why)), _)
            | ZoneLookup::Reverse(Err(MeshNameError::Unavailable(why))) => {
                return self.unavailable(question, why, out);
            }
            // `at.phx.mesh` is an ancestor of `pay.shop.at.phx.mesh`, so it exists even if no
            // service has that name.
            ZoneLookup::Service(Err(MeshNameError::Unknown), None)
                if begins_with_at(&question.name) =>
            {
                AnswerRecords::NoData
            }
            ZoneLookup::Service(Err(MeshNameError::Unknown), _) => AnswerRecords::NxDomain,
            ZoneLookup::Service(Ok(resolved), ports) => {
                let none = ClustersetAnswer::default();
                let details =
                    if zone.kind == ServedZoneKind::ClusterSet { &resolved.details } else { &none };
                self.service(question, resolved, details, ports.as_ref())
            }
            ZoneLookup::ReverseMember(name, member) => {
                let service = forward_name(&self.mesh, &VipName::clusterset(name.service.clone()));
                let both = member.as_ref().zip(service);
                self.reverse(
                    question.kind,
                    both.and_then(|(member, service)| member_name(member, &service)),
                )
            }
            ZoneLookup::Reverse(name) => self.reverse(
                question.kind,
                name.as_ref().ok().and_then(|name| forward_name(&self.mesh, name)),
            ),
            ZoneLookup::Fixed(owner) => self.fixed(question.kind, owner, zone),
        };
        let code = match records {
            AnswerRecords::NxDomain => ResponseCode::NXDomain,
            _ => ResponseCode::NoError,
        };
        let mut reply = DnsReplyBuilder::new(out, question, code, None)?
            .authoritative()
            .recursive(self.recursive);
        match records {
            AnswerRecords::Some(records, ttl) => {
                records.iter().for_each(|record| reply.answer(QUESTION_NAME, ttl, record));
            }
            AnswerRecords::Ports(ports, skip, vip) => {
                self.ports(&mut reply, question, &ports, skip, vip)
            }
            AnswerRecords::NoData | AnswerRecords::NxDomain => {
                // The zone name is a suffix of the queried name.
                let apex = QUESTION_NAME + wire_len(&question.name) - zone.wire_len;
                reply.authority(apex, self.negative_ttl, &self.soa(zone));
            }
        }
        reply.finish()
    }

    fn unavailable(
        &self,
        question: &DnsQuestion,
        why: &str,
        out: &mut Vec<u8>,
    ) -> Result<ResponseCode, ProtoError> {
        let why = ExtendedDnsError::new(crate::reply::ExtendedErrorCode::NoReachableAuthority, why);
        DnsReplyBuilder::new(out, question, ResponseCode::ServFail, Some(&why))?
            .recursive(self.recursive)
            .finish()
    }

    fn service(
        &self,
        question: &DnsQuestion,
        resolved: &ResolvedVip,
        details: &ClustersetAnswer,
        ports: Option<&SrvPorts>,
    ) -> AnswerRecords {
        let kind = question.kind;
        let members = &details.members;
        let has = |port| ports.is_none_or(|ports| ports.matches(port, &details.named_ports));
        let mut numbers: Vec<u16> = match (kind, ports) {
            (RecordType::A | RecordType::AAAA, None) => Vec::new(),
            _ => resolved.ports.iter().filter(|&port| has(port)).map(|port| port.port).collect(),
        };
        // TCP and UDP can have the same number
        numbers.sort_unstable();
        numbers.dedup();
        if ports.is_some() && numbers.is_empty() {
            return AnswerRecords::NxDomain;
        }
        let leaf = ports.is_none_or(SrvPorts::is_leaf);
        match (kind, ports) {
            (RecordType::A | RecordType::AAAA, None) => self.addresses(kind, resolved.vip, members),
            // One record set is enough to answer ANY (RFC 8482 section 4.1).
            (RecordType::ANY, None) if self.families.v4.is_some() => {
                self.addresses(RecordType::A, resolved.vip, members)
            }
            (RecordType::ANY, None) => self.addresses(RecordType::AAAA, resolved.vip, members),
            (RecordType::SRV | RecordType::ANY, _) if leaf && !numbers.is_empty() => {
                if !members.is_empty() {
                    return self.member_ports(question, &numbers, members);
                }
                AnswerRecords::Ports(numbers, ports.map_or(0, SrvPorts::labels), resolved.vip)
            }
            _ => AnswerRecords::NoData,
        }
    }

    fn member_ports(
        &self,
        question: &DnsQuestion,
        ports: &[u16],
        members: &[ResolvedMember],
    ) -> AnswerRecords {
        let service = question.name.trim_to(CLUSTERSET_NAME_LABELS);
        let mut records = Vec::new();
        for target in members.iter().filter_map(|member| member_name(&member.name, &service)) {
            records
                .extend(ports.iter().map(|port| RData::SRV(SRV::new(0, 0, *port, target.clone()))));
        }
        AnswerRecords::Some(records, self.ttl)
    }

    fn addresses(&self, kind: RecordType, vip: Vip, members: &[ResolvedMember]) -> AnswerRecords {
        let mut records: Vec<RData> = match members {
            [] => self.families.of(vip).collect(),
            _ => members.iter().flat_map(|member| self.families.of_member(member)).collect(),
        };
        records.retain(|record| record.record_type() == kind);
        if records.is_empty() {
            AnswerRecords::NoData
        } else {
            AnswerRecords::Some(records, self.ttl)
        }
    }

    fn reverse(&self, kind: RecordType, name: Option<Name>) -> AnswerRecords {
        match name {
            None => AnswerRecords::NxDomain,
            Some(name) if matches!(kind, RecordType::PTR | RecordType::ANY) => {
                AnswerRecords::Some(vec![RData::PTR(PTR(name))], self.ttl)
            }
            Some(_) => AnswerRecords::NoData,
        }
    }

    fn fixed(&self, kind: RecordType, owner: &ZoneNode, zone: &ServedZone) -> AnswerRecords {
        match (owner, kind) {
            (ZoneNode::Apex, RecordType::SOA | RecordType::ANY) => {
                AnswerRecords::Some(vec![self.soa(zone)], self.ttl)
            }
            (ZoneNode::SchemaVersion, RecordType::TXT | RecordType::ANY) => {
                let (version, ttl) = SCHEMA_VERSION;
                let text = TXT::try_new(std::iter::once(version.as_bytes()));
                text.map_or(AnswerRecords::NoData, |text| {
                    AnswerRecords::Some(vec![RData::TXT(text)], ttl)
                })
            }
            (ZoneNode::Apex | ZoneNode::EmptyNonTerminal | ZoneNode::SchemaVersion, _) => {
                AnswerRecords::NoData
            }
            _ => AnswerRecords::NxDomain,
        }
    }

    fn ports(
        &self,
        reply: &mut DnsReplyBuilder<'_>,
        question: &DnsQuestion,
        ports: &[u16],
        skip: usize,
        vip: Vip,
    ) {
        let name = &question.name;
        let target = (0..skip).fold(name.clone(), |name, _| name.base_name());
        let owner = QUESTION_NAME + wire_len(name) - wire_len(&target);
        for &port in ports {
            reply.answer(
                QUESTION_NAME,
                self.ttl,
                &RData::SRV(SRV::new(0, 0, port, target.clone())),
            );
        }
        for address in self.families.of(vip) {
            reply.additional(owner, self.ttl, &address);
        }
    }

    /// The SOA record, which makes negative answers cacheable (RFC 2308). Zones are never
    /// transferred, so the serial is constant.
    fn soa(&self, of: &ServedZone) -> RData {
        let below =
            |label| zone([label]).append_domain(&of.apex).unwrap_or_else(|_| of.apex.clone());
        let server = below("ns");
        let mailbox = below("hostmaster");
        RData::SOA(SOA::new(server, mailbox, 1, 7_200, 1_800, 86_400, self.negative_ttl))
    }
}
